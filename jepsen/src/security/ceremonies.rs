//! Unauthenticated callers cannot disturb a rekey or the generation of a root token.

use anyhow::ensure;
use serde_json::{Value, json};

use super::TestCase;
use crate::response::ResponseExt;

/// CVE-2025-4656: an unauthenticated request could cancel a rekey.
pub(super) async fn cancelling_a_rekey_needs_a_token_and_the_nonce(
    case: &TestCase,
) -> anyhow::Result<()> {
    let root = case.root();
    let plan = json!({"secret_shares": 3, "secret_threshold": 2});
    let started = root.post(REKEY, &plan).await?.check_ok("the start of a rekey")?;
    let nonce = started.string("/nonce")?;
    let unprivileged = case.unprivileged().await?;
    let with_nonce = json!({ "nonce": nonce }).to_string();
    for node in &case.nodes {
        let callers = [
            ("no token", node.anonymous()),
            ("a wrong token", node.with_token("hvs.x")),
            ("an unprivileged token", unprivileged.at(node)),
        ];
        for (label, caller) in callers {
            for body in ["", "{}", with_nonce.as_str(), r#"{"nonce":"wrong"}"#] {
                for path in [REKEY, "sys/rekey-recovery-key/verify"] {
                    let response = caller.call("DELETE", path, &[], body.as_bytes()).await?;
                    response.check(&[403], &format!("DELETE {path} by {label} with {body:?}"))?;
                }
            }
        }
        for body in ["", "{}", r#"{"nonce":"wrong"}"#, r#"{"nonce":""}"#, r#"{"nonce":7}"#] {
            let root = root.at(node);
            let response = root.call("DELETE", REKEY, &[], body.as_bytes()).await?;
            response.check(&[400, 403], &format!("by root, with {body:?} and no nonce"))?;
        }
        let status = root.at(node).get(REKEY).await?.check_ok("the progress")?;
        let (current, is_started) = (status.string("/nonce")?, status.field("/started")?);
        ensure!(current == nonce && is_started == json!(true), "the rekey became {status}");
    }
    let cancelled = root.call("DELETE", REKEY, &[], with_nonce.as_bytes()).await?;
    cancelled.check_ok("cancelling by token and nonce")?;
    let status = root.get(REKEY).await?.check_ok("the progress")?;
    ensure!(status.field("/started")? == json!(false), "still in progress: {status}");
    case.wait_audited(&format!("\"{REKEY}\"")).await
}

/// CVE-2026-5807: an unauthenticated request could occupy the only slot for a ceremony.
pub(super) async fn anonymous_requests_cannot_block_a_ceremony(
    case: &TestCase,
) -> anyhow::Result<()> {
    let (attack, ceremony) = tokio::join!(send_anonymous_requests(case), generate_root(case));
    let tries = attack?;
    ceremony?;
    ensure!(tries >= ANONYMOUS_REQUESTS, "only {tries} anonymous requests: invalid run");
    Ok(())
}

async fn send_anonymous_requests(case: &TestCase) -> anyhow::Result<usize> {
    let mut tries = 0;
    while tries < ANONYMOUS_REQUESTS {
        let node = case.round_robin(tries);
        for path in ["sys/generate-root/attempt", "sys/rekey/init", "sys/rekey-recovery-key/init"] {
            let body = json!({"secret_shares": 1, "secret_threshold": 1}).to_string();
            for method in ["PUT", "POST", "DELETE"] {
                let response = node.anonymous().call(method, path, &[], body.as_bytes()).await?;
                response.check(&[403, 405, 429], &format!("anonymous {method} {path}"))?;
                tries += 1;
            }
        }
        for path in ["sys/generate-root/update", "sys/rekey/update"] {
            let body = json!({"key": "00".repeat(33), "nonce": "wrong"});
            node.anonymous().post(path, &body).await?.check_4xx(&format!("anonymous {path}"))?;
            tries += 1;
        }
    }
    Ok(tries)
}

async fn generate_root(case: &TestCase) -> anyhow::Result<()> {
    let start = case.root().post("sys/generate-root/attempt", &json!({})).await?;
    let start = start.check_ok("the start of a ceremony")?;
    let nonce = start.string("/nonce")?;
    let required = start.field("/required")?.as_u64().unwrap_or(u64::MAX);
    let mut last = Value::Null;
    for (number, share) in case.shared.shares.iter().enumerate() {
        if last["complete"] == true {
            break;
        }
        let body = json!({"key": share, "nonce": nonce});
        let response =
            case.round_robin(number).anonymous().post("sys/generate-root/update", &body).await?;
        last = response.check_ok("a share")?.parse()?;
    }
    ensure!(last["complete"] == true, "{required} shares were required: {last}");
    let token = last["encoded_token"].as_str().unwrap_or_default();
    ensure!(!token.is_empty(), "no token was generated: {last}");
    Ok(())
}

const ANONYMOUS_REQUESTS: usize = 60;
/// The nodes use auto-unseal, so their shares are recovery shares.
const REKEY: &str = "sys/rekey-recovery-key/init";
