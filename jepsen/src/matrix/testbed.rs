//! A cell's cluster, with queries that tolerate unreachable nodes.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use conclave_sdk::NodeStatus;
use futures::future::join_all;
use serde_json::{Value, json};

use crate::cluster::{Cluster, is_leader};
use crate::http::NodeClient;
use crate::time;

pub(super) struct Testbed {
    pub(super) cluster: Cluster,
    pub(super) admin: conclave_sdk::Client,
    /// HTTP access to each node with the root token.
    pub(super) nodes: Vec<NodeClient>,
    /// With regions, not every member votes, and the last one has no entry in `nodes`.
    pub(super) has_regions: bool,
}

impl Testbed {
    /// From their next restart, the nodes take frequent snapshots, so that faults interrupt some.
    pub(super) async fn start(program: &Path, nodes: usize) -> anyhow::Result<Self> {
        let arguments = ["--nodes", &nodes.to_string(), "--seal", "static"];
        let cluster = Cluster::start_with(program, &arguments).await?;
        let patch = json!({"storage": {"raft": {"snapshot_entries": SNAPSHOT_ENTRIES}}});
        (0..nodes).try_for_each(|node| cluster.node(node).configure(&patch))?;
        Ok(Self {
            admin: cluster.client().await?,
            nodes: cluster.http_all()?,
            cluster,
            has_regions: false,
        })
    }

    /// The node that claims leadership in the highest term.
    pub(super) async fn leader(&self) -> Option<usize> {
        let statuses = self.statuses().await.into_iter().enumerate();
        let claims =
            statuses.filter_map(|(node, status)| Some((status.filter(is_leader)?.term, node)));
        claims.max().map(|(_, node)| node)
    }

    /// Waits until every node is an unsealed voter that knows a leader. Returns the leader.
    pub(super) async fn wait_healthy(&self) -> anyhow::Result<usize> {
        if self.has_regions {
            return self.wait_healthy_regions().await;
        }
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

    /// Waits until autopilot has nothing left to do. Returns the leader.
    async fn wait_healthy_regions(&self) -> anyhow::Result<usize> {
        let mut state = Value::Null;
        let healthy = poll(RECOVERY_MAX, "healthy regions", async || {
            state = self.autopilot_state(0).await?;
            let servers = state["servers"].as_object()?;
            let settled = servers.values().filter(|server| server["role"] != "learner").count();
            let leader = self.leader().await?;
            let is_healthy = state["healthy"] == true
                && state["switchover"].is_null()
                && settled == self.cluster.size()
                && state["servers"][node_name(leader)]["sealed"] == false;
            is_healthy.then_some(leader)
        });
        Box::pin(healthy).await.with_context(|| format!("autopilot's state is {state}"))
    }

    pub(super) async fn autopilot_state(&self, node: usize) -> Option<Value> {
        let response = self.nodes[node].get("sys/storage/raft/autopilot/state").await.ok()?;
        response.json().get("data").cloned()
    }

    pub(super) fn copy_logs(&self, directory: &Path) -> anyhow::Result<()> {
        for index in 0..self.cluster.size() {
            let node = self.cluster.node(index);
            std::fs::copy(node.log_file(), directory.join(&node.name).with_extension("log"))?;
        }
        Ok(())
    }

    /// Releases with feature level 0 do not report it.
    pub(super) async fn reports_feature_level(&self) -> anyhow::Result<bool> {
        let state = self.nodes[0].get("sys/storage/raft/autopilot/state").await?;
        Ok(state.json()["data"]["feature_level"].is_u64())
    }

    async fn statuses(&self) -> Vec<Option<NodeStatus>> {
        let status = async |node| {
            time::timeout(STATUS_MAX, "a status", self.cluster.status(&self.admin, node))
                .await
                .ok()?
        };
        join_all((0..self.cluster.size()).map(status)).await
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
        time::sleep(POLL).await;
    }
    anyhow::bail!("timed out after {limit:?} waiting for {what}")
}

/// Only detects a hang.
pub(super) const RECOVERY_MAX: Duration = Duration::from_secs(120);
const STATUS_MAX: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(200);
const SNAPSHOT_ENTRIES: u64 = 256;
