//! Watch: how soon a write reaches a watcher and the agent's file, and what many watchers cost.
//!
//! Latency is measured from sending the write, so it includes the commit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::ensure;
use hdrhistogram::Histogram;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use tokio::task::JoinSet;

use crate::cluster::{Cluster, Tuning, connect};
use crate::etcd::Etcd;
use crate::procfs::Memory;
use crate::rounds::{Goal, Rounds, Schedule};
use crate::runtime::{now, sleep, timeout};
use crate::sdk::{Bench, Operation};
use crate::{agent, load, programs, token};

/// `conclave-benches watch`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    schedule: Schedule,
    #[command(flatten)]
    latency: Latency,
    /// Watchers, spread over the nodes. Each has one secret and its own TLS connection.
    #[arg(long, default_value_t = 1000)]
    watchers: usize,
    /// Number of secrets that are written in turn.
    #[arg(long, default_value_t = 10_000, value_parser = crate::rounds::positive)]
    secrets: usize,
    /// Concurrent writers.
    #[arg(long, default_value_t = 128, value_parser = crate::rounds::positive)]
    clients: usize,
    /// Also measure the latency of three etcd members (Debian's package `etcd-server`).
    #[arg(long)]
    etcd: bool,
}

#[derive(clap::Args)]
pub(crate) struct Latency {
    /// Writes for each latency measurement.
    #[arg(long, default_value_t = 300)]
    samples: usize,
    /// Milliseconds between those writes.
    #[arg(long, default_value_t = 30)]
    pause_ms: u64,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let cluster = Cluster::start_audited(Tuning::default())?;
    let config = agent::prepare(&cluster, 1);
    let root = &cluster.leader().api;
    let leader = connect(root).await?;
    let token =
        token::from_response(&root.post("auth/token/create", json!({"policies": ["app"]})))?;
    let write = async |number: usize| {
        leader.kv("secret").put("0", json!({"key": number.to_string()}), None).await?;
        Ok(())
    };

    println!("| from sending a write to | p50 ms | p99 ms |\n|---|---|---|");
    let etcd = if arguments.etcd { Some(Etcd::start().await?) } else { None };
    for (at_leader, node) in [(true, "the leader"), (false, "a follower")] {
        let api = if at_leader { &cluster.leader().api } else { &cluster.follower().api };
        let client = connect(&api.with_token(&token)).await?;
        let mut watch = client.watch("secret/0");
        watch.next().await?;
        let observe = async |_| {
            while watch.next().await?.events.is_empty() {}
            Ok(())
        };
        println!("| a watcher at {node} | {} |", arguments.latency.measure(&write, observe).await?);
        if let Some(etcd) = &etcd {
            let cells = etcd.watch_latency(at_leader, &arguments.latency).await?;
            println!("| etcd: a watcher at {node} | {cells} |");
        }
    }
    drop(etcd);

    let directory = tempfile::tempdir()?;
    let mut agent = agent::command(&programs::conclave()?, &config, directory.path())?.spawn()?;
    let rendered = async |number: usize| {
        while std::fs::read_to_string(directory.path().join("0")).ok() != Some(number.to_string()) {
            sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    };
    println!("| the agent's file | {} |\n", arguments.latency.measure(&write, rendered).await?);
    agent.kill().await?;

    Box::pin(measure_cost(&cluster, &token, &arguments)).await?;
    cluster.stop()
}

impl Latency {
    /// The p50 and p99 from the start of `write` to the end of `observe`, as table cells.
    pub(crate) async fn measure(
        &self,
        write: impl AsyncFn(usize) -> anyhow::Result<()>,
        mut observe: impl AsyncFnMut(usize) -> anyhow::Result<()>,
    ) -> anyhow::Result<String> {
        let mut micros = Histogram::<u64>::new(3)?;
        for number in 0..WARM_UP_WRITES + self.samples {
            let started = now();
            let observed =
                async { timeout(DELIVERY_MAX, observe(number)).await.map(|()| started.elapsed()) };
            let ((), elapsed) = tokio::try_join!(Box::pin(write(number)), observed)?;
            if number >= WARM_UP_WRITES {
                micros.record(elapsed.as_micros().try_into()?)?;
            }
            sleep(Duration::from_millis(self.pause_ms)).await;
        }
        let [p50, p99] = [0.5, 0.99].map(|rank| micros.value_at_quantile(rank) as f64 / 1000.0);
        Ok(format!("{p50:.2} | {p99:.2}"))
    }
}

async fn measure_cost(cluster: &Cluster, token: &str, arguments: &Arguments) -> anyhow::Result<()> {
    let &Arguments { watchers, secrets, clients, .. } = arguments;
    let delivered = Arc::new(AtomicUsize::new(0));
    let start = async |count| start_watchers(cluster, token, count, secrets, &delivered).await;
    let memory = || -> anyhow::Result<f64> {
        cluster.pids().into_iter().map(|pid| Ok(Memory::of(pid)?.anonymous)).sum()
    };
    // Measured before the load, because the watchers would reuse the memory that it frees.
    let before = memory()?;
    let mut tasks = start(watchers).await?;
    println!("{watchers} watchers add {:.1} MiB to all nodes together\n", memory()? - before);
    tasks.shutdown().await;

    let bench = Bench::new(cluster, secrets, 300).await?;
    let mut rounds = Rounds::new(&arguments.schedule);
    let measure = async |&count: &usize| {
        sleep(DISCONNECT_TIME).await;
        let mut tasks = start(count).await?;
        let run = async |duration| bench.run(Operation::Put, clients, duration).await;
        let measurement = load::with_warm_up(arguments.schedule.duration(), run).await?;
        tasks.try_join_next().transpose()?.transpose()?;
        Ok(load::Measurement { operation: format!("put, {count} watchers"), ..measurement })
    };
    let series = Box::pin(rounds.alternate(&[watchers, 0], measure)).await?;
    let ratio = series[0].rate_ratio_to(&series[1]);
    rounds.add_ratio("puts/s, to no watchers", clients, ratio, Goal::AtLeast(0.9));
    println!("\nThe watchers received {} events.", delivered.load(Ordering::Relaxed));
    rounds.finish()
}

async fn start_watchers(
    cluster: &Cluster,
    token: &str,
    count: usize,
    secrets: usize,
    delivered: &Arc<AtomicUsize>,
) -> anyhow::Result<JoinSet<anyhow::Result<()>>> {
    let mut clients = Vec::new();
    for node in cluster.nodes() {
        clients.push(connect(&node.api.with_token(token)).await?);
    }
    let mut tasks = JoinSet::new();
    for (index, client) in (0..count).zip(clients.iter().cycle()) {
        // The names in the lowest tenth are prefixes of other names.
        let name = secrets.div_ceil(10) + index * (secrets * 9 / 10) / count;
        let mut watch = client.watch(format!("secret/bench/{name}"));
        watch.next().await?;
        let delivered = delivered.clone();
        tasks.spawn(async move {
            loop {
                let batch = watch.next().await?;
                ensure!(!batch.resync, "a watcher fell behind");
                delivered.fetch_add(batch.events.len(), Ordering::Relaxed);
            }
        });
    }
    Ok(tasks)
}

const WARM_UP_WRITES: usize = 5;
const DELIVERY_MAX: Duration = Duration::from_secs(30);
/// A node detects a disconnected watcher within two heartbeats.
const DISCONNECT_TIME: Duration = Duration::from_secs(6);
