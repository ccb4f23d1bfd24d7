//! A survivor whose log ends before its state, as after a power cut: it applied what the others had on
//! disk. Recovered, it starts with all of it.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, ensure};
use conclave_server::system::boot_id;
use conclave_store::disk::RealDisk;
use conclave_store::log::{Log, LogConfig};
use serde_json::json;

use crate::node::Node;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_only_the_state_has_is_served_after_a_recovery() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let base = directory.path();
    let (node, token) = Node::found(base).await?;
    let client = node.client(&token).await?;
    Node::mount_secret(&client).await?;
    let before = client.operator().status(None).await?.committed_index;
    client.kv("secret").put("a", &json!({"n": 1}), None).await?;
    node.stop()?;
    cut_log_after(base, before)?;

    let mut recover = Command::new(env!("CARGO_BIN_EXE_conclaved"));
    recover.args(["recover", "--confirm", "--config"]).arg(base.join("config.json"));
    let told = recover.output()?;
    ensure!(told.status.success(), "{}", String::from_utf8_lossy(&told.stderr));

    // Twice: the first start makes state, snapshot and log agree, and the second finds them so.
    for _ in 0..2 {
        let node = Node::start(base)?;
        let client = node.client(&token).await?;
        ensure!(client.kv("secret").get("a", None).await?.is_some(), "an answered write is gone");
        ensure!(client.operator().membership().await?.epoch == 2, "the recovery is gone");
    }
    Ok(())
}

fn cut_log_after(base: &Path, index: u64) -> anyhow::Result<()> {
    let disk = Arc::new(RealDisk::open(&base.join("data"))?);
    let config =
        LogConfig { segment_bytes: 16 << 20, cache_bytes_max: 1 << 20, boot_id: boot_id() };
    let (log, mut writer) = Log::open(disk, config)?;
    let last = log.read(index..index + 1, 1)?.pop().context("it was committed")?;
    log.truncate_after(last.id, Box::new(drop));
    while writer.drain() {}
    Ok(())
}
