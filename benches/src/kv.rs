//! KV version 2 as applications use it: over HTTP with TLS on connections that are kept, with a
//! service token whose policy has 20 rules, and with an audit log of every node in a file.

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Tuning};
use crate::http::{Connection, Door, Http};
use crate::load::{self, FILLERS, Figures, Pace, Work};
use crate::openbao::OpenBao;
use crate::rounds::{Goal, Schedule, Turns};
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
    clients: Vec<usize>,
    /// Number of stored secrets.
    #[arg(long, default_value_t = 100_000)]
    secrets: usize,
    /// Value size in bytes.
    #[arg(long, default_value_t = 300)]
    value_bytes: usize,
    /// Requests per second of the fixed-rate run [default: half the slower system's maximum]
    #[arg(long)]
    rate: Option<u32>,
    /// Alternate with three nodes of this OpenBao program.
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "bao")]
    openbao: Option<std::path::PathBuf>,
    /// Alternate with three nodes of this Vault program.
    #[arg(long, value_name = "PATH")]
    vault: Option<std::path::PathBuf>,
    /// Alternate with three nodes of another build of `conclaved`.
    #[arg(long, value_name = "PATH")]
    baseline: Option<std::path::PathBuf>,
    /// Skip the writes.
    #[arg(long)]
    only_reads: bool,
}

/// Measures reads, then writes.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let openbao = OpenBao::start_if(arguments.openbao.as_deref(), 1).await?;
    let vault = OpenBao::start_vault_if(arguments.vault.as_deref()).await?;
    let baseline = match arguments.baseline.clone() {
        Some(program) => Some(Cluster::start_audited_build(program, arguments.tuning).await?),
        None => None,
    };
    let (audited, silent) =
        (Cluster::start_audited(arguments.tuning).await?, Cluster::start(arguments.tuning).await?);
    let mut benches = vec![Bench::new("", audited.door().await?, &arguments).await?];
    if let Some(baseline) = &baseline {
        benches.push(Bench::new(BASELINE, baseline.door().await?, &arguments).await?);
    }
    if let Some(vault) = &vault {
        benches.push(Bench::new("Vault: ", vault.door(), &arguments).await?);
    }
    if let Some(openbao) = &openbao {
        benches.push(Bench::new("OpenBao: ", openbao.door(), &arguments).await?);
    }
    let unaudited = Bench::new("no audit log: ", silent.door().await?, &arguments).await?;
    let mut turns = Turns::begin(&arguments.schedule);
    compare_reads(&mut turns, &benches, &unaudited, &arguments).await?;
    silent.stop().await?;
    if !arguments.only_reads {
        compare_writes(&mut turns, &benches, &arguments).await?;
    }
    for peer in openbao.into_iter().chain(vault) {
        peer.stop().await?;
    }
    if let Some(baseline) = baseline {
        baseline.stop().await?;
    }
    turns.end()?;
    benches[0].check_versions().await?;
    audited.stop().await
}

/// `benches`: ours, then the peers.
async fn compare_reads(
    turns: &mut Turns<'_>,
    benches: &[Bench],
    unaudited: &Bench,
    arguments: &Arguments,
) -> anyhow::Result<()> {
    // With the nodes that are asked, and how many times the clients ask them.
    let mut sides = vec![
        (&benches[0], "read, all nodes", 3, 3),
        (unaudited, "read, leader", 1, 1),
        (&benches[0], "read, all nodes", 3, 1),
    ];
    sides.extend(benches.iter().map(|bench| (bench, "read, leader", 1, 1)));
    let mut best: f64 = 0.0;
    for &clients in &arguments.clients {
        let taken = turns.take(&sides, async |&(bench, name, nodes, times)| {
            bench.measure(name, Kind::Read, Pace::Closed, clients * times, nodes).await
        });
        let taken = taken.await?;
        let (at_each, silent, dealt) = (&taken[0], &taken[1], &taken[2]);
        let (ours, theirs) = (&taken[3], &taken[4..]);
        best = best.max(theirs.last().unwrap_or(ours).medians().per_second);
        if clients == 1 {
            continue;
        }
        let mut judge = |what: &str, ratio, goal| turns.judge(what, clients, ratio, goal);
        let rate = |turn: &Figures| turn.per_second;
        judge(
            "reads/s, with audit log relative to without",
            ours.to(silent, rate),
            Goal::AtLeast(0.7),
        );
        for (what, spread) in [
            ("reads/s, clients spread over all nodes, relative to leader only", dealt),
            ("reads/s, as many clients per node, relative to leader only", at_each),
        ] {
            judge(what, spread.to(ours, rate), Goal::AtLeast(0.9));
        }
        for (peer, theirs) in benches[1..].iter().zip(theirs) {
            let name = peer.name();
            judge(&format!("reads/s, to {name}'s"), ours.to(theirs, rate), peer.at_least(6.0));
            let cpu = ours.to(theirs, |turn| turn.cpu_seconds_per_1000);
            judge(&format!("CPU per read, relative to {name}"), cpu, peer.at_most(0.125));
        }
    }
    let rate = arguments.rate.unwrap_or((best / 2.0) as u32);
    let name = format!("read, leader, {rate}/s");
    let taken = turns.take(benches, async |bench| {
        bench.measure(&name, Kind::Read, Pace::Fixed(rate), RATE_CLIENTS, 1).await
    });
    if let ([ours, .., theirs], [.., peer]) = (&taken.await?[..], benches) {
        let what = format!("p99 at {rate} reads/s, to {}'s", peer.name());
        turns.judge(&what, RATE_CLIENTS, ours.to(theirs, |turn| turn.p99_ms), peer.at_most(0.25));
    }
    Ok(())
}

