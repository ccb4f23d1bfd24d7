//! Members that restart at other addresses. Every start of a `Process` takes new ports.

use anyhow::ensure;
use serde_json::json;

use crate::operator::{Operator, config};
use crate::plain::Process;

#[tokio::test]
async fn members_change_their_addresses_one_by_one_and_all_at_once() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let start = |name, peers: &[&Process]| {
        Process::start(directory.path(), name, &config(name, "01", peers), &[])
    };
    let a = start("a", &[])?;
    let early = start("early", &[&a])?;
    early.wait("sys/seal-status", |_| true).await?;
    let (_, refusal) = early.ask("PUT", "sys/unseal", "", r#"{"key":"0102"}"#).await?;
    ensure!(refusal.contains("has not joined its `retry_join` peers"), "{refusal}");
    drop(early);
    let operator = Operator::init(&a).await?;
    operator.put(&a, "sys/step-down", "").await?;
    let (status, refusal) = a.ask("PUT", "sys/storage/raft/join", "", "{}").await?;
    ensure!(status == 400 && refusal.contains("a cluster of its own"), "{status} {refusal}");
    let (b, c) = (start("b", &[&a])?, start("c", &[&a])?);
    operator.until_voters(&[&a, &b, &c]).await?;

    let again = json!({"leader_cluster_addr": a.cluster}).to_string();
    let (status, joined) = b.ask("PUT", "sys/storage/raft/join", "", &again).await?;
    ensure!(status == 200 && joined.contains(r#""joined":true"#), "{status} {joined}");

    let mut nodes = vec![a, b, c];
    for name in ["a", "b", "c"] {
        drop(nodes.remove(0));
        operator.put(&nodes[0], "cubbyhole/moving", &json!({"name": name}).to_string()).await?;
        nodes.push(start(name, &[])?);
        operator.until_voters(&Vec::from_iter(&nodes)).await?;
    }
    let urls = Vec::from_iter(nodes.iter().map(|node| json!(format!("http://{}", node.api))));
    nodes[0].wait("sys/leader", |leader| urls.contains(&leader["leader_address"])).await?;

    drop(nodes);
    let a = start("a", &[])?;
    let b = start("b", &[&a])?;
    let c = start("c", &[&a, &b])?;
    operator.until_voters(&[&a, &b, &c]).await?;
    let read = ("GET", "cubbyhole/moving", "");
    operator.until(&c, read, |secret| secret["data"]["name"] == "c").await.map(drop)
}
