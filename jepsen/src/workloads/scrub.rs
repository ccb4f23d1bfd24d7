//! Bit rot in the state of a running node.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::json;

use super::Effort;
use super::model::Model;
use crate::cluster::Cluster;
use crate::members::wait_equal;
use crate::report::{FaultCounts, Report};
use crate::seed::Seed;
use crate::{files, time};

/// The scrub must detect the corruption and stop the node. A restart must restore all data.
pub(crate) async fn run(effort: Effort) -> anyhow::Result<Report> {
    let rounds = effort.count(1, ROUNDS_ALL);
    let mut seed = Seed::new(effort.seed, 0x5c);
    let mut found = Duration::ZERO;
    for _ in 0..rounds {
        found = found.max(round(&mut seed).await?);
    }
    let summary = format!(
        "{rounds} × bits flipped in the state of a running node: detected within {} s, the node \
         exited, the next start rebuilt it, equal hash",
        found.as_secs()
    );
    Ok(Report::from(summary)
        .with_fault("bit flip in the state of a running node", FaultCounts::healed(rounds)))
}

async fn round(seed: &mut Seed) -> anyhow::Result<Duration> {
    let mut cluster = Cluster::start_stable(&["--nodes", "3", "--seal", "static"]).await?;
    let client = cluster.client().await?;
    let mut model = Model::new(VALUE_BYTES);
    model.write(&client, 0..KEYS).await?;
    let patch = json!({"storage": {"raft": {"scrub_mib_per_s": SCRUB_MIB_PER_S}}});
    cluster.reconfigure(&client, &patch).await?;
    let node = seed.below(3);
    cluster.expect_exit(node);
    cluster.expect_engine_panics(node);
    let start = time::now();
    flip_state(&cluster.data_directory(node).join("state"), seed)?;
    time::wait_until(DETECTION_MAX, "the exit of a node with damaged state", async || {
        cluster.exit_status(node).is_some()
    })
    .await?;
    let took = start.elapsed();
    let log = cluster.log(node);
    ensure!(log.contains("state"), "the exit message gives no reason: {log}");
    model.write(&client, 0..KEYS / 8).await?;
    cluster.restart(node)?;
    cluster.catch_up(&client, node).await.context("after the scrub found damage")?;
    model.check(&cluster, &[node]).await?;
    wait_equal(&client, 3).await?;
    cluster.stop().await?;
    Ok(took)
}

/// Flips many bits in the largest file, because a single one might hit unused space.
fn flip_state(state: &Path, seed: &mut Seed) -> anyhow::Result<()> {
    let length = |path: &PathBuf| std::fs::metadata(path).map_or(0, |found| found.len());
    let largest = files::list(state)?.into_iter().max_by_key(length);
    let file = largest.context("the state has no files")?;
    let used = files::used_bytes(&file)?;
    ensure!(used > STATE_BYTES_MIN, "only {used} bytes of state on disk: invalid run");
    let opened = std::fs::OpenOptions::new().read(true).write(true).open(&file)?;
    for _ in 0..FLIPS {
        let offset = seed.next() % used;
        let mut byte = [0];
        opened.read_exact_at(&mut byte, offset)?;
        opened.write_all_at(&[byte[0] ^ (1 << seed.below(8))], offset)?;
    }
    Ok(())
}

const ROUNDS_ALL: u64 = 10;
const KEYS: u64 = 256;
const VALUE_BYTES: usize = 16 << 10;
const STATE_BYTES_MIN: u64 = 1 << 20;
const FLIPS: u32 = 64;
const SCRUB_MIB_PER_S: u64 = 64;
const DETECTION_MAX: Duration = Duration::from_secs(60);
