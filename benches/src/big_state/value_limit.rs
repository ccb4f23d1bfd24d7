//! Checks the limit on a value's size, over HTTP and gRPC.

use anyhow::{Context, ensure};
use serde_json::json;

use super::cluster::Cluster;

/// Checks that a 1 MiB value can be written and read, and that both APIs reject one more byte
/// without a Raft proposal.
pub(crate) async fn check(cluster: &Cluster) -> anyhow::Result<()> {
    let node = cluster.leader().await.context("no leader")?;
    let api = &cluster.nodes[node].api;
    let kv = cluster.node_client(node).await?.kv("secret");
    let committed_index = async || {
        anyhow::Ok(cluster.status(node).await.context("the leader is unreachable")?.committed_index)
    };
    let data = json!({"v": "z".repeat(MIB)});
    kv.put("long/grpc", &data, None).await.context("1 MiB by gRPC")?;
    api.post("secret/data/long/http", json!({"data": data}));
    for path in ["long/grpc", "long/http"] {
        let read = kv.get(path, None).await?.context("the value is missing")?;
        ensure!(read.value()? == data, "{path} reads back differently");
        let response = api.get(&format!("secret/data/{path}"));
        ensure!(response["data"]["data"] == data, "{path} reads back differently by HTTP");
    }
    // A query commits the pending access history, which would move the index later.
    api.get("sys/access/last-use?limit=1");
    let before = committed_index().await?;
    let data = json!({"v": "z".repeat(MIB + 1)});
    let status = api.send("PUT", "secret/data/long/http", &json!({"data": data}))?.status;
    ensure!(status == 413, "a value above 1 MiB by HTTP: {status} instead of 413");
    let refused = kv.put("long/grpc", &data, None).await.err().context("gRPC accepted it")?;
    let after = committed_index().await?;
    ensure!(before == after, "a rejected write moved the commit index from {before} to {after}");
    println!("  a value of 1 MiB round-trips over HTTP and gRPC; one byte more: 413, {refused}");
    Ok(())
}

const MIB: usize = 1 << 20;
