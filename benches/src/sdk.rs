//! Durable writes and linearizable reads through the client library, with the root token.

use std::time::Duration;

use conclave_sdk::Client;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::load::{self, FILLERS, Figures, Pace, Work};

/// What the clients do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Durable writes of new versions, sent to the leader.
    Put,
    /// Linearizable reads from the leader.
    GetLeader,
    /// Linearizable reads from one follower.
    GetFollower,
}

impl Operation {
    fn name(self) -> &'static str {
        match self {
            Self::Put => "durable put",
            Self::GetLeader => "linearizable get, leader",
            Self::GetFollower => "linearizable get, follower",
        }
    }
}

/// A cluster with secrets.
pub(crate) struct Bench<'a> {
    cluster: &'a Cluster,
    secrets: usize,
    value: Value,
}

impl<'a> Bench<'a> {
    /// Writes the secrets.
    pub(crate) async fn new(
        cluster: &'a Cluster,
        secrets: usize,
        value_bytes: usize,
    ) -> anyhow::Result<Self> {
        let bench = Self { cluster, secrets, value: json!({"v": "x".repeat(value_bytes)}) };
        let (sdks, works) = bench.works(Operation::Put, FILLERS).await?;
        load::each(works, secrets).await?;
        close(&sdks).await?;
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
        let (sdks, works) = self.works(operation, clients).await?;
        let pids = self.cluster.pids();
        let figures = load::run(operation.name(), works, Pace::Closed, span, &pids).await?;
        close(&sdks).await?;
        Ok(figures)
    }

    async fn works(
        &self,
        operation: Operation,
        clients: usize,
    ) -> anyhow::Result<(Vec<Client>, Vec<One>)> {
        let at = self.cluster.address_of(operation != Operation::GetFollower).await?;
        let mut sdks = Vec::new();
        for _ in 0..clients.div_ceil(CLIENTS_PER_CONNECTION) {
            sdks.push(self.cluster.client(&at, 1).await?);
        }
        let one = |client: usize| {
            let client = sdks[client % sdks.len()].clone();
            One { client, operation, secrets: self.secrets, value: self.value.clone() }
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
}

impl Work for One {
    async fn once(&mut self, turn: usize) -> anyhow::Result<()> {
        let kv = self.client.kv("secret");
        let path = format!("bench/{}", turn % self.secrets);
        match self.operation {
            Operation::Put => drop(kv.put(&path, &self.value, None).await?),
            Operation::GetLeader | Operation::GetFollower => drop(kv.get(&path, None).await?),
        }
        Ok(())
    }
}

/// Many connections beat one HTTP/2 connection.
const CLIENTS_PER_CONNECTION: usize = 8;
