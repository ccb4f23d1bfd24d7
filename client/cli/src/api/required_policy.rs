//! The policy that a request needs, for `-output-policy`.

use std::collections::BTreeMap;

use conclave_sdk::{ErrorCode, Logical, Operation};

use crate::{Failure, Response};

/// Returns a rule that allows only `operation` on `path`. The path's OpenAPI description shows
/// whether it requires `sudo`.
pub(super) async fn find(
    logical: &Logical,
    operation: Operation,
    path: &str,
) -> Result<String, Failure> {
    // List requests end in a slash, which neither the help nor the rule needs.
    let path = path.trim_end_matches('/');
    let query = BTreeMap::from([("help".to_owned(), "1".to_owned())]);
    let result = logical.call_with_query(Operation::Read, path, &query, None).await;
    let help = match result.and_then(Response::new) {
        // Mounts that the token cannot access have no help; they need no `sudo`.
        Err(error) if error.code() == Some(ErrorCode::NotFound) => Response::default(),
        response => response?,
    };
    let paths = help.data["openapi"]["paths"].as_object();
    let sudo = paths.into_iter().flatten().any(|(_, path)| path["x-vault-sudo"] == true);
    Ok(rule(operation, path, sudo))
}

fn rule(operation: Operation, path: &str, sudo: bool) -> String {
    let mut capabilities = match operation {
        Operation::Read => vec!["read"],
        Operation::Write => vec!["create", "update"],
        Operation::Patch => vec!["patch"],
        Operation::Delete => vec!["delete"],
        Operation::List => vec!["list"],
        Operation::Scan => vec!["scan"],
    };
    capabilities.extend(sudo.then_some("sudo"));
    // Rust's debug format for strings and lists is valid HCL.
    format!("path {path:?} {{\n  capabilities = {capabilities:?}\n}}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_can_be_pasted_into_a_policy() {
        assert_eq!(
            rule(Operation::Write, "sys/audit/file", true),
            "path \"sys/audit/file\" {\n  capabilities = [\"create\", \"update\", \"sudo\"]\n}\n"
        );
    }
}
