//! Rekeying and unsealing with key shares. Consecutive requests go to different nodes.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::security::{Caller, Door};

/// The result of a rekey, with the nonce for its verification.
pub(super) struct NewShares {
    pub(super) shares: Vec<String>,
    threshold: u8,
    nonce: Value,
}

pub(super) fn callers(cluster: &Cluster) -> anyhow::Result<Vec<Caller>> {
    let doors = Door::all(cluster)?;
    Ok(doors.iter().map(|door| door.caller(&cluster.ready.root_token)).collect())
}

/// Rekeys at the endpoint `path` with the old `shares`. With `verify`, they stay valid until
/// [`verify_rekey`].
pub(super) async fn make_new(
    nodes: &[Caller],
    path: &str,
    shares: &[String],
    (count, threshold): (u8, u8),
    verify: bool,
) -> anyhow::Result<NewShares> {
    let mut turn = nodes.iter().cycle();
    let mut next = || turn.next().context("there is no node");
    let plan = json!({
        "secret_shares": count, "secret_threshold": threshold, "require_verification": verify,
    });
    let started = ask(next()?, "PUT", &format!("{path}/init"), &plan).await?;
    let needed = usize::try_from(started["required"].as_u64().context("required")?)?;
    let update = format!("{path}/update");
    let wrong = json!({"key": shares[0], "nonce": "wrong"});
    ensure!(ask(next()?, "PUT", &update, &wrong).await.is_err(), "a wrong nonce");
    let mut made = Value::Null;
    for share in &shares[..needed] {
        let give = json!({"key": share, "nonce": started["nonce"]});
        made = ask(next()?, "PUT", &update, &give).await?;
    }
    ensure!(made["complete"] == true, "enough shares were given");
    let new: Vec<String> = serde_json::from_value(made["keys"].take())?;
    ensure!(new.len() == usize::from(count), "the required number of shares");
    Ok(NewShares { shares: new, threshold, nonce: made["verification_nonce"].take() })
}

/// Activates new shares by submitting a threshold of them.
pub(super) async fn give_back(nodes: &[Caller], path: &str, new: &NewShares) -> anyhow::Result<()> {
    let mut last = Value::Null;
    for (share, node) in new.shares[..usize::from(new.threshold)].iter().zip(nodes.iter().cycle()) {
        let give = json!({"key": share, "nonce": new.nonce});
        last = ask(node, "PUT", &format!("{path}/verify"), &give).await?;
    }
    ensure!(last["complete"] == true, "the new shares came back: {last}");
    Ok(())
}

/// Submits shares to a sealed node, and returns whether they unseal it.
pub(super) async fn open(node: &Caller, shares: &[String]) -> anyhow::Result<bool> {
    ask(node, "PUT", "sys/unseal", &json!({"reset": true})).await?;
    for share in shares {
        // If the shares are wrong, the one that reaches the threshold gets a 400.
        node.post("sys/unseal", &json!({"key": share})).await?.is(&[200, 400], "a share")?;
    }
    let status = ask(node, "GET", "sys/seal-status", &Value::Null).await?;
    Ok(status["sealed"] == false)
}

/// Sends a request that must return 200, and returns its payload.
pub(super) async fn ask(
    node: &Caller,
    method: &str,
    path: &str,
    body: &Value,
) -> anyhow::Result<Value> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let reply = node.call(method, path, &[], body.as_bytes()).await?;
    let mut answer = reply.is(&[200], &format!("{method} {path}"))?.json()?;
    // A namespace's endpoints wrap their result in `data`; the cluster's do not.
    Ok(if path.starts_with("sys/namespaces/") { answer["data"].take() } else { answer })
}
