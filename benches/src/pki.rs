//! Issuing P-256 certificates at the leader, and the cost of a large mount.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Tuning};
use crate::failover;
use crate::http::{Connection, Door, Http};
use crate::load::{self, Figures, Pace, Work};
use crate::openbao::OpenBao;
use crate::rounds::{Goal, Schedule, Turns};
use crate::runtime::{now, pause};

/// `conclave-benches pki`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    schedule: Schedule,
    /// Concurrent clients.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Alternate with three nodes of this OpenBao program.
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "bao")]
    openbao: Option<PathBuf>,
}

/// Measures issuing with and without storage, with a file audit device.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { schedule, clients, openbao } = arguments;
    let openbao = OpenBao::start_if(openbao.as_deref(), 5).await?;
    let cluster = Cluster::start_audited(Tuning::default()).await?;
    let mut sides = vec![("", cluster.door().await?)];
    sides.extend(openbao.iter().map(|openbao| ("OpenBao: ", openbao.door())));
    for (_, door) in &sides {
        prepare(&door.nodes[0]).await?;
    }
    let mut turns = Turns::begin(&schedule);
    for (path, goal) in [(UNSTORED, 5.0), (STORED, 6.0)] {
        let taken = turns.take(&sides, async |side| measure(side, path, clients, &schedule).await);
        if let [ours, theirs] = &taken.await?[..] {
            let ratio = ours.to(theirs, |turn| turn.per_second);
            turns.judge(&format!("{path}, to OpenBao's rate"), clients, ratio, Goal::AtLeast(goal));
        }
    }
    if let Some(openbao) = openbao {
        openbao.stop().await?;
    }
    cluster.stop().await?;
    turns.end()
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
    let mut large = Cluster::start_unsealing().await?;
    fill(&large, stored, revoked).await?;
    let mut empty = Cluster::start_unsealing().await?;
    prepare(&empty.door().await?.nodes[0]).await?;

    let sides = [("large: ", large.door().await?), ("empty: ", empty.door().await?)];
    let (mut turns, clients) = (Turns::begin(&schedule), load::FILLERS);
    let taken = turns.take(&sides, async |side| measure(side, STORED, clients, &schedule).await);
    if let [large, empty] = &taken.await?[..] {
        let ratio = empty.to(large, |turn| turn.per_second);
        turns.judge("time per certificate, large to empty", clients, ratio, Goal::AtMost(1.2));
    }
    let large_ms = failover::median(&mut large, kills).await?;
    large.stop().await?;
    let empty_ms = failover::median(&mut empty, kills).await?;
    empty.stop().await?;
    println!("\nfailover, median of {kills}: large {large_ms:.0} ms, empty {empty_ms:.0} ms");
    turns.end()
}

async fn fill(cluster: &Cluster, stored: usize, revoked: usize) -> anyhow::Result<()> {
    let leader = &cluster.door().await?.nodes[0];
    prepare(leader).await?;
    let (before, started) = (cluster.leader_mib().await?, now());
    let client = |connection| Issue { connection, path: STORED, revoke_first: revoked };
    load::each(leader.clients(load::FILLERS, client).await?, stored).await?;
    println!("stored {stored} and revoked {revoked} in {:.0?}", started.elapsed());
    for read in ["first", "second"] {
        let started = now();
        let (status, crl) = leader.get("pki/crl").await?;
        ensure!(status == 200, "pki/crl: {status}");
        println!("{read} read of the CRL: {} bytes in {:.0?}", crl.len(), started.elapsed());
    }
    // The allocator returns free pages after a second.
    pause(Duration::from_secs(3)).await;
    println!("the leader grew by {:.0} MiB\n", cluster.leader_mib().await? - before);
    Ok(())
}

async fn prepare(root: &Http) -> anyhow::Result<()> {
    let role = |no_store| json!({"allow_any_name": true, "key_type": "ec", "ttl": "72h", "no_store": no_store});
    for (path, body) in [
        ("sys/mounts/pki", json!({"type": "pki"})),
        ("pki/root/generate/internal", json!({"common_name": "bench", "key_type": "ec"})),
        ("pki/roles/stored", role(false)),
        ("pki/roles/unstored", role(true)),
    ] {
        let (status, body) = root.put(path, &body).await?;
        ensure!(matches!(status, 200 | 204), "{path}: {status} {body:?}");
    }
    Ok(())
}

async fn measure(
    (side, door): &(&str, Door),
    path: &'static str,
    clients: usize,
    schedule: &Schedule,
) -> anyhow::Result<Figures> {
    let door = door.as_led_now().await?;
    let client = |connection| Issue { connection, path, revoke_first: 0 };
    let works = door.nodes[0].clients(clients, client).await?;
    load::run(&format!("{side}{path}"), works, Pace::Closed, schedule.span(), &door.pids).await
}

struct Issue {
    connection: Connection,
    path: &'static str,
    /// The certificates of this many turns are revoked.
    revoke_first: usize,
}

impl Work for Issue {
    async fn once(&mut self, turn: usize) -> anyhow::Result<()> {
        let request = Bytes::from_static(br#"{"common_name": "app.example.com"}"#);
        let (status, body) = self.connection.send("PUT", self.path, request).await?;
        ensure!(status == 200, "{}: {status} {body:?}", self.path);
        if turn < self.revoke_first {
            let issued: Value = serde_json::from_slice(&body)?;
            let request = json!({"serial_number": issued["data"]["serial_number"]}).to_string();
            let (status, body) = self.connection.send("PUT", "pki/revoke", request.into()).await?;
            ensure!(status == 200, "pki/revoke: {status} {body:?}");
        }
        Ok(())
    }
}

const STORED: &str = "pki/issue/stored";
const UNSTORED: &str = "pki/issue/unstored";
