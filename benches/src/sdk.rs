//! Durable writes and linearizable reads through the client library, with a service token whose policy has 20
//! rules.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use conclave_sdk::Client;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::load::{self, FILLERS, Figures, Pace, Work};
use crate::token;
use crate::versions::Versions;

/// What the clients do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Durable writes of new versions, sent to the leader.
    Put,
    /// Linearizable reads from the leader.
    GetLeader,
    /// Linearizable reads from one follower.
    GetFollower,
    /// Reads that add up the versions.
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
        let leader = cluster.address_of(true).await?;
        let token = token::make(&cluster.http(&leader)?, "secret/data/bench/*").await?;
        let value = json!({"v": "x".repeat(value_bytes)});
        let bench = Self { cluster, token, secrets, value, versions: Arc::default() };
        bench.each(Operation::Put, &leader).await?;
        load::settle(&cluster.pids()).await?;
        Ok(bench)
    }

    /// Runs `clients` clients for `span`.
    pub(crate) async fn run(
        &self,
        operation: Operation,
        clients: usize,
        span: Duration,
    ) -> anyhow::Result<Figures> {
        let door = self.cluster.door().await?;
        let at = self.cluster.address_of(operation != Operation::GetFollower).await?;
        let (sdks, works) = self.works(operation, clients, &at).await?;
        let pids = self.cluster.pids();
        let figures = load::run(operation.name(), works, Pace::Closed, span, &pids).await?;
        close(&sdks).await?;
        door.check_leader().await?;
        Ok(figures)
    }

    /// An error unless every node has a version for every write that was acknowledged.
    pub(crate) async fn check_versions(&self) -> anyhow::Result<()> {
        let count = async |at: &&str| self.each(Operation::Count, at).await;
        self.versions.check(&self.cluster.addresses(), count).await
    }

    /// Does it once to every secret.
    async fn each(&self, operation: Operation, at: &str) -> anyhow::Result<()> {
        let (sdks, works) = self.works(operation, FILLERS, at).await?;
        load::each(works, self.secrets).await?;
        close(&sdks).await
    }

    async fn works(
        &self,
        operation: Operation,
        clients: usize,
        at: &str,
    ) -> anyhow::Result<(Vec<Client>, Vec<One>)> {
        let mut sdks = Vec::new();
        for _ in 0..clients.div_ceil(CLIENTS_PER_CONNECTION) {
            sdks.push(self.cluster.client_with(at, &self.token).await?);
        }
        let one = |client: usize| {
            let client = sdks[client % sdks.len()].clone();
            let (value, versions) = (self.value.clone(), self.versions.clone());
            One { client, operation, secrets: self.secrets, value, versions }
        };
        let works = (0..clients).map(one).collect();
        Ok((sdks, works))
    }
}

/// A token may have only so many sessions.
async fn close(sdks: &[Client]) -> anyhow::Result<()> {
    for sdk in sdks {
        sdk.close().await?;
    }
    Ok(())
}

struct One {
    client: Client,
    operation: Operation,
    secrets: usize,
    value: Value,
    versions: Arc<Versions>,
}

impl Work for One {
    async fn once(&mut self, turn: usize) -> anyhow::Result<()> {
        let kv = self.client.kv("secret");
        let path = format!("bench/{}", turn % self.secrets);
        match self.operation {
            Operation::Put => {
                kv.put(&path, &self.value, None).await?;
                self.versions.acknowledge();
            }
            Operation::GetLeader | Operation::GetFollower | Operation::Count => {
                let secret = kv.get(&path, None).await?.context("a secret is missing")?;
                if self.operation == Operation::Count {
                    self.versions.find(secret.version);
                }
            }
        }
        Ok(())
    }
}

/// Many connections beat one HTTP/2 connection.
const CLIENTS_PER_CONNECTION: usize = 8;
