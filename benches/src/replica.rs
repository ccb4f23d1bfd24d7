//! How long a new read replica takes from its start until it serves every secret.

use std::time::Duration;

use conclave_testkit::{Api, Node};
use serde_json::json;

use crate::cluster::{Cluster, connect};
use crate::http::HttpClient;
use crate::runtime::{now, wait_until};
use crate::sdk::Bench;

/// `conclave-benches replica`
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
    let (cluster, secrets) = (Cluster::start_auto_unseal()?, arguments.secrets.get());
    Bench::new(&cluster, secrets, arguments.value_bytes).await?;
    for number in 1..=arguments.replicas {
        let name = format!("replica-{number}");
        let seconds = time_replica(&cluster, &name, secrets).await?.as_secs_f64();
        println!("{name} served {secrets} secrets {seconds:.2} s after its start");
    }
    cluster.stop()
}

async fn time_replica(cluster: &Cluster, name: &str, secrets: usize) -> anyhow::Result<Duration> {
    let mut replica = prepare(&cluster.nodes()[0], name)?;
    let applied_index = async |api: &Api| {
        let operator = connect(api).await?.operator();
        anyhow::Ok(operator.status(Some(&api.address)).await?.applied_index)
    };
    let filled_at = applied_index(&cluster.leader().api).await?;
    let (http, last) =
        (HttpClient::new(&replica.api)?, format!("secret/data/bench/{}", secrets - 1));
    let started = now();
    replica.start()?;
    // A read alone proves nothing: a replica that lags forwards it to the leader.
    wait_until(START_MAX, "the replica", async || {
        Ok(http.get(&last).await.is_ok() && applied_index(&http.api).await? >= filled_at)
    })
    .await?;
    Ok(started.elapsed())
}

/// Configures a non-voter with the certificate, seal and peers of `voter`.
fn prepare(voter: &Node, name: &str) -> anyhow::Result<Node> {
    let mut replica = Node::new(&voter.program, &voter.directory().join(name), name)?;
    let (address, peer) = (replica.api.authority().to_owned(), &replica.cluster_address);
    replica.api = Api::new(&format!("https://{address}"), voter.api.token(), voter.api.ca_file());
    // Beside the voter's file, whose paths are relative.
    replica.config_file = voter.config_file.with_file_name(format!("{name}.json"));
    std::fs::copy(&voter.config_file, &replica.config_file)?;
    replica.configure(&json!({
        "api_addr": replica.api.address,
        "cluster_addr": peer,
        "listener": {"tcp": {"address": address, "cluster_address": peer}},
        "storage": {"raft": {
            "path": replica.directory().join("data"),
            "node_id": name,
            "retry_join_as_non_voter": true,
        }},
    }))?;
    Ok(replica)
}

const START_MAX: Duration = Duration::from_secs(120);
