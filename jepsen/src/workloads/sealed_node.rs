//! A sealed node replicates, serves nothing, and stays sealed until an operator unseals it.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::json;

use crate::cluster::Cluster;
use crate::response::ResponseExt;
use crate::time;

/// Seals a follower and restarts it after further writes. It must catch up while sealed, and serve
/// those writes once it is unsealed.
pub(crate) async fn run() -> anyhow::Result<String> {
    let mut cluster = Cluster::start_stable(&["--nodes", "3"]).await?;
    let client = cluster.client().await?;
    let leader = cluster.leader(&client).await?;
    let node = (leader + 1) % 3;
    let root = cluster.http(node)?;
    cluster.seal(&client, node).await?;

    root.get("secret/data/x").await?.check(&[503], "a read at a sealed node")?;

    cluster.kill(node).await?;
    let mut last = 0;
    for i in 0..WRITES {
        let put = client.kv("secret").put(&format!("k{i}"), json!({"i": i}), None).await?;
        last = put.revision;
    }
    cluster.restart(node)?;
    time::wait_until(CATCH_UP_MAX, "catching up while sealed", async || {
        let status = cluster.status(&client, node).await;
        status.is_some_and(|status| status.sealed && status.applied_index >= last)
    })
    .await?;
    // Long enough for peer unsealing, which must not undo an operator's seal.
    time::sleep(Duration::from_secs(2)).await;
    let status = cluster.status(&client, node).await.context("the node is gone")?;
    ensure!(status.sealed, "a node sealed on purpose was unsealed by itself");

    for key in cluster.unseal_keys() {
        let share = hex::decode(key).context("an unseal key is not hex")?;
        client.operator().unseal(&root.info.api.address, share).await?;
    }
    let direct = cluster.client_of(node).await?;
    let read = direct.kv("secret").get(&format!("k{}", WRITES - 1), None).await?;
    ensure!(read.is_some(), "the unsealed node lacks the last write");
    cluster.stop().await?;
    Ok(format!("{WRITES} writes replicated to a sealed node over a restart, read from it unsealed"))
}

const WRITES: u64 = 200;
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
