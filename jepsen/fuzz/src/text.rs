//! Targets for text formats.

use std::sync::Arc;

use conclave_core::{CanonicalPath, Operation};
use conclave_policy::{AccessRequest, Acl, Capability, Policy};

/// A byte order mark does not change whether a document is valid.
pub fn hcl(input: &[u8]) -> Option<()> {
    let text = str::from_utf8(input).ok()?.trim_start_matches('\u{feff}');
    let valid = conclave_hcl::parse(text).is_ok();
    assert_eq!(conclave_hcl::parse(&format!("\u{feff}{text}")).is_ok(), valid);
    valid.then_some(())
}

/// The first line is a path, and the rest a policy. Attaching the policy twice changes no decision.
pub fn policy(input: &[u8]) -> Option<()> {
    let (path, text) = str::from_utf8(input).ok()?.split_once('\n')?;
    let policy = Arc::new(Policy::parse("fuzz", text).ok()?);
    policy.warnings();
    let policies = [policy.clone(), policy];
    let acls = [&policies[..1], &policies].map(|policies| Acl::compile(policies, None, 0));
    for (operation, capability) in
        [(Operation::Read, Capability::Read), (Operation::List, Capability::List)]
    {
        let path = CanonicalPath::new(path, operation).ok()?;
        let request = AccessRequest::new(path.as_str(), capability);
        let [once, twice] = acls.each_ref().map(|acl| {
            let allowed = serde_json::json!(acl.explain(&request))["allowed"].take();
            (allowed, acl.capabilities(path.as_str()))
        });
        assert_eq!(once, twice);
    }
    Some(())
}

/// A canonical path is its own canonical form, and has no segment that a proxy could resolve.
pub fn path(input: &[u8]) -> Option<()> {
    for operation in [Operation::List, Operation::Read] {
        let path = CanonicalPath::new(str::from_utf8(input).ok()?, operation).ok()?;
        let text = path.as_str();
        assert_eq!(CanonicalPath::new(text, operation).ok().as_ref(), Some(&path));
        assert_eq!(text.ends_with('/'), operation.lists());
        assert!(!text.split_terminator('/').any(|segment| ["", ".", ".."].contains(&segment)));
        assert!(!text.contains(|c: char| c.is_ascii_control()));
    }
    Some(())
}

/// The input is parsed as a file. As a value, it survives an export and an import.
pub fn dotenv(input: &[u8]) -> Option<()> {
    let text = str::from_utf8(input).ok()?;
    if let Ok(line) = conclave_dotenv::line("NAME", text) {
        assert_eq!(conclave_dotenv::parse(&line), Ok(vec![("NAME".into(), text.into())]));
    }
    conclave_dotenv::parse(text).ok().map(drop)
}
