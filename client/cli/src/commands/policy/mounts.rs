//! Checks a policy against the server's mounts.

use std::time::Duration;

use conclave_hcl::Position;
use serde_json::{Value, json};

use super::rules::Finding;
use crate::Context;
use crate::commands::review::items;

/// The server's findings. `None` if there is no token, or the server refuses or does not respond.
#[expect(clippy::disallowed_methods, reason = "the CLI runs on the real clock")]
pub(super) async fn check(context: &Context, text: &str) -> Option<Vec<Finding>> {
    context.token().ok()??;
    let request = async {
        let api = context.plain_api().await?;
        api.write("checking policy", "sys/policies/lint", &json!({"policy": text})).await
    };
    let response = tokio::time::timeout(WAIT_MAX, Box::pin(request)).await.ok()?.ok()?;
    Some(items(&response.data["doubts"]).filter_map(finding).collect())
}

fn finding(doubt: &Value) -> Option<Finding> {
    let (line, column) =
        (doubt["line"].as_u64()?.try_into().ok()?, doubt["column"].as_u64()?.try_into().ok()?);
    let separator = if doubt.get("suggestion").is_some() { "" } else { ":" };
    let message = format!("path {}{separator} {}", doubt["path"], doubt["message"].as_str()?);
    Some(Finding { position: Position { line, column }, message })
}

const WAIT_MAX: Duration = Duration::from_secs(5);
