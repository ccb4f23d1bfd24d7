//! Summarizes an ACL for people to read.

use conclave_kernel::policy_store::DEFAULT_POLICY;
use conclave_policy::{AccessRequest, Acl, Capability, overlap};
use conclave_routes::people::Grant;

use crate::role::Role;

/// Lists the ACL's path patterns with their capabilities. It omits the built-in paths that the
/// `default` policy gives to every token.
pub(super) fn grants(acl: &Acl) -> Vec<Grant> {
    let capabilities = |path: &str| acl.capabilities(path).into_iter().map(String::from).collect();
    let mut grants = Vec::from_iter(
        acl.is_root().then(|| Grant { path: "*".into(), capabilities: capabilities("") }),
    );
    for rule in acl.rules() {
        let path = rule.pattern.text();
        let is_common = BUILT_IN.iter().any(|prefix| path.starts_with(prefix))
            && rule.sources.iter().all(|source| &*source.policy == DEFAULT_POLICY);
        if !is_common {
            grants.push(Grant { capabilities: capabilities(&path), path });
        }
    }
    grants.sort_by(|one, other| one.path.cmp(&other.path));
    grants
}

/// Whether the ACL can write policies, and so obtain any other access.
pub(super) fn administers(acl: &Acl) -> bool {
    let path = format!("sys/policies/acl/{}", Role::Administrator.policy());
    acl.permission(&AccessRequest::new(&path, Capability::Update), &[]).is_some()
}

/// Whether any rule allows creating a token.
pub(super) fn creates_tokens(acl: &Acl) -> bool {
    let mut allowing = acl.rules().iter().filter(|rule| !rule.grant.denies());
    allowing.any(|rule| overlap::intersect(&rule.pattern.text(), "auth/token/create*").is_some())
}

const BUILT_IN: [&str; 4] = ["sys/", "auth/token/", "identity/", "cubbyhole/"];
