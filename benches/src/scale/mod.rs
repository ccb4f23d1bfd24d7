//! Request cost, memory, disk, backup, join, restart and failover, at a small and a large size.
//!
//! One node is filled, which is three times cheaper, and the two others then join it. The nodes
//! have default settings and TLS, but no audit log, which would take more space than the data.

mod cluster;
mod fill;
mod requests;

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cluster::connect;
use crate::failover;
use crate::procfs::{cpu_seconds, field_kib};
use crate::runtime::{now, sleep};
use cluster::{Cluster, NODES};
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
    #[arg(long, default_value_t = 300)]
    value_bytes: usize,
    /// First measure a cluster with this percentage of the namespaces. 0 skips it.
    #[arg(long, default_value_t = 1)]
    small_percent: usize,
    /// Keep the large cluster in this directory, and continue with the one that is there.
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// Stop filling after this many minutes, and measure what is there.
    #[arg(long)]
    fill_minutes: Option<u64>,
    /// Skip the joins and the failover, so that more data fits on the disk.
    #[arg(long)]
    single_node: bool,
    /// Seconds per measurement of requests.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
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
    if arguments.small_percent > 0 {
        let small =
            Size { namespaces: (namespaces * arguments.small_percent).div_ceil(100), ..size };
        Box::pin(measure(&arguments, small, tempfile::tempdir()?.path())).await?;
    }
    let temporary = tempfile::tempdir()?;
    Box::pin(measure(&arguments, size, arguments.keep.as_deref().unwrap_or(temporary.path()))).await
}

async fn measure(arguments: &Arguments, size: Size, directory: &Path) -> anyhow::Result<()> {
    let mut contents = Contents::load(directory, size)?;
    let mut cluster = Cluster::open(directory).await?;
    let started = now();
    let limit = || {
        // The other nodes need room for their copies, and a backup needs less than one copy.
        let copies = if arguments.single_node || cluster.members > 1 { 1 } else { 2 };
        let is_late = |minutes: u64| started.elapsed().as_secs() >= 60 * minutes;
        if !cluster.has_room_for(copies)? {
            return Ok(Some("the disk has no room for more"));
        }
        Ok(arguments.fill_minutes.is_some_and(is_late).then_some("the time is up"))
    };
    contents.fill(&cluster.leader()?, directory, limit).await?;
    println!("\n{}", contents.summary());
    cluster.settle().await;
    back_up(&cluster).await?;
    while !arguments.single_node && cluster.members < NODES {
        println!("  join to first read: {:.1} s", cluster.join().await?.as_secs_f64());
    }
    requests::measure(&cluster, &contents, Duration::from_secs(arguments.seconds)).await?;
    print_resources(&cluster).await?;
    println!("  clean stop: {:.1} s", cluster.stop(0)?.as_secs_f64());
    println!("  restart after it to first read: {:.1} s", cluster.start(0).await?.as_secs_f64());
    if arguments.kills > 0 && cluster.members == NODES {
        println!("  failover: {:.0} ms", failover::median_ms(&mut cluster, arguments.kills).await?);
    } else if arguments.kills > 0 {
        failover::Killable::restart(&mut cluster, 0).await?;
    }
    println!();
    (0..cluster.members).try_for_each(|node| cluster.stop(node).map(drop))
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

const IDLE_SAMPLE: Duration = Duration::from_secs(3);
