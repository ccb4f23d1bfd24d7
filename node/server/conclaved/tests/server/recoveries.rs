//! Recovery of a survivor whose log ends before its state. A power cut can cause that, because a
//! node applies entries that only the others have synced.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, ensure};
use conclave_server::system::boot_id;
use conclave_store::disk::RealDisk;
use conclave_store::log::{Log, LogConfig};
use conclave_testkit::run;
use serde_json::json;

use crate::grpc::{committed_index, connect, mount_secret, new_cluster};
use crate::nodes::{CONCLAVED, start_tls, stop};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applied_entries_missing_from_the_log_survive_a_recovery() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let base = directory.path();
    let (node, token) = new_cluster(base, &json!({})).await?;
    let client = connect(&node.api, &token).await?;
    mount_secret(&client).await?;
    let before = committed_index(&client).await?;
    client.kv("secret").put("a", &json!({"n": 1}), None).await?;
    stop(node);
    truncate_log_after(base, before)?;

    let mut recover = Command::new(CONCLAVED);
    run(recover.args(["recover", "--confirm", "--config"]).arg(base.join("config.json")));

    // The first start reconciles the state, snapshot and log. The second start reads the result.
    for _ in 0..2 {
        let node = start_tls(base, &json!({}))?;
        let client = connect(&node.api, &token).await?;
        ensure!(
            client.kv("secret").get("a", None).await?.is_some(),
            "an acknowledged write is gone"
        );
        ensure!(client.operator().membership().await?.epoch == 2, "the recovery is gone");
    }
    Ok(())
}

fn truncate_log_after(base: &Path, index: u64) -> anyhow::Result<()> {
    let disk = Arc::new(RealDisk::open(&base.join("data"))?);
    let config =
        LogConfig { segment_bytes: 16 << 20, cache_bytes_max: 1 << 20, boot_id: boot_id() };
    let (log, mut writer) = Log::open(disk, config)?;
    let last = log.read(index..index + 1, 1)?.pop().context("it was committed")?;
    log.truncate_after(last.id, Box::new(drop));
    while writer.drain() {}
    Ok(())
}
