//! The token for reads and writes. A root token would skip policy evaluation.

use anyhow::Context;
use conclave_testkit::Api;
use serde_json::{Value, json};

/// Creates a service token with `default` and a policy of 20 rules, one of which allows reading and
/// writing the path pattern `secrets`.
pub(crate) fn create(root: &Api, secrets: &str) -> anyhow::Result<String> {
    let mut rules =
        vec![format!(r#"path "{secrets}" {{ capabilities = ["create", "read", "update"] }}"#)];
    for number in 1..20 {
        rules.push(format!(
            r#"path "secret/data/team-{number}/*" {{ capabilities = ["read", "list"] }}"#
        ));
    }
    root.post("sys/policies/acl/bench", json!({"policy": rules.join("\n")}));
    from_response(&root.post("auth/token/create", json!({"policies": ["bench"], "ttl": "24h"})))
}

/// The token in the response to a login or a token creation.
pub(crate) fn from_response(response: &Value) -> anyhow::Result<String> {
    Ok(response["auth"]["client_token"].as_str().context("no token")?.to_owned())
}
