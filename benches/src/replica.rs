//! How long a new read replica takes from its start until it serves every secret.

use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::process::Command;

use crate::cluster::Cluster;
use crate::runtime::{now, until};
use crate::sdk::Bench;
use crate::{programs, tls_files};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Number of stored secrets.
    #[arg(long, default_value = "100000")]
    secrets: std::num::NonZeroUsize,
    /// Value size in bytes.
    #[arg(long, default_value_t = 300)]
    value_bytes: usize,
    /// Number of replicas, started one after another.
    #[arg(long, default_value_t = 2)]
    replicas: usize,
}

/// Fills a three-node cluster, then times each replica.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let (cluster, secrets) = (Cluster::start_unsealing().await?, arguments.secrets.get());
    Bench::new(&cluster, secrets, arguments.value_bytes).await?;
    for number in 1..=arguments.replicas {
        let name = format!("replica-{number}");
        let seconds = time_replica(&cluster, &name, secrets).await?.as_secs_f64();
        println!("{name} served {secrets} secrets {seconds:.2} s after its start");
    }
    cluster.stop().await
}

async fn time_replica(cluster: &Cluster, name: &str, secrets: usize) -> anyhow::Result<Duration> {
    let ports = tls_files::free_ports(2)?;
    let [api, peer] = [0, 1].map(|index| format!("127.0.0.1:{}", ports[index]));
    let address = format!("https://{api}");
    let mut config: Value = serde_json::from_slice(&std::fs::read(cluster.config_file())?)?;
    (config["api_addr"], config["cluster_addr"]) = (json!(address), json!(peer));
    let listener = &mut config["listener"]["tcp"];
    (listener["address"], listener["cluster_address"]) = (json!(api), json!(peer));
    let storage = &mut config["storage"]["raft"];
    (storage["path"], storage["node_id"]) = (json!(name), json!(name));
    storage["retry_join_as_non_voter"] = json!(true);
    let file = cluster.config_file().with_file_name(format!("{name}.json"));
    std::fs::write(&file, config.to_string())?;

    let applied_index = async |address: &str| {
        let operator = cluster.client(address).await?.operator();
        anyhow::Ok(operator.status(Some(address)).await?.applied_index)
    };
    let filled_at = applied_index(&cluster.address_of(true).await?).await?;
    let (http, last) = (cluster.http(&address)?, format!("secret/data/bench/{}", secrets - 1));
    let mut server = Command::new(programs::conclaved()?);
    server.args(["server", "--config"]).arg(file).stderr(Stdio::null()).kill_on_drop(true);
    let (started, mut replica) = (now(), server.spawn()?);
    // A read alone proves nothing: a replica that lags forwards it to the leader.
    until(START_MAX, "the replica", async || {
        let serves = http.get(&last).await.is_ok_and(|(status, _)| status == 200);
        Ok(serves && applied_index(&address).await? >= filled_at)
    })
    .await?;
    let elapsed = started.elapsed();
    replica.kill().await?;
    Ok(elapsed)
}

const START_MAX: Duration = Duration::from_secs(120);
