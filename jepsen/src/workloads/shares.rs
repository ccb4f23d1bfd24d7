//! Rekeying and unsealing with key shares. Consecutive requests go to different nodes.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::http::NodeClient;
use crate::response::ResponseExt;

/// The result of a rekey, with the nonce for its verification.
pub(super) struct NewShares {
    pub(super) shares: Vec<String>,
    threshold: u8,
    nonce: Value,
}

/// Rekeys at the endpoint `path` with the old `shares`. With `verify`, they stay valid until
/// [`verify_rekey`].
pub(super) async fn rekey(
    nodes: &[NodeClient],
    path: &str,
    shares: &[String],
    (count, threshold): (u8, u8),
    verify: bool,
) -> anyhow::Result<NewShares> {
    let mut cycle = nodes.iter().cycle();
    let mut next = || cycle.next().context("there is no node");
    let plan = json!({
        "secret_shares": count, "secret_threshold": threshold, "require_verification": verify,
    });
    let started = request(next()?, "PUT", &format!("{path}/init"), &plan).await?;
    let needed = usize::try_from(started["required"].as_u64().context("required")?)?;
    let update = format!("{path}/update");
    let wrong = json!({"key": shares[0], "nonce": "wrong"});
    next()?.call_json("PUT", &update, &wrong).await?.check(&[400], "a wrong nonce")?;
    let mut last = Value::Null;
    for share in &shares[..needed] {
        let body = json!({"key": share, "nonce": started["nonce"]});
        last = request(next()?, "PUT", &update, &body).await?;
    }
    ensure!(last["complete"] == true, "the threshold of shares did not complete the rekey");
    let new: Vec<String> = serde_json::from_value(last["keys"].take())?;
    ensure!(new.len() == usize::from(count), "the rekey returned {} shares", new.len());
    Ok(NewShares { shares: new, threshold, nonce: last["verification_nonce"].take() })
}

/// Activates new shares by submitting a threshold of them.
pub(super) async fn verify_rekey(
    nodes: &[NodeClient],
    path: &str,
    new: &NewShares,
) -> anyhow::Result<()> {
    let mut last = Value::Null;
    for (share, node) in new.shares[..usize::from(new.threshold)].iter().zip(nodes.iter().cycle()) {
        let body = json!({"key": share, "nonce": new.nonce});
        last = request(node, "PUT", &format!("{path}/verify"), &body).await?;
    }
    ensure!(last["complete"] == true, "the verification is incomplete: {last}");
    Ok(())
}

/// Submits shares to a sealed node, and returns whether they unseal it.
pub(super) async fn unseal(node: &NodeClient, shares: &[String]) -> anyhow::Result<bool> {
    request(node, "PUT", "sys/unseal", &json!({"reset": true})).await?;
    for share in shares {
        // If the shares are wrong, the one that reaches the threshold gets a 400.
        node.post("sys/unseal", &json!({"key": share})).await?.check(&[200, 400], "a share")?;
    }
    let status = request(node, "GET", "sys/seal-status", &Value::Null).await?;
    Ok(status["sealed"] == false)
}

/// Sends a request that must return 200, and returns its payload.
pub(super) async fn request(
    node: &NodeClient,
    method: &str,
    path: &str,
    body: &Value,
) -> anyhow::Result<Value> {
    let response = node.call_json(method, path, body).await?;
    let mut body = response.check(&[200], &format!("{method} {path}"))?.parse()?;
    // A namespace's endpoints wrap their result in `data`; the cluster's do not.
    Ok(if path.starts_with("sys/namespaces/") { body["data"].take() } else { body })
}