async fn compare_writes(
    turns: &mut Turns<'_>,
    benches: &[Bench],
    arguments: &Arguments,
) -> anyhow::Result<()> {
    for &clients in &arguments.clients {
        let taken = turns.take(benches, async |bench| {
            bench.measure("write, leader", Kind::Write, Pace::Closed, clients, 1).await
        });
        let taken = taken.await?;
        for (peer, theirs) in benches.iter().zip(&taken).skip(1) {
            let (ours, name) = (&taken[0], peer.name());
            if clients == 1 {
                let what = format!("write p50, relative to {name}");
                turns.judge(
                    &what,
                    clients,
                    ours.to(theirs, |turn| turn.p50_ms),
                    peer.at_most(0.333),
                );
            } else {
                let rate = ours.to(theirs, |turn| turn.per_second);
                turns.judge(&format!("writes/s, to {name}'s"), clients, rate, peer.at_least(6.0));
            }
        }
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    Write,
    /// Reads, and adds up the versions.
    Count,
}

/// A cluster with secrets and a token for them.
struct Bench {
    /// Before the names of its points.
    whose: &'static str,
    /// With that token.
    door: Door,
    secrets: usize,
    body: Bytes,
    span: Duration,
    versions: Arc<Versions>,
}

impl Bench {
    async fn new(
        whose: &'static str,
        mut door: Door,
        arguments: &Arguments,
    ) -> anyhow::Result<Self> {
        let token = token::make(&door.nodes[0], "secret/data/apps/+/settings").await?;
        for node in &mut door.nodes {
            *node = node.with_token(&token);
        }
        let body =
            json!({"data": {"payload": "x".repeat(arguments.value_bytes)}}).to_string().into();
        let (span, versions) = (arguments.schedule.span(), Arc::default());
        let bench = Self { whose, door, secrets: arguments.secrets, body, span, versions };
        let fillers = bench.works(Kind::Write, FILLERS, &bench.door.nodes[..1]).await?;
        load::each(fillers, bench.secrets).await?;
        load::settle(&bench.door.pids).await?;
        Ok(bench)
    }

    fn name(&self) -> &str {
        self.whose.trim_end_matches(": ")
    }

    /// The goal for our ratio to this peer. The baseline only has to be matched.
    fn at_least(&self, ratio: f64) -> Goal {
        Goal::AtLeast(if self.whose == BASELINE { 1.0 - NOISE } else { ratio })
    }

    fn at_most(&self, ratio: f64) -> Goal {
        Goal::AtMost(if self.whose == BASELINE { 1.0 + NOISE } else { ratio })
    }

    async fn works(&self, kind: Kind, clients: usize, nodes: &[Http]) -> anyhow::Result<Vec<One>> {
        let mut works = Vec::new();
        for node in nodes.iter().cycle().take(clients) {
            let connection = node.connect().await?;
            let (body, versions) = (self.body.clone(), self.versions.clone());
            works.push(One { connection, kind, secrets: self.secrets, body, versions });
        }
        Ok(works)
    }

    /// An error unless every node has a version for every write that was acknowledged.
    async fn check_versions(&self) -> anyhow::Result<()> {
        let count = async |node: &Http| {
            let counters = self.works(Kind::Count, FILLERS, slice::from_ref(node)).await?;
            load::each(counters, self.secrets).await
        };
        self.versions.check(&self.door.nodes, count).await
    }

    async fn measure(
        &self,
        name: &str,
        kind: Kind,
        pace: Pace,
        clients: usize,
        nodes: usize,
    ) -> anyhow::Result<Figures> {
        let name = format!("{}{name}", self.whose);
        let door = self.door.as_led_now().await?;
        let run = async |span| {
            let works = self.works(kind, clients, &door.nodes[..nodes]).await?;
            load::run(&name, works, pace, span, &door.pids).await
        };
        let figures = load::warmed_up(self.span, run).await?;
        door.check_leader().await.context(name)?;
        Ok(figures)
    }
}

/// A client on a connection of its own.
struct One {
    connection: Connection,
    kind: Kind,
    secrets: usize,
    body: Bytes,
    versions: Arc<Versions>,
}

impl Work for One {
    async fn once(&mut self, turn: usize) -> anyhow::Result<()> {
        let path = format!("secret/data/apps/{}/settings", turn % self.secrets);
        let (status, body) = match self.kind {
            Kind::Read | Kind::Count => self.connection.send("GET", &path, Bytes::new()).await?,
            Kind::Write => self.connection.send("PUT", &path, self.body.clone()).await?,
        };
        anyhow::ensure!(status == 200, "{path}: {status}");
        match self.kind {
            Kind::Read => {}
            Kind::Write => self.versions.acknowledge(),
            Kind::Count => {
                let answer: Value = serde_json::from_slice(&body)?;
                let version = answer["data"]["metadata"]["version"].as_u64();
                self.versions.find(version.context("no version")?);
            }
        }
        Ok(())
    }
}

/// Connections of the point at a fixed rate.
const RATE_CLIENTS: usize = 64;
const BASELINE: &str = "baseline: ";
/// The difference from the baseline that counts as noise.
const NOISE: f64 = 0.1;
