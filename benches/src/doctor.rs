//! The duration of `conclave doctor` on a large cluster.

use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::failover::Killable;
use crate::programs;
use crate::rounds::positive;
use crate::runtime::now;
use crate::sdk::Bench;

/// `conclave-benches doctor`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Number of secrets, all in one folder of the root namespace.
    #[arg(long, default_value_t = 100_000, value_parser = positive)]
    secrets: usize,
    /// Number of namespaces, each with one secret.
    #[arg(long, default_value_t = 1000)]
    namespaces: usize,
}

/// Runs the CLI against three nodes: after they are filled, after the leader is replaced, and after
/// all have restarted.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { secrets, namespaces } = arguments;
    let mut cluster = Cluster::start_auto_unseal()?;
    for number in 0..namespaces {
        let (api, name) = (&cluster.leader().api, format!("n{number}"));
        api.post(&format!("sys/namespaces/{name}"), json!({}));
        api.post(&format!("{name}/sys/mounts/secret"), json!({"type": "kv-v2"}));
        api.post(&format!("{name}/secret/data/app"), json!({"data": {"key": "value"}}));
    }
    Bench::new(&cluster, secrets, VALUE_BYTES).await?;
    println!("{secrets} secrets, {namespaces} namespaces; seconds (unchecked) of successive runs:");
    measure(&cluster, "filled")?;

    let leader = cluster.find_leader().await?;
    cluster.restart_nodes(&[leader])?;
    measure(&cluster, "after a failover")?;
    cluster.restart_nodes(&[0, 1, 2])?;
    measure(&cluster, "after a restart")?;
    cluster.stop()
}

fn measure(cluster: &Cluster, name: &str) -> anyhow::Result<()> {
    let (api, mut runs) = (&cluster.follower().api, Vec::new());
    api.retrying(&[503]).get("sys/mounts");
    for _ in 0..ROUNDS {
        let mut doctor = Command::new(programs::conclave()?);
        doctor.args(["doctor", "--format", "json"]).env_clear();
        doctor.env("CONCLAVE_ADDR", &api.address).env("CONCLAVE_TOKEN", api.token());
        doctor.envs(api.ca_file().map(|file| ("CONCLAVE_CACERT", file)));
        let started = now();
        let output = doctor.output()?;
        let seconds = started.elapsed().as_secs_f64();
        let report: Value = serde_json::from_slice(&output.stdout)
            .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
        // A development cluster has a root token, so this shows that the state was checked.
        ensure!(report["problems"].to_string().contains("root_token"), "{report}");
        runs.push(format!("{seconds:.2} ({})", report["unchecked"].as_array().map_or(0, Vec::len)));
    }
    println!("{name}: {}", runs.join(", "));
    Ok(())
}

const ROUNDS: usize = 5;
const VALUE_BYTES: usize = 300;
