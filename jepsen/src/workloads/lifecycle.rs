//! Starting, reloading and stopping nodes.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_testkit::Signal;
use serde_json::json;

use super::writers::Writers;
use crate::cluster::{Cluster, conclaved, output};
use crate::time;

/// Checks the data directory's lock and file modes, a reload by `SIGHUP`, the leadership transfer
/// on `SIGTERM`, and a restart of the whole cluster.
pub(crate) async fn run() -> anyhow::Result<String> {
    let mut cluster = Cluster::start(&["--nodes", "3"]).await?;
    let client = cluster.client().await?;
    client.kv("secret").put("kept", json!({"value": 1}), None).await?;

    check_directory_lock(&cluster).await?;
    let files = check_private(&cluster.directory().join("cluster"))?;
    reload(&cluster).await?;
    let gap = stop_leader(&mut cluster).await?;

    let directory = cluster.halt().await?;
    let restarted = Cluster::start_in(directory, &conclaved(), &["--nodes", "3"]).await?;
    let client = restarted.client().await?;
    let kept = client.kv("secret").get("kept", None).await?.context("the write is lost")?;
    ensure!(kept.value()?["value"] == json!(1), "the value changed over a restart");
    restarted.stop().await?;
    Ok(format!(
        "{files} private files and directories; SIGTERM of the leader stopped writes for {} ms; a kept directory starts again",
        gap.as_millis()
    ))
}

async fn check_directory_lock(cluster: &Cluster) -> anyhow::Result<()> {
    // Other ports, so that only the directory lock can stop it.
    let mut config = cluster.node(0).config()?;
    config["listener"]["tcp"]["address"] = json!("127.0.0.1:0");
    config["listener"]["tcp"]["cluster_address"] = json!("127.0.0.1:0");
    let copy = cluster.node(0).directory().join("second.json");
    std::fs::write(&copy, config.to_string())?;
    let mut second = Command::new(conclaved());
    second.args(["server", "--config"]).arg(&copy);
    let output = output(second, Duration::from_secs(20)).await?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(!output.status.success(), "a second process runs on the same directory");
    ensure!(stderr.contains("in use"), "the error gives no reason: {stderr}");
    std::fs::remove_file(copy)?;
    Ok(())
}

/// Checks that no file or directory has group or world permissions, and returns their number.
fn check_private(directory: &Path) -> anyhow::Result<u64> {
    let mut count = 0;
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        // A running node may delete a file meanwhile.
        let Ok(metadata) = std::fs::metadata(&path) else { continue };
        let mode = metadata.permissions().mode() & 0o777;
        ensure!(mode & 0o077 == 0, "{} has mode {mode:o}", path.display());
        count += 1;
        if metadata.is_dir() {
            count += check_private(&path)?;
        }
    }
    Ok(count)
}

/// Checks that a reload applies a new log level, and that the node keeps serving.
async fn reload(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.node(0).configure(&json!({"log_level": "debug"}))?;
    cluster.signal(0, Signal::HUP)?;
    time::wait_until(Duration::from_secs(10), "the reload", async || {
        let log = cluster.log(0);
        log.contains("reloaded the TLS certificate") && log.contains("level=Debug")
    })
    .await?;
    let client = cluster.client_of(0).await?;
    ensure!(client.kv("secret").get("kept", None).await?.is_some(), "a reload broke the node");
    Ok(())
}

/// Stops the leader gracefully while clients write, and returns the longest gap between writes.
async fn stop_leader(cluster: &mut Cluster) -> anyhow::Result<Duration> {
    let observer = cluster.client().await?;
    let writers = Writers::on(cluster, 4, Duration::ZERO).await?;
    time::sleep(Duration::from_secs(1)).await;
    let leader = cluster.leader(&observer).await?;
    writers.burst().await?;
    cluster.signal(leader, Signal::TERM)?;
    time::sleep(Duration::from_secs(2)).await;
    writers.wait_for_writes().await?;
    let history = writers.stop().await?;
    let gap = history.longest_gap();
    ensure!(
        gap < time::threshold(TRANSFER_MAX),
        "a planned stop of the leader stopped writes for {gap:?}"
    );
    cluster.wait_for_exit(leader).await?;
    cluster.restart(leader)?;
    cluster.wait_applied(&observer, leader, 1).await?;
    let (lost, wrong) = history.compare(&observer).await?;
    ensure!(lost == 0 && wrong == 0, "{lost} lost, {wrong} wrong");
    Ok(gap)
}

/// Shorter than an election, which takes at least 1.2 s.
const TRANSFER_MAX: Duration = Duration::from_millis(1000);
