//! What it costs a restore to keep and merge the state that it replaces.

use anyhow::ensure;
use conclave_testkit::Api;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::rounds::positive;
use crate::runtime::now;
use crate::sdk::Bench;

/// `conclave-benches restore`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Number of 300 B secrets in the backup.
    #[arg(long, default_value_t = 100_000, value_parser = positive)]
    secrets: usize,
    /// Number of secrets that are rewritten before each restore.
    #[arg(long, default_value_t = 1000)]
    changes: usize,
    /// Number of restores of each kind.
    #[arg(long, default_value_t = 3, value_parser = positive)]
    rounds: usize,
}

/// Restores one backup into three nodes, in turn with and without `discard_replaced`.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { secrets, changes, rounds } = arguments;
    ensure!(changes <= secrets, "--changes must not exceed --secrets");
    let cluster = Cluster::start_auto_unseal()?;
    Bench::new(&cluster, secrets, VALUE_BYTES).await?;
    let (mut discarding, mut keeping) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        let target = cluster.target()?;
        let api = target.api();
        discarding.push(time_restore(api, "?discard_replaced=true", changes)?);
        keeping.push(time_restore(api, "", changes)?);
        let findings = api.get(REPORT)["data"]["total"].as_u64();
        ensure!(findings >= Some(changes as u64), "the report has {findings:?} findings");
        api.ok("DELETE", REPORT, Value::Null);
    }
    println!("{secrets} secrets, {changes} changed, in seconds:");
    println!("discarding {discarding:.2?}, keeping {keeping:.2?}");
    let [discarding, keeping] = [discarding, keeping].map(|mut seconds| {
        seconds.sort_by(f64::total_cmp);
        seconds[rounds / 2]
    });
    println!("keeping adds {:.0}% to the median", (keeping / discarding - 1.0) * 100.0);
    cluster.stop()
}

/// Takes a backup, changes secrets, and returns the seconds from the upload to the response.
fn time_restore(api: &Api, query: &str, changes: usize) -> anyhow::Result<f64> {
    let backup = api.send_raw("GET", SNAPSHOT, &[], &[])?;
    ensure!(backup.is_success(), "{backup}");
    for index in 0..changes {
        api.post(&format!("secret/data/bench/{index}"), json!({"data": {"v": "changed"}}));
    }
    let started = now();
    let response = api.send_raw("POST", &format!("{SNAPSHOT}{query}"), &[], &backup.body)?;
    ensure!(response.is_success(), "{response}");
    Ok(started.elapsed().as_secs_f64())
}

const SNAPSHOT: &str = "sys/storage/raft/snapshot";
const REPORT: &str = "sys/storage/raft/region/lost-writes";
const VALUE_BYTES: usize = 300;
