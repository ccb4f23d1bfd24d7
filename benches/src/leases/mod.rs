//! Leases: the rates of issuing, renewal and revocation, mass expiry, memory per idle lease, and
//! failover time with and without leases.

mod tokens;

use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use bytes::Bytes;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::failover;
use crate::http::{Connection, HttpClient};
use crate::load::{self, Mode, TABLE_HEADER, Worker};
use crate::openbao::OpenBao;
use crate::runtime::{now, sleep, wait_until};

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
    #[arg(long, default_value_t = 64, value_parser = crate::rounds::positive)]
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

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    if let Some(program) = &arguments.openbao {
        let openbao = OpenBao::start(program, 1)?;
        let (root, count) = (openbao.target().nodes.remove(0), arguments.together / 5);
        let rate = tokens::expiry_rate(&root, count, arguments.clients).await?;
        println!("OpenBao: {count} tokens due in one second expired at {rate:.0}/s\n");
    }
    let mut cluster = Cluster::start_with_lease_engine()?;
    cluster.leader().api.post("sys/mounts/lend", json!({"type": "lender"}));
    println!("{TABLE_HEADER}");
    measure_rates(&cluster, &arguments).await?;
    measure_mass_expiry(&cluster, &arguments).await?;
    let without = failover::median_ms(&mut cluster, arguments.kills).await?;

    let before = cluster.leader_mib()?;
    let issue_rate =
        issue_many(&cluster, &arguments, arguments.count, |_| "lend/for/2000000".into()).await?;
    load::wait_until_idle(&cluster.pids()).await?;
    sleep(IDLE_WAIT).await;
    let after = cluster.leader_mib()?;
    let with = failover::median_ms(&mut cluster, arguments.kills).await?;
    println!(
        "\n{} idle leases: created at {issue_rate:.0}/s; the leader had {before:.1} MiB and has \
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
    cluster.stop()
}

/// Measures each [`Operation`] for `--seconds`.
async fn measure_rates(cluster: &Cluster, arguments: &Arguments) -> anyhow::Result<()> {
    let root = HttpClient::new(&cluster.leader().api)?;
    let duration = Duration::from_secs(arguments.seconds);
    for operation in [Operation::Issue, Operation::Renew, Operation::IssueAndRevoke] {
        let mut workers = Vec::new();
        for _ in 0..arguments.clients {
            let mut connection = root.connect().await?;
            let lease = issue_one(&mut connection, ONE_HOUR_LEASE).await?;
            workers.push(LeaseClient { connection, lease, operation });
        }
        let measurement =
            load::run(operation.name(), workers, Mode::ClosedLoop, duration, &cluster.pids())
                .await?;
        println!("{}", measurement.row());
    }
    Ok(())
}

#[derive(Clone, Copy)]
enum Operation {
    Issue,
    Renew,
    /// Each revocation needs a new lease, so its cost is the difference from [`Self::Issue`].
    IssueAndRevoke,
}

impl Operation {
    fn name(self) -> &'static str {
        match self {
            Self::Issue => "lease create",
            Self::Renew => "lease renew",
            Self::IssueAndRevoke => "lease create, then revoke",
        }
    }
}

struct LeaseClient {
    connection: Connection,
    lease: String,
    operation: Operation,
}

impl Worker for LeaseClient {
    async fn execute(&mut self, _: usize) -> anyhow::Result<()> {
        if !matches!(self.operation, Operation::Renew) {
            self.lease = issue_one(&mut self.connection, ONE_HOUR_LEASE).await?;
        }
        let path = match self.operation {
            Operation::Issue => return Ok(()),
            Operation::Renew => "sys/leases/renew",
            Operation::IssueAndRevoke => "sys/leases/revoke",
        };
        let body = json!({"lease_id": self.lease}).to_string();
        let (status, body) = self.connection.send("PUT", path, body.into()).await?;
        ensure!(status == 200 || status == 204, "{path}: {status} {body:?}");
        Ok(())
    }
}

/// Returns the ID of a new lease.
async fn issue_one(connection: &mut Connection, path: &str) -> anyhow::Result<String> {
    let body = connection.ok("GET", path, Bytes::new()).await?;
    let response: Value = serde_json::from_slice(&body)?;
    Ok(response["lease_id"].as_str().context("no lease")?.to_owned())
}

