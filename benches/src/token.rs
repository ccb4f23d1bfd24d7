//! The token for reads and writes. A root token would skip policy evaluation.

use anyhow::Context;
use conclave_testkit::Api;
use serde_json::{Value, json};

/// Creates a service token with `default` and a policy of 20 rules, one of which allows reading and
/// writing the path pattern `secrets`.
pub(crate) fn create(root: &Api, secrets: &str) -> anyhow::Result<String> {
    root.post("sys/policies/acl/bench", json!({"policy": policy(&[secrets])}));
    from_response(&root.post("auth/token/create", json!({"policies": ["bench"], "ttl": "24h"})))
}

/// Creates another token with the policy that [`create`] has written, but without `default`.
pub(crate) fn create_without_default(root: &Api) -> anyhow::Result<String> {
    let body = json!({"policies": ["bench"], "ttl": "24h", "no_default_policy": true});
    from_response(&root.post("auth/token/create", body))
}

/// A policy of 20 rules, which allows reading and writing these path patterns.
pub(crate) fn policy(paths: &[&str]) -> String {
    let used = |path| format!(r#"path "{path}" {{ capabilities = ["create", "read", "update"] }}"#);
    let other = |number| {
        format!(r#"path "secret/data/team-{number}/*" {{ capabilities = ["read", "list"] }}"#)
    };
    Vec::from_iter(paths.iter().map(used).chain((paths.len()..20).map(other))).join("\n")
}

/// The token in the response to a login or a token creation.
pub(crate) fn from_response(response: &Value) -> anyhow::Result<String> {
    Ok(response["auth"]["client_token"].as_str().context("no token")?.to_owned())
}
