//! Checks that a node's memory does not grow with the size of its state.
//!
//! Three nodes, each under a memory limit, are filled with secrets. Then come three steps:
//!
//! 1. The leader builds a snapshot.
//! 2. It sends the snapshot to a wiped node.
//! 3. It rebuilds its own state machine from the snapshot.
//!
//! The first two run under a steady write load, and report the longest time without an acknowledged
//! write. Every step reports memory growth: the peak resident memory during the step, minus a
//! baseline. For a running node, the baseline is its median just before the step, under the same
//! load. For a node that starts with the step, it is that node's idle memory, measured after a
//! restart on the full state. The memory that the writes need then counts as growth.

mod cluster;
mod memory_limit;
mod report;
mod sampler;
pub(crate) mod snapshots;
mod value_limit;
mod writers;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::metrics::Metrics;
use crate::runtime;
use cluster::Cluster;
use report::{Growth, Learner, Limits, Report};
use sampler::{NODES, Sampler};
use snapshots::Snapshots;
use writers::{SMALL_VALUE_BYTES, SteadyWrites};

/// `conclave-benches big-state`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Total size of the secrets, in MiB.
    #[arg(long, default_value_t = 64)]
    mib: usize,
    /// Percentage stored as values of 300 B; the rest are values of `--value-kib`.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u8).range(0..=100))]
    small_percent: u8,
    /// Size of a large value, in KiB.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    value_kib: u16,
    /// Memory limit per node, in MiB.
    #[arg(long, default_value_t = 512)]
    limit_mib: u64,
    /// Background writes per second.
    #[arg(long, default_value_t = 1_000)]
    rate: u64,
    /// Seconds of background writes before a snapshot is built.
    #[arg(long, default_value_t = 10)]
    baseline_seconds: u64,
    /// Finally wipe a node again, with the default snapshot settings on all nodes.
    #[arg(long)]
    default_snapshots: bool,
    /// Exit with an error if a limit is exceeded.
    #[arg(long)]
    check: bool,
    /// Maximum growth of a node's resident memory in one step, in MiB.
    #[arg(long, default_value_t = 128.0)]
    growth_mib: f64,
    /// Maximum apply time, and maximum extra write pause during a snapshot, in milliseconds.
    #[arg(long, default_value_t = 100)]
    pause_ms: u64,
    /// Output file for the memory samples.
    #[arg(long, value_name = "FILE", default_value = "target/bench/big-state.csv")]
    csv: PathBuf,
    /// Use this working directory and keep it.
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
}

/// Runs all steps and prints the report.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let temporary = tempfile::Builder::new().prefix("conclave-benches-").tempdir()?;
    let directory = arguments.directory.clone().unwrap_or_else(|| temporary.path().to_path_buf());
    let sampler = Sampler::start()?;
    sampler.phase("start");
    let mut cluster = Cluster::create(&directory, arguments.limit_mib << 20)?;
    println!("  limit of {} MiB per node: {}", arguments.limit_mib, cluster.limit_kind());
    let outcome = Run { arguments: &arguments, sampler: &sampler }.steps(&mut cluster).await;
    sampler.write_csv(&arguments.csv)?;
    cluster.check_running()?;
    let report = outcome?;
    report.print();
    println!("times each node reached its limit (page cache included): {:?}", cluster.limit_hits());
    cluster.stop_all(&sampler)?;
    let violations = report.violations(&Limits {
        growth_mib: arguments.growth_mib,
        cap_mib: arguments.limit_mib as f64,
        pause: Duration::from_millis(arguments.pause_ms),
    });
    for violation in &violations {
        println!("limit exceeded: {violation}");
    }
    anyhow::ensure!(violations.is_empty() || !arguments.check, "limits were exceeded");
    Ok(())
}

struct Run<'a> {
    arguments: &'a Arguments,
    sampler: &'a Sampler,
}

/// The start and end of a step.
struct Period {
    from: Instant,
    to: Instant,
}

