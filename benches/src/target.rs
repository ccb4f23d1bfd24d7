//! The target of an HTTP load: a cluster of Conclave, OpenBao or Vault.

use conclave_testkit::{Api, Node};
use serde_json::Value;

use crate::http::HttpClient;

/// A client and the process ID of each node, with the leader first.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) nodes: Vec<HttpClient>,
    pub(crate) pids: Vec<u32>,
}

impl Target {
    pub(crate) fn new(nodes: &[Node], leader: usize) -> anyhow::Result<Self> {
        let mut nodes = Vec::from_iter(nodes);
        nodes.swap(0, leader);
        let pids = nodes.iter().map(|node| node.pid).collect();
        let clients = nodes.iter().map(|node| HttpClient::new(&node.api));
        Ok(Self { nodes: clients.collect::<Result<_, _>>()?, pids })
    }

    /// The leader's blocking client, for set-up.
    pub(crate) fn api(&self) -> &Api {
        &self.nodes[0].api
    }

    /// A copy with the current leader first. The clusters share a disk, so the load on one can cause
    /// an election in another.
    pub(crate) fn with_current_leader(&self) -> anyhow::Result<Self> {
        let mut target = self.clone();
        for _ in &self.nodes {
            if target.first_leads()? {
                return Ok(target);
            }
            target.nodes.rotate_left(1);
            target.pids.rotate_left(1);
        }
        anyhow::bail!("no leader")
    }

    /// Fails if the first node is no longer the leader, which invalidates a measurement.
    pub(crate) fn check_leader(&self) -> anyhow::Result<()> {
        anyhow::ensure!(self.first_leads()?, "the leader changed while it was measured");
        Ok(())
    }

    fn first_leads(&self) -> anyhow::Result<bool> {
        Ok(self.api().send("GET", "sys/health", &Value::Null)?.status == 200)
    }
}
