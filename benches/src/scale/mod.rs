//! Request cost, memory, disk, backup, join, restart and failover, at a small and a large size.
//!
//! One node is filled, which is three times cheaper, and the two others then join it. All
//! measurements use default settings and TLS, but no audit log, which would take more space than
//! the data. The fill runs without snapshots and access history, and with a larger cache.

mod cluster;
mod fill;
mod requests;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use serde_json::json;

use crate::cluster::connect;
use crate::failover;
use crate::procfs::{cpu_seconds, field_kib};
use crate::runtime::{now, sleep};
use cluster::{Cluster, NODES, Settings};
use fill::{Contents, Size};

/// `conclave-benches scale`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Number of KV version 2 secrets, spread evenly over the namespaces.
    #[arg(long, default_value = "10000000")]
    secrets: NonZeroUsize,
    /// Number of leases, which are one-time SSH passwords.
    #[arg(long, default_value_t = 5_000_000)]
    leases: usize,
    /// Number of namespaces. Each has two mounts, a policy of 20 rules and a token.
    #[arg(long, default_value = "10000")]
    namespaces: NonZeroUsize,
    /// Value size in bytes.
    #[arg(long, default_value_t = 32)]
    value_bytes: usize,
    /// First measure a cluster with this percentage of the namespaces. 0 skips it.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=100))]
    small_percent: u8,
    /// Keep the large cluster in this directory, and continue with the one that is there.
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// Stop filling after this many minutes, and measure what is there. Leases come last.
    #[arg(long)]
    fill_minutes: Option<u64>,
    /// Skip the joins and the failover, so that more data fits on the disk.
    #[arg(long)]
    single_node: bool,
    /// Only fill the cluster. A later run can add more, or measure it with `--fill-minutes 0`.
    #[arg(long, requires = "keep")]
    fill_only: bool,
    /// Seconds per measurement of requests.
    #[arg(long, default_value = "6", value_parser = crate::rounds::seconds)]
    seconds: Duration,
    /// Number of leader kills.
    #[arg(long, default_value_t = 1)]
    kills: usize,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let namespaces = arguments.namespaces.get();
    let size = Size {
        namespaces,
        secrets_each: arguments.secrets.get().div_ceil(namespaces),
        leases_each: arguments.leases.div_ceil(namespaces),
        value_bytes: arguments.value_bytes,
    };
    if arguments.small_percent > 0 && !arguments.fill_only {
        let namespaces = (namespaces * usize::from(arguments.small_percent)).div_ceil(100);
        let small = Size { namespaces, ..size };
        Box::pin(run_at(&arguments, small, tempfile::tempdir()?.path(), Duration::MAX)).await?;
    }
    let temporary = tempfile::tempdir()?;
    let directory = arguments.keep.as_deref().unwrap_or(temporary.path());
    let fill_seconds = arguments.fill_minutes.unwrap_or(u64::MAX).saturating_mul(60);
    Box::pin(run_at(&arguments, size, directory, Duration::from_secs(fill_seconds))).await
}

async fn run_at(
    arguments: &Arguments,
    size: Size,
    directory: &Path,
    fill_time: Duration,
) -> anyhow::Result<()> {
    let mut contents = Contents::load(directory, size)?;
    if !contents.is_complete() && !fill_time.is_zero() {
        let mut cluster = Cluster::open(directory, Settings::Fill).await?;
        let nodes = if arguments.single_node { 1 } else { NODES };
        fill(&cluster, &mut contents, directory, nodes, fill_time).await?;
        cluster.stop_all()?;
    }
    if arguments.fill_only {
        return Ok(());
    }
    ensure!(contents.with_secrets > 0, "the cluster has no secrets yet");
    println!("\n{}", contents.summary());
    let mut cluster = Cluster::open(directory, Settings::Default).await?;
    measure(arguments, &mut cluster, &contents).await?;
    println!();
    cluster.stop_all()
}