impl Run<'_> {
    async fn steps(&self, cluster: &mut Cluster) -> anyhow::Result<Report> {
        self.fill(cluster).await?;
        let idle_kib = self.restart_for_snapshot(cluster).await?;
        let client = cluster.cluster_client().await?;
        let steady = SteadyWrites::start(&client, self.arguments.rate);
        let mut growths = Growths { idle_kib, steps: Vec::new() };

        self.sampler.phase("steady");
        let from = runtime::now();
        let built = self.build(cluster, &mut growths).await?;
        let baseline = steady.between(from + WARM_UP, built.from);
        let caught_up = self.reinstall(cluster, &mut growths).await?;
        let building = steady.between(built.from, built.to);
        let installing = steady.between(caught_up.from, caught_up.to);
        let (errors, skipped) = steady.stop().await?;
        let mut apply = slowest_apply(cluster).await?;
        let rebuild = self.rebuild(cluster, &mut growths).await?;
        let learner = match self.arguments.default_snapshots {
            true => Some(self.catch_up(cluster, &mut growths).await?),
            false => None,
        };
        if learner.is_some() {
            apply = apply.max(slowest_apply(cluster).await?);
        }
        Ok(Report {
            apply,
            growths: growths.steps,
            baseline,
            building,
            build: built.to - built.from,
            installing,
            catch_up: caught_up.to - caught_up.from,
            rebuild,
            learner,
            errors,
            skipped,
        })
    }

    /// Writes the small values first. They produce most log entries and so trigger automatic
    /// snapshots, which are cheap while the state is small.
    async fn fill(&self, cluster: &mut Cluster) -> anyhow::Result<()> {
        cluster.start_all(self.sampler).await?;
        let client = cluster.cluster_client().await?;
        self.sampler.phase("values");
        value_limit::check(cluster).await?;
        let bytes = self.arguments.mib << 20;
        let small = bytes * usize::from(self.arguments.small_percent) / 100;
        let value_bytes = usize::from(self.arguments.value_kib) << 10;
        self.sampler.phase("fill small");
        writers::fill(&client, "small", small / SMALL_VALUE_BYTES, SMALL_VALUE_BYTES).await?;
        self.sampler.phase("fill large");
        writers::fill(&client, "large", (bytes - small) / value_bytes, value_bytes).await?;
        self.sampler.phase("idle");
        runtime::sleep(IDLE).await;
        Ok(())
    }

    /// Restarts the nodes so that only the leader will build a snapshot, and only after the
    /// baseline period. Three concurrent snapshots would saturate the machine. Returns each node's
    /// idle memory in KiB.
    async fn restart_for_snapshot(&self, cluster: &mut Cluster) -> anyhow::Result<[u64; NODES]> {
        let applied =
            cluster.status(LEADER).await.context("the leader is unreachable")?.applied_index;
        self.sampler.phase("restart");
        cluster.stop_all(self.sampler)?;
        let newest = Snapshots::of(&cluster.data_dir(LEADER)).newest;
        let threshold = applied - newest + self.arguments.rate * self.arguments.baseline_seconds;
        for node in 0..NODES {
            let entries = if node == LEADER { threshold } else { NEVER };
            cluster.set_snapshot_entries(node, Some(entries))?;
        }
        cluster.start_all(self.sampler).await?;
        cluster.transfer_leadership(LEADER).await?;
        let since = self.sampler.phase("at rest");
        runtime::sleep(IDLE_SAMPLING).await;
        Ok(std::array::from_fn(|node| median(self.sampler.resident(node, since))))
    }

    /// Makes the leader build a snapshot after the baseline period. Its old ones are deleted,
    /// because it would replace a large one only after much more log.
    async fn build(&self, cluster: &mut Cluster, growths: &mut Growths) -> anyhow::Result<Period> {
        let data = cluster.data_dir(LEADER);
        let before = Snapshots::of(&data).newest;
        let steady_since = self.sampler.elapsed();
        runtime::sleep(Duration::from_secs(self.arguments.baseline_seconds)).await;
        if !Snapshots::of(&data).in_progress {
            for file in std::fs::read_dir(data.join("snapshots"))? {
                std::fs::remove_file(file?.path())?;
            }
        }
        runtime::wait_until(STEP_MAX, "a snapshot to start", async || {
            cluster.check_running()?;
            Ok(Snapshots::of(&data).in_progress)
        })
        .await?;
        let baseline_kib = median(self.sampler.resident(LEADER, steady_since));
        let (at, from) = (self.sampler.phase("build"), runtime::now());
        runtime::wait_until(STEP_MAX, "a snapshot to finish", async || {
            cluster.check_running()?;
            Ok(Snapshots::of(&data).newest > before)
        })
        .await?;
        let to = runtime::now();
        // Memory that is retained after the step counts too.
        runtime::sleep(AFTER_STEP).await;
        let samples = self.sampler.resident(LEADER, at);
        growths.record("build a snapshot", cluster.name(LEADER), baseline_kib, &samples);
        Ok(Period { from, to })
    }

    /// Wipes a node and lets it rejoin, so that the leader sends its snapshot.
    async fn reinstall(
        &self,
        cluster: &mut Cluster,
        growths: &mut Growths,
    ) -> anyhow::Result<Period> {
        let steady_since = self.sampler.phase("remove");
        let name = cluster.name(WIPED).to_owned();
        // Connects only to the leader, because the wiped node will not know that it is a member.
        let client = cluster.node_client(LEADER).await?;
        client.operator().remove_member(&name).await?;
        cluster.stop(WIPED, self.sampler)?;
        std::fs::remove_dir_all(cluster.data_dir(WIPED))?;
        runtime::sleep(AFTER_STEP).await;
        let baseline_kib = median(self.sampler.resident(LEADER, steady_since));

        let (at, from) = (self.sampler.phase("install"), runtime::now());
        cluster.start(WIPED, self.sampler)?;
        runtime::wait_until(CATCH_UP_MAX, "a learner to catch up", async || {
            cluster.check_running()?;
            let Some(leader) = cluster.status(LEADER).await else { return Ok(false) };
            let Some(status) = cluster.status(WIPED).await else { return Ok(false) };
            let Ok(members) = client.operator().members().await else { return Ok(false) };
            let votes = members.iter().any(|m| m.name == name && m.voter);
            Ok(votes && !status.sealed && status.applied_index >= leader.applied_index)
        })
        .await?;
        let to = runtime::now();
        self.sampler.phase("caught up");
        runtime::sleep(AFTER_STEP).await;
        let sender = self.sampler.resident(LEADER, at);
        growths.record("send a snapshot", cluster.name(LEADER), baseline_kib, &sender);
        let receiver = self.sampler.resident(WIPED, at);
        growths.record("receive and install it", &name, growths.idle_kib[WIPED], &receiver);
        Ok(Period { from, to })
    }

    /// Deletes the leader's state machine, and times its rebuild from the snapshot and the log.
    async fn rebuild(
        &self,
        cluster: &mut Cluster,
        growths: &mut Growths,
    ) -> anyhow::Result<Duration> {
        let target =
            cluster.status(LEADER).await.context("the leader is unreachable")?.applied_index;
        cluster.stop(LEADER, self.sampler)?;
        std::fs::remove_dir_all(cluster.data_dir(LEADER).join("state"))?;
        let (at, from) = (self.sampler.phase("rebuild"), runtime::now());
        cluster.start(LEADER, self.sampler)?;
        runtime::wait_until(STEP_MAX, "a state rebuild", async || {
            cluster.check_running()?;
            let status = cluster.status(LEADER).await;
            Ok(status.is_some_and(|s| !s.sealed && s.applied_index >= target))
        })
        .await?;
        let elapsed = from.elapsed();
        self.sampler.phase("rebuilt");
        runtime::sleep(AFTER_STEP).await;
        let samples = self.sampler.resident(LEADER, at);
        let baseline_kib = growths.idle_kib[LEADER];
        growths.record("rebuild the state", cluster.name(LEADER), baseline_kib, &samples);
        Ok(elapsed)
    }

    /// Repeats [`Self::reinstall`] under the full write load, with the default settings for
    /// snapshots and log truncation.
    async fn catch_up(
        &self,
        cluster: &mut Cluster,
        growths: &mut Growths,
    ) -> anyhow::Result<Learner> {
        self.sampler.phase("defaults");
        cluster.stop_all(self.sampler)?;
        for node in 0..NODES {
            cluster.set_snapshot_entries(node, None)?;
        }
        cluster.start_all(self.sampler).await?;
        cluster.transfer_leadership(LEADER).await?;
        let client = cluster.cluster_client().await?;
        let steady = SteadyWrites::start(&client, self.arguments.rate);
        runtime::sleep(WARM_UP).await;
        let period = self.reinstall(cluster, growths).await?;
        let writes = steady.between(period.from, period.to);
        let (errors, skipped) = steady.stop().await?;
        Ok(Learner { catch_up: period.to - period.from, writes, errors, skipped })
    }
}