/// Lets many leases expire within one second, while other clients write. The time to revoke them
/// counts from the end of that second.
async fn measure_mass_expiry(cluster: &Cluster, arguments: &Arguments) -> anyhow::Result<()> {
    let root = HttpClient::new(&cluster.leader().api)?;
    let (existing, revoked) = (count(&root, LIVE_COUNT).await?, count(&root, REVOKED_COUNT).await?);
    // Late enough that even a slow machine has issued all leases by then.
    let end = Duration::from_secs(unix_time()?.as_secs() + 5 + arguments.together as u64 / 500);
    let path = move |index| format!("lend/until/{}", end.as_millis() - index as u128 % 1000);
    issue_many(cluster, arguments, arguments.together, path).await?;
    let issued = count(&root, LIVE_COUNT).await? - existing;
    ensure!(issued == arguments.together as u64, "leases expired too early: {issued} are left");
    sleep(end.saturating_sub(unix_time()? + Duration::from_secs(1))).await;
    let writers = root.workers(WRITERS, Writer).await?;
    let (pids, duration) = (cluster.pids(), Duration::from_secs(4));
    let writing = load::run("put during the expiry", writers, Mode::ClosedLoop, duration, &pids);
    let expiry = async {
        let all_revoked = async || Ok(count(&root, REVOKED_COUNT).await? >= revoked + issued);
        wait_until(EXPIRY_MAX, "lease expiry", all_revoked).await?;
        Ok(unix_time()?.saturating_sub(end))
    };
    let (written, elapsed) = tokio::try_join!(writing, expiry)?;
    ensure!(count(&root, LIVE_COUNT).await? == existing, "revoked leases are still counted");
    println!("{}", written.row());
    println!(
        "\n{issued} leases due in one second were revoked {} ms after it: {:.0}/s\n",
        elapsed.as_millis(),
        issued as f64 / elapsed.as_secs_f64()
    );
    Ok(())
}

/// Issues `count` leases, and returns the rate per second.
async fn issue_many(
    cluster: &Cluster,
    arguments: &Arguments,
    count: usize,
    path: impl Fn(usize) -> String + Copy + Send + 'static,
) -> anyhow::Result<f64> {
    let (root, started) = (HttpClient::new(&cluster.leader().api)?, now());
    let issuer = |connection| Issuer { connection, path };
    load::run_once_each(root.workers(arguments.clients, issuer).await?, count).await?;
    Ok(count as f64 / started.elapsed().as_secs_f64())
}

/// A client that only issues leases.
struct Issuer<P> {
    connection: Connection,
    /// Maps an operation's index to its request path.
    path: P,
}

impl<P: Fn(usize) -> String + Send + 'static> Worker for Issuer<P> {
    async fn execute(&mut self, index: usize) -> anyhow::Result<()> {
        issue_one(&mut self.connection, &(self.path)(index)).await.map(|_| ())
    }
}

/// A client whose writes are unrelated to leases.
struct Writer(Connection);

impl Worker for Writer {
    async fn execute(&mut self, index: usize) -> anyhow::Result<()> {
        let path = format!("secret/data/{}", index % 1000);
        self.0.ok("PUT", &path, r#"{"data":{"a":"b"}}"#.into()).await?;
        Ok(())
    }
}

/// The `lease_count` that `path` returns.
async fn count(root: &HttpClient, path: &str) -> anyhow::Result<u64> {
    let response: Value = serde_json::from_slice(&root.get(path).await?)?;
    response["data"]["lease_count"].as_u64().context("no lease count")
}

/// The Unix time, which the test engine's `until/` path takes.
fn unix_time() -> anyhow::Result<Duration> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?)
}

const LIVE_COUNT: &str = "sys/leases/count";
const REVOKED_COUNT: &str = "lend/returned";
const ONE_HOUR_LEASE: &str = "lend/for/3600";
const WRITERS: usize = 4;
const EXPIRY_MAX: Duration = Duration::from_secs(120);
/// Time for background writes to finish.
const IDLE_WAIT: Duration = Duration::from_secs(10);
