//! Disk use while the same secrets are rewritten on small volumes. Any refused write is an error.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;

use crate::cluster::{Cluster, Tuning, connect};
use crate::http::{Connection, HttpClient};
use crate::load::{Worker, run_once_each};
use crate::metrics::Metrics;
use crate::{programs, rounds, runtime};

/// `conclave-benches rewrites`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// How much to write, in MiB.
    #[arg(long, default_value_t = 5_120, value_parser = rounds::positive)]
    mib: usize,
    /// Each node's `data_bytes_max`, in MiB.
    #[arg(long, default_value_t = 512, value_parser = rounds::positive)]
    volume_mib: usize,
    /// Number of clients. Each has one request in flight.
    #[arg(long, default_value_t = 8, value_parser = rounds::positive)]
    clients: usize,
}

/// Rewrites the secrets of a three-node cluster, and reports the peak disk use.
pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let volume_bytes = arguments.volume_mib << 20;
    let limit = json!({"storage": {"raft": {"data_bytes_max": volume_bytes}}});
    let cluster = Cluster::start_configured(&programs::conclaved()?, Tuning::default(), limit)?;
    let http = HttpClient::new(&cluster.leader().api)?;
    http.api.post("secret/config", json!({"max_versions": 1}));
    let body = |(bytes, _)| Bytes::from(json!({"data": {"v": "x".repeat(bytes)}}).to_string());
    let bodies = Arc::new(SECRETS.map(body));
    let writer = |connection| Writer { connection, bodies: bodies.clone() };
    let round_bytes: usize = SECRETS.iter().map(|(bytes, _)| bytes).sum();
    let writes = (arguments.mib << 20).div_ceil(round_bytes) * SECRETS.len();

    let mut clients = Vec::new();
    for node in cluster.nodes() {
        clients.push(connect(&node.api).await?);
    }
    let started = runtime::now();
    let load =
        runtime::spawn(run_once_each(http.workers(arguments.clients, writer).await?, writes));
    let (mut used_bytes_max, mut live_bytes) = (0.0_f64, 0.0);
    while !load.is_finished() {
        for client in &clients {
            let metrics = Metrics::of(client).await?;
            let gauge = |name| metrics.sum(name).ok_or_else(|| anyhow::anyhow!("no {name}"));
            let used_bytes = volume_bytes as f64 - gauge("conclave_disk_free_bytes")?;
            used_bytes_max = used_bytes_max.max(used_bytes);
            live_bytes = gauge("conclave_state_live_bytes")?;
        }
        runtime::sleep(SAMPLE_INTERVAL).await;
    }
    load.await??;
    println!(
        "{} MiB in {writes} writes and {:.0} s, none refused; {:.0} MiB live; at most {:.0} of {} \
         MiB used; {} snapshots",
        arguments.mib,
        started.elapsed().as_secs_f64(),
        live_bytes / MIB,
        used_bytes_max / MIB,
        arguments.volume_mib,
        cluster.snapshots_built().await?,
    );
    cluster.stop()
}

struct Writer {
    connection: Connection,
    bodies: Arc<[Bytes; SECRETS.len()]>,
}

impl Worker for Writer {
    async fn execute(&mut self, index: usize) -> anyhow::Result<()> {
        let (round, size) = (index / SECRETS.len(), index % SECRETS.len());
        let path = format!("secret/data/{size}/{}", round % SECRETS[size].1);
        self.connection.ok("PUT", &path, self.bodies[size].clone()).await.map(drop)
    }
}

/// Value sizes and the number of secrets that have each: 50 MiB in all. The largest is the limit.
const SECRETS: [(usize, usize); 5] =
    [(100, 2_000), (1_000, 2_000), (10_000, 800), (100_000, 200), ((1 << 20) - 8, 21)];
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
const MIB: f64 = 1_048_576.0;
