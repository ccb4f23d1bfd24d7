//! Leases: how fast they are made, renewed and revoked, how long many of them take that end at once,
//! what they cost at rest, and what a killed leader costs with and without them.
//!
//! ```text
//! cargo build --release -p conclave-server -p conclave-benches --bins --example lender
//! target/release/conclave-benches leases
//! ```

mod tokens;

use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use bytes::Bytes;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::failover;
use crate::http::{Connection, Http};
use crate::load::{self, Pace, TABLE_HEAD, Work};
use crate::openbao::OpenBao;
use crate::runtime::{now, pause, until};

/// `conclave-benches leases`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Number of idle leases.
    #[arg(long, default_value_t = 1_000_000)]
    count: usize,
    /// Number of leases that expire in the same second.
    #[arg(long, default_value_t = 10_000)]
    together: usize,
    /// Number of clients, each with its own connection and one request in flight.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Seconds per measurement.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// Also measure mass expiry in this OpenBao program, with a fifth as many tokens.
    #[arg(long, value_name = "PATH", num_args = 0..=1, default_missing_value = "bao")]
    openbao: Option<std::path::PathBuf>,
    /// Number of leader kills, with and without leases.
    #[arg(long, default_value_t = 10)]
    kills: usize,
}

/// Runs it.
///
/// # Errors
/// The cluster fails, or does not come to what is waited for.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    if let Some(program) = &arguments.openbao {
        let openbao = OpenBao::start(program, 1).await?;
        let (root, count) = (openbao.door().nodes.remove(0), arguments.together / 5);
        let ended = tokens::ended_per_second(&root, count, arguments.clients).await?;
        println!("OpenBao: {count} tokens due in one second expired at {ended:.0}/s\n");
        openbao.stop().await?;
    }
    let mut cluster = Cluster::start_lenders().await?;
    let root = leader(&cluster).await?;
    let (status, body) = root.put("sys/mounts/lend", &json!({"type": "lender"})).await?;
    ensure!(status == 204, "mounting the test engine: {status} {body:?}");
    println!("{TABLE_HEAD}");
    measure_rates(&cluster, &arguments).await?;
    end_together(&cluster, &arguments).await?;
    let without = failover::median(&mut cluster, arguments.kills).await?;

    let before = cluster.leader_mib().await?;
    let made = lend(&cluster, &arguments, arguments.count, |_| "lend/for/2000000".into()).await?;
    load::settle(&cluster.pids()).await?;
    pause(REST).await;
    let after = cluster.leader_mib().await?;
    let with = failover::median(&mut cluster, arguments.kills).await?;
    println!(
        "\n{} idle leases: created at {made:.0}/s; the leader had {before:.1} MiB and has \
         {after:.1}, {:.2} MiB more per 100,000",
        arguments.count,
        (after - before) / arguments.count as f64 * 1e5
    );
    println!(
        "kill -9 of the leader to the next write, median of {}: {without:.0} ms without leases, \
         {with:.0} ms with them ({:.2} x)",
        arguments.kills,
        with / without
    );
    cluster.stop().await
}

