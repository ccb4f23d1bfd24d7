//! Three nodes, each under its own memory limit.
//!
//! `conclaved dev` only creates the cluster. This program then starts the nodes itself. They use the
//! static seal, so they unseal themselves at every start.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use conclave_sdk::{Client, NodeStatus, Timeouts};
use conclave_testkit::Node;
use serde_json::json;

use super::memory_limit::MemoryLimit;
use super::sampler::{NODES, Sampler};
use crate::cluster::{STATIC_SEAL, launch_dev, sdk_config};
use crate::{programs, runtime};

/// The nodes, running or stopped.
pub(crate) struct Cluster {
    /// Dropped before `limits`, because a control group cannot be removed while it has a process.
    pub(crate) nodes: Vec<Node>,
    is_started: [bool; NODES],
    limits: Vec<MemoryLimit>,
}

impl Cluster {
    /// Creates a cluster in `directory`, and leaves its nodes stopped.
    pub(crate) fn create(directory: &Path, limit_bytes: u64) -> anyhow::Result<Self> {
        std::fs::create_dir_all(directory)?;
        let mut dev = launch_dev(Command::new(programs::conclaved()?), &STATIC_SEAL, directory)?;
        dev.stop()?;
        let nodes = std::mem::take(&mut dev.nodes);
        let limits = nodes.iter().map(|node| MemoryLimit::new(&node.name, limit_bytes)).collect();
        Ok(Self { nodes, is_started: [false; NODES], limits })
    }

    /// Describes how the nodes' memory is limited.
    pub(crate) fn limit_kind(&self) -> &'static str {
        self.limits[0].kind()
    }

    /// How often each node reached its limit.
    pub(crate) fn limit_hits(&self) -> Vec<u64> {
        self.limits.iter().map(MemoryLimit::hits).collect()
    }

    /// Sets the number of log entries after which a node builds a snapshot, from its next start on.
    /// `None` restores the default settings.
    pub(crate) fn set_snapshot_entries(
        &self,
        node: usize,
        entries: Option<u64>,
    ) -> anyhow::Result<()> {
        let raft =
            json!({"snapshot_entries": entries, "trailing_logs": entries.and(Some(TRAILING_LOGS))});
        Ok(self.nodes[node].configure(&json!({"storage": {"raft": raft}}))?)
    }

    /// Starts all nodes, and waits until each is unsealed and knows a leader.
    pub(crate) async fn start_all(&mut self, sampler: &Sampler) -> anyhow::Result<()> {
        (0..NODES).try_for_each(|node| self.start(node, sampler))?;
        for node in 0..NODES {
            runtime::wait_until(START_MAX, "a serving node", async || {
                self.check_running()?;
                Ok(self.status(node).await.is_some_and(|s| !s.sealed && s.leader_id != 0))
            })
            .await?;
        }
        Ok(())
    }

    /// Starts one node. A shell joins the control group and then executes `conclaved`.
    pub(crate) fn start(&mut self, node: usize, sampler: &Sampler) -> anyhow::Result<()> {
        let procs_file = self.limits[node].procs_file().unwrap_or_else(|| "/dev/null".into());
        let [sh, flag, script] =
            ["/bin/sh", "-c", r#"echo $$ > "$0" && exec "$@""#].map(OsStr::new);
        let mut command = self.nodes[node].command_under(&[sh, flag, script, procs_file.as_ref()]);
        self.nodes[node].spawn(&mut command)?;
        self.is_started[node] = true;
        sampler.watch(node, self.nodes[node].pid);
        Ok(())
    }

    /// Shuts one node down gracefully.
    pub(crate) fn stop(&mut self, node: usize, sampler: &Sampler) -> anyhow::Result<()> {
        if std::mem::take(&mut self.is_started[node]) {
            self.nodes[node].stop()?;
            sampler.watch(node, 0);
        }
        Ok(())
    }

    pub(crate) fn stop_all(&mut self, sampler: &Sampler) -> anyhow::Result<()> {
        (0..NODES).try_for_each(|node| self.stop(node, sampler))
    }

    /// Fails if a node has logged a panic or exited unexpectedly.
    pub(crate) fn check_running(&mut self) -> anyhow::Result<()> {
        Ok(self.nodes.iter_mut().try_for_each(Node::check)?)
    }

    /// A node's status; `None` while it is unreachable.
    pub(crate) async fn status(&self, node: usize) -> Option<NodeStatus> {
        let client = self.node_client(node).await.ok()?;
        client.operator().status(Some(&self.nodes[node].api.address)).await.ok()
    }

    /// A client of one node, with short timeouts. It sends no request IDs, so a rejected write
    /// leaves no session state to replicate.
    pub(crate) async fn node_client(&self, node: usize) -> anyhow::Result<Client> {
        let mut config = sdk_config(&self.nodes[node].api);
        config.connections_per_node = 1;
        config.discover = false;
        config.request_ids = false;
        config.timeouts = SHORT_TIMEOUTS;
        Ok(Client::connect(config).await?)
    }

    /// A client of all nodes, with the default timeouts and retries.
    pub(crate) async fn cluster_client(&self) -> anyhow::Result<Client> {
        let mut config = sdk_config(&self.nodes[0].api);
        config.addresses = self.nodes.iter().map(|node| node.api.address.clone()).collect();
        config.connections_per_node = CONNECTIONS_PER_NODE;
        Ok(Client::connect(config).await?)
    }

    /// The leader's index; `None` during an election, or if a node before it is unreachable.
    pub(crate) async fn leader(&self) -> Option<usize> {
        for node in 0..NODES {
            let status = self.status(node).await?;
            if status.leader_id != 0 && status.leader_id == status.node_id {
                return Some(node);
            }
        }
        None
    }

    /// Makes each leader step down until `node` leads.
    pub(crate) async fn transfer_leadership(&self, node: usize) -> anyhow::Result<()> {
        runtime::wait_until(TRANSFER_MAX, "a leader change", async || {
            match self.leader().await {
                Some(leader) if leader == node => return Ok(true),
                Some(leader) => {
                    let _ = self.node_client(leader).await?.operator().step_down().await;
                }
                None => {}
            }
            runtime::sleep(Duration::from_secs(1)).await;
            Ok(false)
        })
        .await
    }

    pub(crate) fn name(&self, node: usize) -> &str {
        &self.nodes[node].name
    }

    pub(crate) fn data_dir(&self, node: usize) -> PathBuf {
        self.nodes[node].directory().join("data")
    }
}

/// The log entries that are kept behind a snapshot, as by default.
const TRAILING_LOGS: u64 = 10_000;
const CONNECTIONS_PER_NODE: usize = 4;
const START_MAX: Duration = Duration::from_secs(240);
const TRANSFER_MAX: Duration = Duration::from_secs(60);
const SHORT_TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_millis(500),
    attempt: Duration::from_secs(1),
    request: Duration::from_secs(1),
};