/// The longest time to apply one entry since start-up, on the nodes that are not wiped.
async fn slowest_apply(cluster: &Cluster) -> anyhow::Result<Duration> {
    let mut slowest = Duration::ZERO;
    for node in (0..NODES).filter(|node| *node != WIPED) {
        let client = cluster.node_client(node).await?;
        let seconds = Metrics::of(&client).await?.sum("conclave_raft_apply_seconds_max");
        slowest = slowest.max(Duration::from_secs_f64(seconds.context("no entry was timed")?));
    }
    Ok(slowest)
}

/// The memory growth of the steps so far, and each node's idle memory in KiB.
struct Growths {
    idle_kib: [u64; NODES],
    steps: Vec<Growth>,
}

impl Growths {
    fn record(&mut self, step: &'static str, node: &str, baseline_kib: u64, samples: &[u64]) {
        self.steps.push(Growth::over(step, node, baseline_kib, samples));
    }
}

fn median(mut samples: Vec<u64>) -> u64 {
    samples.sort_unstable();
    samples.get(samples.len() / 2).copied().unwrap_or(0)
}

/// The node that builds and sends the snapshot, and then rebuilds its state.
const LEADER: usize = 0;
/// The node whose data is deleted.
const WIPED: usize = NODES - 1;
/// A snapshot threshold that no run reaches.
const NEVER: u64 = 100_000_000;
/// Excluded from the start of a baseline, while connections open and caches fill.
const WARM_UP: Duration = Duration::from_secs(2);
const IDLE: Duration = Duration::from_secs(3);
const IDLE_SAMPLING: Duration = Duration::from_secs(5);
const AFTER_STEP: Duration = Duration::from_secs(2);
const STEP_MAX: Duration = Duration::from_secs(300);
const CATCH_UP_MAX: Duration = Duration::from_secs(300);
