//! KV version 2 as applications use it: over persistent HTTPS connections, with a service token
//! whose policy has 20 rules, and with a file audit device on every node.

mod connections;
mod history;

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Tuning};
use crate::http::{Connection, HttpClient};
use crate::load::{self, FILL_CLIENTS, Measurement, Mode, Worker};
use crate::rounds::{self, Goal, Rounds, Schedule, Series};
use crate::systems::{self, Peers, Systems, at_least, at_most};
use crate::target::Target;
use crate::token;
use crate::versions::Versions;

/// `conclave-benches kv`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    schedule: Schedule,
    #[command(flatten)]
    tuning: Tuning,
    /// Client counts. Each client has its own connection and one request in flight.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 128])]
    #[arg(value_parser = rounds::positive)]
    clients: Vec<usize>,
    /// Number of stored secrets.
    #[arg(long, default_value_t = 100_000, value_parser = rounds::positive)]
    secrets: usize,
    /// Value size in bytes.
    #[arg(long, default_value_t = 300)]
    value_bytes: usize,
    /// Requests per second of the fixed-rate run [default: half the slower system's maximum]
    #[arg(long)]
    rate: Option<u32>,
    #[command(flatten)]
    peers: Peers,
    /// Skip the writes.
    #[arg(long)]
    only_reads: bool,
    /// Skip the reads at followers, without an audit log and at a fixed rate.
    #[arg(long, conflicts_with = "rate")]
    brief: bool,
    /// Seconds per round of writes with several clients, to include snapshots [default: --seconds]
    #[arg(long, value_parser = rounds::seconds)]
    write_seconds: Option<Duration>,
    /// Measure only the CPU time that the access history adds to reads, logins and unstored
    /// certificates, at full load or at `--rate`.
    #[arg(long, conflicts_with_all = ["openbao", "vault", "baseline", "clients", "json"])]
    history: bool,
}

/// Measures reads, then writes.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    if arguments.history {
        return Box::pin(history::run(&arguments)).await;
    }
    let systems = Systems::start(&arguments.peers, arguments.tuning, 1)?;
    let mut benches = Vec::new();
    for (prefix, target) in &systems.targets {
        benches.push(Bench::new(prefix, target.clone(), &arguments).await?);
    }
    let mut rounds = Rounds::new(&arguments.schedule);
    if arguments.brief {
        compare_leader_reads(&mut rounds, &benches, &arguments).await?;
    } else {
        let cluster = Cluster::start(arguments.tuning)?;
        let unaudited = Bench::new("no audit log: ", cluster.target()?, &arguments).await?;
        compare_reads(&mut rounds, &benches, &unaudited, &arguments).await?;
        cluster.stop()?;
    }
    compare_reads_without_default(&mut rounds, &benches, &arguments).await?;
    connections::compare(&mut rounds, &benches).await?;
    if !arguments.only_reads {
        compare_writes(&mut rounds, &mut benches, &systems.ours, &arguments).await?;
    }
    rounds.finish()?;
    benches[0].check_versions().await?;
    systems.stop()
}

/// The first of `benches` is Conclave, and the rest are its peers.
async fn compare_reads(
    rounds: &mut Rounds<'_>,
    benches: &[Bench],
    unaudited: &Bench,
    arguments: &Arguments,
) -> anyhow::Result<()> {
    // The cluster, the label, the number of nodes that serve, and a multiplier for the clients.
    let mut systems = vec![
        (&benches[0], "read, all nodes", 3, 3),
        (unaudited, "read, leader", 1, 1),
        (&benches[0], "read, all nodes", 3, 1),
    ];
    systems.extend(benches.iter().map(|bench| (bench, "read, leader", 1, 1)));
    let mut best: f64 = 0.0;
    for &clients in &arguments.clients {
        let series = rounds.alternate(&systems, async |&(bench, name, nodes, multiplier)| {
            bench.measure(name, Kind::Read, Mode::ClosedLoop, clients * multiplier, nodes).await
        });
        let series = series.await?;
        let (per_node, without_audit, spread) = (&series[0], &series[1], &series[2]);
        let (ours, theirs) = (&series[3], &series[4..]);
        best = best.max(theirs.last().unwrap_or(ours).medians().per_second);
        if clients == 1 {
            continue;
        }
        let mut add_ratio = |what: &str, ratio, goal| rounds.add_ratio(what, clients, ratio, goal);
        let audit = ours.rate_ratio_to(without_audit);
        add_ratio("reads/s, with audit log relative to without", audit, Goal::AtLeast(0.7));
        for (what, all_nodes) in [
            ("reads/s, clients spread over all nodes, relative to leader only", spread),
            ("reads/s, as many clients per node, relative to leader only", per_node),
        ] {
            add_ratio(what, all_nodes.rate_ratio_to(ours), Goal::AtLeast(0.9));
        }
        add_read_ratios(rounds, benches, &series[3..], clients);
    }
    let rate = arguments.rate.unwrap_or((best / 2.0) as u32);
    let name = format!("read, leader, {rate}/s");
    let series = rounds.alternate(benches, async |bench| {
        bench.measure(&name, Kind::Read, Mode::FixedRate(rate), RATE_CLIENTS, 1).await
    });
    if let ([ours, .., theirs], [.., peer]) = (&series.await?[..], benches) {
        let what = format!("p99 at {rate} reads/s, to {}'s", systems::name(peer.prefix));
        let p99 = ours.ratio_to(theirs, |round| round.p99_ms);
        rounds.add_ratio(&what, RATE_CLIENTS, p99, at_most(peer.prefix, 0.25));
    }
    Ok(())
}