/// Fills the cluster, until `time` is up or the disk could not hold more on this many `nodes`.
async fn fill(
    cluster: &Cluster,
    contents: &mut Contents,
    directory: &Path,
    nodes: usize,
    time: Duration,
) -> anyhow::Result<()> {
    let (root, started) = (cluster.leader()?, now());
    root.api.post(HISTORY_SETTINGS, json!({"enabled": false}));
    while !contents.is_complete() && started.elapsed() < time {
        if !cluster.has_room_for(nodes)? {
            println!("the fill stops because the disk has no room for more");
            break;
        }
        let (step, cpu) = (now(), cpu_seconds(&cluster.pids())?);
        let count = contents.fill_step(&root).await? as f64;
        contents.save(directory)?;
        if count > 0.0 {
            println!(
                "{:>4} s: {}; {:.0}/s, {:.0} us of node CPU each; state {} MiB",
                started.elapsed().as_secs(),
                contents.summary(),
                count / step.elapsed().as_secs_f64(),
                1e6 * (cpu_seconds(&cluster.pids())? - cpu) / count,
                cluster.disk_bytes(0)[0] >> 20
            );
        }
    }
    Ok(())
}

async fn measure(
    arguments: &Arguments,
    cluster: &mut Cluster,
    contents: &Contents,
) -> anyhow::Result<()> {
    if let Some(time) = cluster.wait_for_snapshot().await? {
        println!("  snapshot: {:.1} s", time.as_secs_f64());
    }
    // Once all nodes have joined, the disk may have no room for a backup.
    if let Err(error) = back_up(cluster).await {
        println!("  backup: FAILED: {error:#}");
    }
    if !arguments.single_node && cluster.members < NODES {
        let seconds = cluster.join().await?.as_secs_f64();
        println!("  concurrent joins to first read on all nodes: {seconds:.1} s");
    }
    // The rate of reads over all namespaces depends on how many batches fall into the measurement.
    let spread = arguments.seconds.max(BATCH_INTERVAL * u32::try_from(2 * contents.with_secrets)?);
    for (enabled, label) in [(false, "without"), (true, "with")] {
        println!("  {label} the access history:");
        cluster.leader()?.api.post(HISTORY_SETTINGS, json!({"enabled": enabled}));
        requests::measure(cluster, contents, arguments.seconds, spread).await?;
    }
    print_resources(cluster).await?;
    println!("  clean stop: {:.1} s", cluster.stop(0)?.as_secs_f64());
    println!("  restart after it to first read: {:.1} s", cluster.start(0).await?.as_secs_f64());
    if arguments.kills > 0 && cluster.members == NODES {
        println!("  failover: {:.0} ms", failover::median_ms(cluster, arguments.kills).await?);
    } else if arguments.kills > 0 {
        failover::Killable::restart(cluster, 0).await?;
    }
    Ok(())
}

/// Downloads a backup and discards it.
async fn back_up(cluster: &Cluster) -> anyhow::Result<()> {
    let (client, started) = (connect(&cluster.leader()?.api).await?, now());
    let mut download = client.operator().save_snapshot().await?;
    let (first_s, mut bytes) = (started.elapsed().as_secs_f64(), 0);
    while let Some(chunk) = download.next().await? {
        bytes += chunk.len();
    }
    let seconds = started.elapsed().as_secs_f64();
    println!("  backup: {} MiB in {seconds:.1} s, first byte after {first_s:.1} s", bytes >> 20);
    Ok(())
}

async fn print_resources(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.settle().await;
    let before = cpu_seconds(&cluster.pids())?;
    sleep(IDLE_SAMPLE).await;
    let cores = (cpu_seconds(&cluster.pids())? - before) / IDLE_SAMPLE.as_secs_f64();
    println!("  idle: {:.1}% of a core for all nodes", 100.0 * cores);
    for (node, pid) in cluster.pids().into_iter().enumerate() {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let [resident, peak] =
            ["VmRSS:", "VmHWM:"].map(|name| field_kib(&status, name).unwrap_or(0) >> 10);
        let [state, snapshots, log] = cluster.disk_bytes(node).map(|bytes| bytes >> 20);
        println!(
            "  node {}, MiB: resident {resident}, peak {peak}; state {state}, snapshots \
             {snapshots}, log {log}",
            node + 1
        );
    }
    Ok(())
}

const HISTORY_SETTINGS: &str = "sys/config/access-history";
/// The time between two batches of the access history, for each namespace that is read.
const BATCH_INTERVAL: Duration = Duration::from_millis(3);
const IDLE_SAMPLE: Duration = Duration::from_secs(3);
