//! Issuing P-256 certificates at the leader, and the cost of a large mount.

use std::time::Duration;

use conclave_testkit::Api;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Tuning};
use crate::failover;
use crate::http::Connection;
use crate::load::{self, Measurement, Mode, Worker};
use crate::rounds::{Goal, Rounds, Schedule};
use crate::runtime::{now, sleep};
use crate::systems::{Peers, Systems};
use crate::target::Target;

/// `conclave-benches pki`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    schedule: Schedule,
    /// Concurrent clients.
    #[arg(long, default_value_t = 64, value_parser = crate::rounds::positive)]
    clients: usize,
    #[command(flatten)]
    peers: Peers,
}

/// Measures issuing without storage, with storage and with a lease, with a file audit device.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { schedule, clients, peers } = arguments;
    let systems = Systems::start(&peers, Tuning::default(), 5)?;
    for (_, target) in &systems.targets {
        prepare(target.api());
    }
    let mut rounds = Rounds::new(&schedule);
    for (path, goal) in [(UNSTORED, 5.0), (STORED, 6.0), (LEASED, 10.0)] {
        let series = rounds.alternate(&systems.targets, async |system| {
            measure(system, path, clients, &schedule).await
        });
        let series = series.await?;
        systems.compare_rates(&mut rounds, &series, goal);
    }
    systems.stop()?;
    rounds.finish()
}

/// `conclave-benches pki-large`
#[derive(clap::Args)]
pub(crate) struct LargeArguments {
    #[command(flatten)]
    schedule: Schedule,
    /// Certificates in the large mount.
    #[arg(long, default_value_t = 200_000)]
    stored: usize,
    /// How many of them are revoked.
    #[arg(long, default_value_t = 50_000)]
    revoked: usize,
    /// Leader kills in each cluster.
    #[arg(long, default_value_t = 3)]
    kills: usize,
}

/// Compares a cluster that has a large mount with one whose mount starts empty.
pub(crate) async fn run_large(arguments: LargeArguments) -> anyhow::Result<()> {
    let LargeArguments { schedule, stored, revoked, kills } = arguments;
    let mut large = Cluster::start_auto_unseal()?;
    fill(&large, stored, revoked).await?;
    let mut empty = Cluster::start_auto_unseal()?;
    prepare(&empty.leader().api);

    let systems = [("large: ", large.target()?), ("empty: ", empty.target()?)];
    let (mut rounds, clients) = (Rounds::new(&schedule), load::FILL_CLIENTS);
    let series = rounds
        .alternate(&systems, async |system| measure(system, STORED, clients, &schedule).await);
    if let [large, empty] = &series.await?[..] {
        let ratio = empty.rate_ratio_to(large);
        rounds.add_ratio("time per certificate, large to empty", clients, ratio, Goal::AtMost(1.2));
    }
    let large_ms = failover::median_ms(&mut large, kills).await?;
    large.stop()?;
    let empty_ms = failover::median_ms(&mut empty, kills).await?;
    empty.stop()?;
    println!("\nfailover, median of {kills}: large {large_ms:.0} ms, empty {empty_ms:.0} ms");
    rounds.finish()
}

async fn fill(cluster: &Cluster, stored: usize, revoked: usize) -> anyhow::Result<()> {
    let leader = &cluster.target()?.nodes[0];
    prepare(&leader.api);
    let (before, started) = (cluster.leader_mib()?, now());
    let client = |connection| Issue { connection, path: STORED, revoke_first: revoked };
    load::run_once_each(leader.workers(load::FILL_CLIENTS, client).await?, stored).await?;
    println!("stored {stored} and revoked {revoked} in {:.0?}", started.elapsed());
    for read in ["first", "second"] {
        let started = now();
        let crl = leader.get("pki/crl").await?;
        println!("{read} read of the CRL: {} bytes in {:.0?}", crl.len(), started.elapsed());
    }
    // The allocator returns free pages after a second.
    sleep(Duration::from_secs(3)).await;
    println!("the leader grew by {:.0} MiB\n", cluster.leader_mib()? - before);
    Ok(())
}

/// Creates a CA and its roles.
pub(crate) fn prepare(root: &Api) {
    let role = |option: &str, value: bool| json!({"allow_any_name": true, "key_type": "ec", "ttl": "72h", option: value});
    for (path, body) in [
        ("sys/mounts/pki", json!({"type": "pki"})),
        ("pki/root/generate/internal", json!({"common_name": "bench", "key_type": "ec"})),
        ("pki/roles/stored", role("no_store", false)),
        ("pki/roles/unstored", role("no_store", true)),
        ("pki/roles/leased", role("generate_lease", true)),
    ] {
        root.post(path, body);
    }
}

pub(crate) async fn measure(
    (prefix, target): &(&str, Target),
    path: &'static str,
    clients: usize,
    schedule: &Schedule,
) -> anyhow::Result<Measurement> {
    let target = target.with_current_leader()?;
    let client = |connection| Issue { connection, path, revoke_first: 0 };
    let workers = target.nodes[0].workers(clients, client).await?;
    let name = format!("{prefix}{path}");
    load::run(&name, workers, Mode::ClosedLoop, schedule.duration(), &target.pids).await
}

struct Issue {
    connection: Connection,
    path: &'static str,
    /// Certificates with an index below this are revoked.
    revoke_first: usize,
}

impl Worker for Issue {
    async fn execute(&mut self, index: usize) -> anyhow::Result<()> {
        let body = self.connection.ok("PUT", self.path, REQUEST.into()).await?;
        if index < self.revoke_first {
            let issued: Value = serde_json::from_slice(&body)?;
            let request = json!({"serial_number": issued["data"]["serial_number"]}).to_string();
            self.connection.ok("PUT", "pki/revoke", request.into()).await?;
        }
        Ok(())
    }
}

const LEASED: &str = "pki/issue/leased";
pub(crate) const STORED: &str = "pki/issue/stored";
pub(crate) const REQUEST: &str = r#"{"common_name": "app.example.com"}"#;
pub(crate) const UNSTORED: &str = "pki/issue/unstored";
