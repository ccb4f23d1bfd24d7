//! The token that secrets are read and written with: no root token, which no policy is asked about.

use anyhow::Context;
use serde_json::{Value, json};

use crate::http::Http;

/// Makes a service token with `default` and a policy of 20 rules, one of which lets it read and write `secrets`.
pub(crate) async fn make(root: &Http, secrets: &str) -> anyhow::Result<String> {
    let mut rules =
        vec![format!(r#"path "{secrets}" {{ capabilities = ["create", "read", "update"] }}"#)];
    for number in 1..20 {
        rules.push(format!(
            r#"path "secret/data/team-{number}/*" {{ capabilities = ["read", "list"] }}"#
        ));
    }
    let policy = json!({"policy": rules.join("\n")});
    let (status, body) = root.put("sys/policies/acl/bench", &policy).await?;
    anyhow::ensure!(status == 204 || status == 200, "policy: {status} {body:?}");
    let wanted = json!({"policies": ["bench"], "ttl": "24h"});
    let (status, body) = root.put("auth/token/create", &wanted).await?;
    anyhow::ensure!(status == 200, "token: {status}");
    let answer: Value = serde_json::from_slice(&body)?;
    Ok(answer["auth"]["client_token"].as_str().context("no token")?.to_owned())
}
