//! Durable writes and linearizable reads through the SDK, with a service token whose policy has 20
//! rules.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use conclave_sdk::Client;
use conclave_testkit::Node;
use serde_json::{Value, json};

use crate::cluster::{Cluster, connect};
use crate::load::{self, FILL_CLIENTS, Measurement, Mode, Worker};
use crate::token;
use crate::versions::Versions;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Durable writes of new versions, sent to the leader.
    Put,
    /// Linearizable reads from the leader.
    GetLeader,
    /// Linearizable reads from one follower.
    GetFollower,
    /// Reads each secret to count its versions.
    Count,
}

impl Operation {
    fn name(self) -> &'static str {
        match self {
            Self::Put => "durable put",
            Self::GetLeader => "linearizable get, leader",
            Self::GetFollower => "linearizable get, follower",
            Self::Count => "count",
        }
    }
}

/// A cluster with secrets.
pub(crate) struct Bench<'a> {
    cluster: &'a Cluster,
    token: String,
    secrets: usize,
    value: Value,
    versions: Arc<Versions>,
}

impl<'a> Bench<'a> {
    /// Writes the secrets.
    pub(crate) async fn new(
        cluster: &'a Cluster,
        secrets: usize,
        value_bytes: usize,
    ) -> anyhow::Result<Self> {
        let leader = cluster.leader();
        let token = token::create(&leader.api, "secret/data/bench/*")?;
        let value = json!({"v": "x".repeat(value_bytes)});
        let bench = Self { cluster, token, secrets, value, versions: Arc::default() };
        bench.run_once_each(Operation::Put, leader).await?;
        load::wait_until_idle(&cluster.pids()).await?;
        Ok(bench)
    }

    /// Runs `clients` clients for `duration`.
    pub(crate) async fn run(
        &self,
        operation: Operation,
        clients: usize,
        duration: Duration,
    ) -> anyhow::Result<Measurement> {
        let target = self.cluster.target()?;
        let node = match operation {
            Operation::GetFollower => self.cluster.follower(),
            _ => self.cluster.leader(),
        };
        let (connections, workers) = self.workers(operation, clients, node).await?;
        let pids = self.cluster.pids();
        let measurement =
            load::run(operation.name(), workers, Mode::ClosedLoop, duration, &pids).await?;
        close(&connections).await?;
        target.check_leader()?;
        Ok(measurement)
    }

    /// Fails unless every node has one version per acknowledged write.
    pub(crate) async fn check_versions(&self) -> anyhow::Result<()> {
        let count = async |node: &Node| self.run_once_each(Operation::Count, node).await;
        self.versions.check(self.cluster.nodes(), count).await
    }

    /// Performs `operation` once on every secret.
    async fn run_once_each(&self, operation: Operation, node: &Node) -> anyhow::Result<()> {
        let (connections, workers) = self.workers(operation, FILL_CLIENTS, node).await?;
        load::run_once_each(workers, self.secrets).await?;
        close(&connections).await
    }

    async fn workers(
        &self,
        operation: Operation,
        clients: usize,
        node: &Node,
    ) -> anyhow::Result<(Vec<Client>, Vec<KvClient>)> {
        let mut connections = Vec::new();
        for _ in 0..clients.div_ceil(CLIENTS_PER_CONNECTION) {
            connections.push(connect(&node.api.with_token(&self.token)).await?);
        }
        let worker = |client: usize| {
            let client = connections[client % connections.len()].clone();
            let (value, versions) = (self.value.clone(), self.versions.clone());
            KvClient { client, operation, secrets: self.secrets, value, versions }
        };
        let workers = (0..clients).map(worker).collect();
        Ok((connections, workers))
    }
}

/// Closes the clients' sessions, because their number per token is limited.
async fn close(connections: &[Client]) -> anyhow::Result<()> {
    for connection in connections {
        connection.close().await?;
    }
    Ok(())
}

struct KvClient {
    client: Client,
    operation: Operation,
    secrets: usize,
    value: Value,
    versions: Arc<Versions>,
}

impl Worker for KvClient {
    async fn execute(&mut self, index: usize) -> anyhow::Result<()> {
        let kv = self.client.kv("secret");
        let path = format!("bench/{}", index % self.secrets);
        match self.operation {
            Operation::Put => {
                kv.put(&path, &self.value, None).await?;
                self.versions.record_write();
            }
            Operation::GetLeader | Operation::GetFollower | Operation::Count => {
                let secret = kv.get(&path, None).await?.context("a secret is missing")?;
                if self.operation == Operation::Count {
                    self.versions.record_found(secret.version);
                }
            }
        }
        Ok(())
    }
}

/// Several HTTP/2 connections are faster than one.
const CLIENTS_PER_CONNECTION: usize = 8;
