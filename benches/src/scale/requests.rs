//! The cost of reads and writes: in one namespace, which stays cached, and spread over all.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;

use super::cluster::Cluster;
use super::fill::{Contents, path};
use crate::cluster::connect;
use crate::http::Connection;
use crate::load::{self, Measurement, Mode, Worker};
use crate::metrics::Metrics;
use crate::procfs::cpu_seconds;

/// `spread_duration` is for the reads over all namespaces.
pub(super) async fn measure(
    cluster: &Cluster,
    contents: &Contents,
    duration: Duration,
    spread_duration: Duration,
) -> anyhow::Result<()> {
    let contents = Arc::new(contents.clone());
    let secret = Bytes::from(json!({"data": contents.data()}).to_string());
    for (name, method, body) in [("reads", "GET", Bytes::new()), ("writes", "POST", secret)] {
        for (scope, namespaces) in [("one namespace", 1), ("all namespaces", contents.with_secrets)]
        {
            cluster.settle().await;
            let client = |connection| {
                let (contents, body) = (contents.clone(), body.clone());
                Client { connection, contents, namespaces, method, body }
            };
            // Given the nodes, `load::run` would fail if a large snapshot kept them busy.
            let run = async |duration| {
                let clients = cluster.leader()?.workers(CLIENTS, &client).await?;
                load::run(name, clients, Mode::ClosedLoop, duration, &[]).await
            };
            if method == "GET" {
                // A namespace's first request compiles its policies.
                let clients = cluster.leader()?.workers(CLIENTS, &client).await?;
                load::run_once_each(clients, namespaces).await?;
            }
            let warm_up = run(duration / 2).await?;
            let duration =
                if method == "GET" && namespaces > 1 { spread_duration } else { duration };
            let history_before = history_counts(cluster).await?;
            let before = cpu_seconds(&cluster.pids())?;
            let Measurement { per_second, p50_ms, p99_ms, errors, .. } = run(duration).await?;
            let errors = errors + warm_up.errors;
            let cpu = cpu_seconds(&cluster.pids())? - before;
            let history = history_counts(cluster).await?;
            let [batches, dropped] = [0, 1].map(|index| history[index] - history_before[index]);
            println!(
                "    {name} in {scope}: {per_second:.0}/s, p50 {p50_ms:.1} ms, p99 {p99_ms:.1} ms, \
                 {:.0} us of node CPU each, {errors} errors; history: {batches} messages, \
                 {dropped} entries dropped",
                1e6 * cpu / (per_second * duration.as_secs_f64())
            );
        }
    }
    Ok(())
}

/// The messages of access history that the leader has sent, and the entries that it has dropped.
async fn history_counts(cluster: &Cluster) -> anyhow::Result<[f64; 2]> {
    let metrics = Metrics::of(&connect(&cluster.leader()?.api).await?).await?;
    let count = |name| metrics.sum(&format!("conclave_access_history_{name}_total"));
    Ok(["batches", "dropped"].map(|name| count(name).unwrap_or(0.0)))
}

struct Client {
    connection: Connection,
    contents: Arc<Contents>,
    namespaces: usize,
    method: &'static str,
    body: Bytes,
}

impl Worker for Client {
    async fn execute(&mut self, index: usize) -> anyhow::Result<()> {
        let namespace = index % self.namespaces;
        let secret = index / self.namespaces % self.contents.size.secrets_each;
        self.connection.set_token(&self.contents.tokens[namespace]);
        let path = path(namespace, &format!("kv/data/{secret}"));
        self.connection.ok(self.method, &path, self.body.clone()).await.map(drop)
    }
}

const CLIENTS: usize = 16;