async fn compare_leader_reads(
    rounds: &mut Rounds<'_>,
    benches: &[Bench],
    arguments: &Arguments,
) -> anyhow::Result<()> {
    for &clients in &arguments.clients {
        let series = rounds.alternate(benches, async |bench| {
            bench.measure("read, leader", Kind::Read, Mode::ClosedLoop, clients, 1).await
        });
        let series = series.await?;
        if clients > 1 {
            add_read_ratios(rounds, benches, &series, clients);
        }
    }
    Ok(())
}

/// Vault merges a token's policies in every request, so a single policy is its best case.
async fn compare_reads_without_default(
    rounds: &mut Rounds<'_>,
    benches: &[Bench],
    arguments: &Arguments,
) -> anyhow::Result<()> {
    const NAME: &str = "read without the default policy";
    for &clients in arguments.clients.iter().filter(|clients| **clients > 1) {
        let series = rounds.alternate(benches, async |bench| {
            bench.measure(NAME, Kind::ReadWithoutDefault, Mode::ClosedLoop, clients, 1).await
        });
        let series = series.await?;
        for (peer, theirs) in benches.iter().zip(&series).skip(1) {
            let what = format!("{NAME}, to {}'s rate", systems::name(peer.prefix));
            let goal = at_least(peer.prefix, 3.0);
            rounds.add_ratio(&what, clients, series[0].rate_ratio_to(theirs), goal);
        }
    }
    Ok(())
}

fn add_read_ratios(rounds: &mut Rounds<'_>, benches: &[Bench], series: &[Series], clients: usize) {
    for (peer, theirs) in benches.iter().zip(series).skip(1) {
        let (name, rate) = (systems::name(peer.prefix), series[0].rate_ratio_to(theirs));
        let goal = at_least(peer.prefix, if clients < 128 { 8.0 } else { 11.0 });
        rounds.add_ratio(&format!("reads/s, to {name}'s"), clients, rate, goal);
        let cpu = series[0].ratio_to(theirs, |round| round.cpu_seconds_per_1000);
        let what = format!("CPU per read, relative to {name}");
        rounds.add_ratio(&what, clients, cpu, at_most(peer.prefix, 0.125));
    }
}

async fn compare_writes(
    rounds: &mut Rounds<'_>,
    benches: &mut [Bench],
    cluster: &Cluster,
    arguments: &Arguments,
) -> anyhow::Result<()> {
    let mut snapshots = Vec::new();
    for &clients in &arguments.clients {
        let long = arguments.write_seconds.filter(|_| clients > 1);
        for bench in &mut *benches {
            bench.duration = long.unwrap_or(arguments.schedule.duration());
        }
        let before = cluster.snapshots_built().await?;
        let series = rounds.alternate(benches, async |bench| {
            bench.measure("write, leader", Kind::Write, Mode::ClosedLoop, clients, 1).await
        });
        let series = series.await?;
        let built = cluster.snapshots_built().await? - before;
        snapshots.push(format!("{built} with {clients} clients"));
        for (peer, theirs) in benches.iter().zip(&series).skip(1) {
            let (ours, name) = (&series[0], systems::name(peer.prefix));
            if clients == 1 {
                let what = format!("write p50, relative to {name}");
                let p50 = ours.ratio_to(theirs, |round| round.p50_ms);
                rounds.add_ratio(&what, clients, p50, at_most(peer.prefix, 0.333));
            } else {
                let what = format!("writes/s, to {name}'s");
                let goal = at_least(peer.prefix, 9.0);
                rounds.add_ratio(&what, clients, ours.rate_ratio_to(theirs), goal);
            }
        }
    }
    println!("\nSnapshots of all nodes during the writes and warm-ups: {}", snapshots.join(", "));
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    /// Reads with a token that lacks the `default` policy.
    ReadWithoutDefault,
    Write,
    /// Reads each secret to count its versions.
    Count,
}