/// Lending and renewing for some seconds each, then revoking one after the other.
async fn measure_rates(cluster: &Cluster, arguments: &Arguments) -> anyhow::Result<()> {
    let (root, span) = (leader(cluster).await?, Duration::from_secs(arguments.seconds));
    for does in [Does::Lend, Does::Renew, Does::LendAndRevoke] {
        let mut works = Vec::new();
        for _ in 0..arguments.clients {
            let mut connection = root.connect().await?;
            let lease = borrow(&mut connection, FOR_AN_HOUR).await?;
            works.push(Borrower { connection, lease, does });
        }
        let figures = load::run(does.name(), works, Pace::Closed, span, &cluster.pids()).await?;
        println!("{}", figures.row());
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum Does {
    Lend,
    Renew,
    /// A revocation needs a lease: what it costs is what this costs beyond the first row.
    LendAndRevoke,
}

impl Does {
    fn name(self) -> &'static str {
        match self {
            Self::Lend => "lease create",
            Self::Renew => "lease renew",
            Self::LendAndRevoke => "lease create, then revoke",
        }
    }
}

/// One client.
struct Borrower {
    connection: Connection,
    lease: String,
    does: Does,
}

impl Work for Borrower {
    async fn once(&mut self, _: usize) -> anyhow::Result<()> {
        if !matches!(self.does, Does::Renew) {
            self.lease = borrow(&mut self.connection, FOR_AN_HOUR).await?;
        }
        let path = match self.does {
            Does::Lend => return Ok(()),
            Does::Renew => "sys/leases/renew",
            Does::LendAndRevoke => "sys/leases/revoke",
        };
        let body = json!({"lease_id": self.lease}).to_string();
        let (status, body) = self.connection.send("PUT", path, body.into()).await?;
        ensure!(status == 200 || status == 204, "{path}: {status} {body:?}");
        Ok(())
    }
}

/// The id of a new lease.
async fn borrow(connection: &mut Connection, path: &str) -> anyhow::Result<String> {
    let (status, body) = connection.send("GET", path, Bytes::new()).await?;
    ensure!(status == 200, "{path}: {status} {body:?}");
    let answer: Value = serde_json::from_slice(&body)?;
    Ok(answer["lease_id"].as_str().context("no lease")?.to_owned())
}

/// Lets many leases end in the course of one second, while others write. Time counts from its end.
async fn end_together(cluster: &Cluster, arguments: &Arguments) -> anyhow::Result<()> {
    let root = leader(cluster).await?;
    let (resting, returned) = (count(&root, LIVING).await?, count(&root, RETURNED).await?);
    // Far enough that all of them are lent by then, whatever the machine.
    let end = Duration::from_secs(wall()?.as_secs() + 5 + arguments.together as u64 / 500);
    let path = move |turn| format!("lend/until/{}", end.as_millis() - turn as u128 % 1000);
    lend(cluster, arguments, arguments.together, path).await?;
    let lent = count(&root, LIVING).await? - resting;
    ensure!(lent == arguments.together as u64, "they expired too early: {lent} are left");
    pause(end.saturating_sub(wall()? + Duration::from_secs(1))).await;
    let writers = root.clients(WRITERS, Writer).await?;
    let pids = cluster.pids();
    let writing = load::run("put meanwhile", writers, Pace::Closed, Duration::from_secs(4), &pids);
    let ending = async {
        let gone = async || Ok(count(&root, RETURNED).await? >= returned + lent);
        until(END_MAX, "lease expiry", gone).await?;
        Ok(wall()?.saturating_sub(end))
    };
    let (written, took) = tokio::try_join!(writing, ending)?;
    ensure!(count(&root, LIVING).await? == resting, "revoked leases are still counted");
    println!("{}", written.row());
    println!(
        "\n{lent} leases due in one second were revoked {} ms after it: {:.0}/s\n",
        took.as_millis(),
        lent as f64 / took.as_secs_f64()
    );
    Ok(())
}

/// Makes so many leases; how many a second.
async fn lend(
    cluster: &Cluster,
    arguments: &Arguments,
    count: usize,
    path: impl Fn(usize) -> String + Copy + Send + 'static,
) -> anyhow::Result<f64> {
    let (root, begun) = (leader(cluster).await?, now());
    let lender = |connection| Lender { connection, path };
    load::each(root.clients(arguments.clients, lender).await?, count).await?;
    Ok(count as f64 / begun.elapsed().as_secs_f64())
}

/// Makes one lease after the other.
struct Lender<P> {
    connection: Connection,
    /// Of a turn.
    path: P,
}

impl<P: Fn(usize) -> String + Send + 'static> Work for Lender<P> {
    async fn once(&mut self, turn: usize) -> anyhow::Result<()> {
        borrow(&mut self.connection, &(self.path)(turn)).await.map(|_| ())
    }
}

/// Somebody who has nothing to do with leases.
struct Writer(Connection);

impl Work for Writer {
    async fn once(&mut self, turn: usize) -> anyhow::Result<()> {
        let path = format!("secret/data/{}", turn % 1000);
        let (status, body) = self.0.send("PUT", &path, r#"{"data":{"a":"b"}}"#.into()).await?;
        ensure!(status == 200, "{path}: {status} {body:?}");
        Ok(())
    }
}

async fn leader(cluster: &Cluster) -> anyhow::Result<Http> {
    cluster.http(&cluster.address_of(true).await?)
}

/// How many leases a path tells of.
async fn count(root: &Http, path: &str) -> anyhow::Result<u64> {
    let (status, body) = root.get(path).await?;
    ensure!(status == 200, "the count of leases: {status} {body:?}");
    let answer: Value = serde_json::from_slice(&body)?;
    answer["data"]["lease_count"].as_u64().context("a number of leases")
}

/// The lender ends leases at a time of this clock.
fn wall() -> anyhow::Result<Duration> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?)
}

const LIVING: &str = "sys/leases/count";
const RETURNED: &str = "lend/returned";
const FOR_AN_HOUR: &str = "lend/for/3600";
const WRITERS: usize = 4;
const END_MAX: Duration = Duration::from_secs(120);
/// For what is written behind answers.
const REST: Duration = Duration::from_secs(10);
