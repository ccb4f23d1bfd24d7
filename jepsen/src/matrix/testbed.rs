//! A cell's cluster, with queries that tolerate unreachable nodes.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use conclave_sdk::NodeStatus;
use futures::future::join_all;
use serde_json::json;

use crate::cluster::Cluster;
use crate::security::{Caller, Door};
use crate::time;

pub(super) struct Testbed {
    pub(super) cluster: Cluster,
    pub(super) admin: conclave_sdk::Client,
    /// HTTP access to each node with the root token.
    pub(super) nodes: Vec<Caller>,
}

impl Testbed {
    /// From their next restart, the nodes take frequent snapshots, so that faults interrupt some.
    pub(super) async fn start(program: &Path, nodes: usize) -> anyhow::Result<Self> {
        let arguments = ["--nodes", &nodes.to_string(), "--seal", "static"];
        let cluster = Cluster::start_with(program, &arguments).await?;
        for node in 0..nodes {
            cluster.configure(node, |config| {
                config["storage"]["raft"]["snapshot_entries"] = json!(SNAPSHOT_ENTRIES);
            })?;
        }
        let root = &cluster.ready.root_token;
        let nodes = Door::all(&cluster)?.iter().map(|node| node.caller(root)).collect();
        Ok(Self { admin: cluster.client().await?, cluster, nodes })
    }

    /// The node that claims leadership in the highest term.
    pub(super) async fn leader(&self) -> Option<usize> {
        let claims = self.statuses().await.into_iter().enumerate().filter_map(|(node, status)| {
            status.filter(|s| s.node_id != 0 && s.leader_id == s.node_id).map(|s| (s.term, node))
        });
        claims.max().map(|(_, node)| node)
    }

    /// Waits until every node is an unsealed voter that knows a leader. Returns the leader.
    pub(super) async fn wait_healthy(&self) -> anyhow::Result<usize> {
        let mut members = Vec::new();
        let healthy = poll(RECOVERY_MAX, "a healthy cluster", async || {
            let serves = |status: &&NodeStatus| !status.sealed && status.leader_id != 0;
            let serving = self.statuses().await.iter().flatten().filter(serves).count();
            members = self.admin.operator().members().await.ok()?;
            let voters = members.iter().filter(|member| member.voter && member.reachable).count();
            self.leader().await.filter(|_| serving.min(voters) == self.nodes.len())
        });
        Box::pin(healthy).await.with_context(|| format!("the members are {members:?}"))
    }

    pub(super) fn copy_logs(&self, directory: &Path) -> anyhow::Result<()> {
        for (index, node) in self.cluster.ready.nodes.iter().enumerate() {
            std::fs::copy(node.log(), directory.join(node_name(index)).with_extension("log"))?;
        }
        Ok(())
    }

    /// A node that panics while it stops would otherwise go unnoticed.
    pub(super) fn check_for_panics(&self) -> anyhow::Result<()> {
        for (index, node) in self.cluster.ready.nodes.iter().enumerate() {
            let log = std::fs::read_to_string(node.log())?;
            anyhow::ensure!(!log.contains("panicked at"), "{} panicked", node_name(index));
        }
        Ok(())
    }

    async fn statuses(&self) -> Vec<Option<NodeStatus>> {
        let status = async |node| {
            time::within(STATUS_MAX, "a status", self.cluster.status(&self.admin, node))
                .await
                .ok()?
        };
        join_all(self.cluster.ready.nodes.iter().map(status)).await
    }
}

/// The name that `conclaved dev` gives to the node at an index.
pub(super) fn node_name(node: usize) -> String {
    format!("node-{}", node + 1)
}

/// Polls until `probe` returns a value. It never cancels a probe, which may be a recorded operation.
pub(super) async fn poll<T>(
    limit: Duration,
    what: &str,
    mut probe: impl AsyncFnMut() -> Option<T>,
) -> anyhow::Result<T> {
    let start = time::now();
    while start.elapsed() < limit {
        if let Some(value) = probe().await {
            return Ok(value);
        }
        time::pause(POLL).await;
    }
    anyhow::bail!("timed out after {limit:?} waiting for {what}")
}

/// Only detects a hang.
pub(super) const RECOVERY_MAX: Duration = Duration::from_secs(120);
const STATUS_MAX: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(200);
const SNAPSHOT_ENTRIES: u64 = 256;