/// A cluster with secrets and a token for them.
struct Bench {
    /// Prefixes the labels of its measurements.
    prefix: &'static str,
    /// Its clients have the service token.
    target: Target,
    token_without_default: String,
    secrets: usize,
    body: Bytes,
    duration: Duration,
    versions: Arc<Versions>,
}

impl Bench {
    async fn new(
        prefix: &'static str,
        mut target: Target,
        arguments: &Arguments,
    ) -> anyhow::Result<Self> {
        let token = token::create(target.api(), "secret/data/apps/+/settings")?;
        let token_without_default = token::create_without_default(target.api())?;
        for node in &mut target.nodes {
            *node = node.with_token(&token);
        }
        let body =
            json!({"data": {"payload": "x".repeat(arguments.value_bytes)}}).to_string().into();
        let (duration, versions) = (arguments.schedule.duration(), Arc::default());
        let secrets = arguments.secrets;
        let bench =
            Self { prefix, target, token_without_default, secrets, body, duration, versions };
        let fillers = bench.workers(Kind::Write, FILL_CLIENTS, &bench.target.nodes[..1]).await?;
        load::run_once_each(fillers, bench.secrets).await?;
        load::wait_until_idle(&bench.target.pids).await?;
        Ok(bench)
    }

    async fn workers(
        &self,
        kind: Kind,
        clients: usize,
        nodes: &[HttpClient],
    ) -> anyhow::Result<Vec<KvClient>> {
        let mut workers = Vec::new();
        for node in nodes.iter().cycle().take(clients) {
            let mut connection = node.connect().await?;
            if kind == Kind::ReadWithoutDefault {
                connection.set_token(&self.token_without_default);
            }
            let (body, versions) = (self.body.clone(), self.versions.clone());
            workers.push(KvClient { connection, kind, secrets: self.secrets, body, versions });
        }
        Ok(workers)
    }

    /// Fails unless every node has one version per acknowledged write.
    async fn check_versions(&self) -> anyhow::Result<()> {
        let count = async |node: &HttpClient| {
            let counters = self.workers(Kind::Count, FILL_CLIENTS, slice::from_ref(node)).await?;
            load::run_once_each(counters, self.secrets).await
        };
        self.versions.check(&self.target.nodes, count).await
    }

    async fn measure(
        &self,
        name: &str,
        kind: Kind,
        mode: Mode,
        clients: usize,
        nodes: usize,
    ) -> anyhow::Result<Measurement> {
        let name = format!("{}{name}", self.prefix);
        let target = self.target.with_current_leader()?;
        let run = async |duration| {
            let workers = self.workers(kind, clients, &target.nodes[..nodes]).await?;
            load::run(&name, workers, mode, duration, &target.pids).await
        };
        let measurement = load::with_warm_up(self.duration, run).await?;
        target.check_leader().context(name)?;
        Ok(measurement)
    }
}

struct KvClient {
    connection: Connection,
    kind: Kind,
    secrets: usize,
    body: Bytes,
    versions: Arc<Versions>,
}

impl Worker for KvClient {
    async fn execute(&mut self, index: usize) -> anyhow::Result<()> {
        let path = path(index % self.secrets);
        let body = match self.kind {
            Kind::Write => self.connection.ok("PUT", &path, self.body.clone()).await?,
            _ => self.connection.ok("GET", &path, Bytes::new()).await?,
        };
        match self.kind {
            Kind::Read | Kind::ReadWithoutDefault => {}
            Kind::Write => self.versions.record_write(),
            Kind::Count => {
                let response: Value = serde_json::from_slice(&body)?;
                let version = response["data"]["metadata"]["version"].as_u64();
                self.versions.record_found(version.context("no version")?);
            }
        }
        Ok(())
    }
}

fn path(secret: usize) -> String {
    format!("secret/data/apps/{secret}/settings")
}

/// The number of clients in the fixed-rate run.
const RATE_CLIENTS: usize = 64;
