//! IAM principals, and the roles that admit them.

use conclave_mount::{Context, EngineError};
use prost::Message;

use super::accounts::Accounts;
use super::role::Role;

/// A caller as STS identified it.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Principal {
    #[prost(string, tag = "1")]
    pub(crate) arn: String,
    /// Of the user or role, without the session.
    #[prost(string, tag = "2")]
    pub(crate) unique_id: String,
    /// Whether `arn` is without the path of its user or role, as that of an imported token is.
    #[prost(bool, tag = "3")]
    pub(crate) lacks_path: bool,
}

/// The ARN of a user, a role, a role's session or an instance profile.
pub(crate) struct Arn<'a> {
    pub(crate) partition: &'a str,
    pub(crate) account: &'a str,
    /// `user`, `role` or `instance-profile`.
    pub(crate) kind: &'a str,
    pub(crate) name: &'a str,
    /// Empty unless this is a role's session.
    pub(crate) session: &'a str,
}

impl Principal {
    /// Checks the role's `bound_iam_principal_arn`.
    pub(crate) async fn check(&self, cx: &mut Context<'_>, role: &Role) -> Result<(), EngineError> {
        let (arn, bound) = (Arn::parse(&self.arn)?, &role.bound_iam_principal_arn);
        let canonical = arn.canonical();
        let is_named = match role.resolve_aws_unique_ids {
            true => role.bound_iam_principal_id.has(&self.unique_id),
            false => bound.has(&canonical),
        };
        if is_named {
            return Ok(());
        }
        // The path is looked up only if a wildcard depends on it.
        let root = &canonical[..canonical.len() - arn.name.len()];
        let prefixes = || bound.iter().filter_map(|pattern| pattern.strip_suffix('*'));
        let needs_path = prefixes().any(|prefix| prefix.starts_with(root))
            && !prefixes().any(|prefix| root.starts_with(prefix));
        let full = match needs_path && (self.lacks_path || !arn.session.is_empty()) {
            true => Accounts::load(cx)?.full_arn(cx, &arn, &self.unique_id).await?,
            false if needs_path => self.arn.clone(),
            false => root.to_owned(),
        };
        let matches = |pattern: &str| pattern.ends_with('*') && matches_arn(pattern, &full);
        bound.admit("bound_iam_principal_arn", matches)
    }
}

impl<'a> Arn<'a> {
    pub(crate) fn parse(arn: &'a str) -> Result<Self, EngineError> {
        let invalid = || EngineError::invalid("the ARN does not name an IAM user or role");
        let fields: Vec<_> = arn.splitn(6, ':').collect();
        let ["arn", partition, "iam" | "sts", "", account, resource] = fields[..] else {
            return Err(invalid());
        };
        let (kind, name, session) = match resource.split('/').collect::<Vec<_>>()[..] {
            ["assumed-role", name, session] => ("role", name, session),
            [kind @ ("user" | "role" | "instance-profile"), .., name] => (kind, name, ""),
            _ => return Err(invalid()),
        };
        let is_valid = !name.is_empty() && account.parse::<u64>().is_ok();
        is_valid.then_some(Self { partition, account, kind, name, session }).ok_or_else(invalid)
    }

    /// The ARN without a path or a session.
    pub(crate) fn canonical(&self) -> String {
        format!("arn:{}:iam::{}:{}/{}", self.partition, self.account, self.kind, self.name)
    }
}

/// Only a final `*` is a wildcard.
pub(crate) fn matches_arn(pattern: &str, arn: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == arn, |prefix| arn.starts_with(prefix))
}
