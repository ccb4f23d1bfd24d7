//! Latency, lag and recovery times of three voters in one region and three replicas in another.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;
use conclave_testkit::{Api, Regions, Response, Stream, exchange};
use hdrhistogram::Histogram;
use serde_json::{Value, json};

use crate::runtime::now;

/// `conclave-benches regions`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Round-trip time between the regions, in milliseconds.
    #[arg(long, default_value_t = 80, value_parser = clap::value_parser!(u64).range(1..=500))]
    round_trip_ms: u64,
    /// Requests for each latency. Local reads use ten times as many.
    #[arg(long, default_value = "200")]
    requests: std::num::NonZeroUsize,
}

/// Measures requests in the west, switches over to it, kills it, and promotes the east.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let mut cluster = Regions::builder()
        .voters("east", 3)
        .replicas("west", 3)
        .configure("west", json!({"local_reads": {"max_staleness": "2s"}}))
        .round_trip(Duration::from_millis(arguments.round_trip_ms))
        .start();
    latencies(&cluster, arguments.requests.get())?;
    println!("\nlongest pause of writes at switchover: {:.2?}", switchover_pause(&cluster)?);
    println!("from the promote command to a write: {:.2?}", promotion_time(&mut cluster)?);
    Ok(())
}

fn latencies(cluster: &Regions, requests: usize) -> anyhow::Result<()> {
    let policy = format!(r#"path "{SECRET}" {{ capabilities = ["create", "read", "update"] }}"#);
    cluster.api("east").post("sys/policies/acl/app", json!({"policy": policy}));
    let mut west = Client::new(cluster.api("west"))?;
    let linearizable = cluster.api("west").with_header("X-Conclave-Consistency", "linearizable");

    println!("| In the replicas' region | p50 ms | p99 ms |\n|---|---|---|");
    report("write", requests, || timed(|| west.write()))?;
    report("local read", 10 * requests, || timed(|| west.read()))?;
    ensure!(west.read()?.header("x-conclave-state-age-ms").is_some(), "reads are not local");
    let mut east = Client::new(cluster.api("east"))?;
    report("lag behind an acknowledged write", requests, || {
        let version = east.write()?.json()["data"]["version"].take();
        let acknowledged = now();
        while west.read()?.json()["data"]["metadata"]["version"] != version {
            ensure!(acknowledged.elapsed() < WAIT_MAX, "the write did not arrive");
        }
        Ok(acknowledged.elapsed())
    })?;
    let mut client = Client::new(linearizable)?;
    report("linearizable read", requests, || timed(|| client.read()))
}

/// The longest time between two successful writes of a client in the target region.
fn switchover_pause(cluster: &Regions) -> anyhow::Result<Duration> {
    let (api, is_done) = (cluster.api("west"), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut longest = Duration::ZERO;
            while !is_done.load(Ordering::Relaxed) {
                longest = longest.max(timed(|| Ok(api.retrying(&[503]).post(SECRET, secret())))?);
            }
            Ok(longest)
        });
        let switched = command(cluster, "west", &["switch", "west"]);
        is_done.store(true, Ordering::Relaxed);
        switched.and(writer.join().expect("writes resume"))
    })
}

fn promotion_time(cluster: &mut Regions) -> anyhow::Result<Duration> {
    cluster.wait_for_state("east", |state| state["healthy"] == true);
    // A lost site does not respond at all, which is slower to detect than a closed port.
    cluster.isolate("west");
    cluster.kill("west");
    cluster
        .api("east")
        .retrying(&[503])
        .wait_for("sys/storage/raft/region/promote", |plan| plan["possible"] == true);
    timed(|| {
        command(cluster, "east", &["promote", &cluster.shares[0], &cluster.shares[1]])?;
        Ok(cluster.api("east").retrying(&[503]).post(SECRET, secret()))
    })
}

fn command(cluster: &Regions, region: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let output = cluster.cli(region, &["operator", "region"]).args(arguments).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// A persistent connection with a service token of its own.
struct Client {
    api: Api,
    connection: Box<dyn Stream>,
}

impl Client {
    fn new(root: Api) -> anyhow::Result<Self> {
        let created = root.post("auth/token/create", json!({"policies": ["app"]}));
        let api = root.with_token(created["auth"]["client_token"].as_str().unwrap_or_default());
        Ok(Self { connection: api.connect()?, api })
    }

    fn read(&mut self) -> anyhow::Result<Response> {
        self.send("GET", "")
    }

    fn write(&mut self) -> anyhow::Result<Response> {
        self.send("POST", &secret().to_string())
    }

    fn send(&mut self, method: &str, body: &str) -> anyhow::Result<Response> {
        let request = self.api.encode(method, SECRET, &[], body.as_bytes());
        let response = exchange(&mut self.connection, &request)?;
        ensure!(response.is_success(), "{method} {SECRET}: {response}");
        Ok(response)
    }
}

fn report(
    name: &str,
    count: usize,
    mut sample: impl FnMut() -> anyhow::Result<Duration>,
) -> anyhow::Result<()> {
    let mut micros = Histogram::<u64>::new(3)?;
    for _ in 0..count {
        micros.record(sample()?.as_micros().try_into()?)?;
    }
    let [p50, p99] = [0.5, 0.99].map(|quantile| micros.value_at_quantile(quantile) as f64 / 1e3);
    println!("| {name} | {p50:.1} | {p99:.1} |");
    Ok(())
}

fn timed<T>(work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<Duration> {
    let started = now();
    work().map(|_| started.elapsed())
}

fn secret() -> Value {
    json!({"data": {"value": "x".repeat(300)}})
}

const SECRET: &str = "secret/data/app";
const WAIT_MAX: Duration = Duration::from_secs(30);
