//! A cluster that grows from one node to three, and that a later run can open again.
//!
//! `conclaved dev` only creates the first node. The others use its certificate and seal.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_testkit::{Api, Node, Signal, free_ports};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::big_state::snapshots::Snapshots;
use crate::cluster::{STATIC_SEAL, connect};
use crate::failover::Killable;
use crate::http::HttpClient;
use crate::runtime::{now, sleep, timeout, wait_until};
use crate::{load, programs};

pub(super) struct Cluster {
    nodes: Vec<Node>,
    /// The number of nodes that have joined.
    pub(super) members: usize,
}

#[derive(Clone, Copy)]
pub(super) enum Settings {
    Default,
    /// No snapshots, and a large cache.
    Fill,
}

/// The content of `nodes.json`.
#[derive(Serialize, Deserialize)]
struct Setup {
    root_token: String,
    /// The first node's configuration.
    config: Value,
    /// The API and peer address of each node.
    addresses: Vec<[String; 2]>,
}

impl Cluster {
    /// Creates the cluster unless `directory` has one, and starts its members.
    pub(super) async fn open(directory: &Path, settings: Settings) -> anyhow::Result<Self> {
        fs::create_dir_all(directory)?;
        let file = directory.join("nodes.json");
        if !file.exists() {
            fs::write(&file, serde_json::to_vec(&Setup::create(directory)?)?)?;
        }
        let setup: Setup = serde_json::from_slice(&fs::read(file)?)?;
        let nodes = (0..NODES).map(|node| setup.node(&directory.join("cluster"), node));
        let nodes = nodes.collect::<anyhow::Result<Vec<_>>>()?;
        if let Settings::Fill = settings {
            let raft = json!({"snapshot_entries": 100_000_000, "state_cache_mib": 256});
            nodes
                .iter()
                .try_for_each(|node| node.configure(&json!({"storage": {"raft": raft}})))?;
        }
        let members =
            nodes.iter().take_while(|node| node.directory().join("data").exists()).count();
        let mut cluster = Self { nodes, members };
        cluster.nodes[..members].iter_mut().try_for_each(Node::start)?;
        for node in 0..members {
            cluster.wait_until_serving(node).await?;
        }
        Ok(cluster)
    }

    /// Adds the remaining voters, and returns the time until each had served a read.
    pub(super) async fn join(&mut self) -> anyhow::Result<Duration> {
        let (first, started) = (std::mem::replace(&mut self.members, NODES), now());
        self.nodes[first..].iter_mut().try_for_each(Node::start)?;
        for node in first..NODES {
            self.wait_until_serving(node).await?;
        }
        let time = started.elapsed();
        Node::wait_for_voters(&Vec::from_iter(&self.nodes));
        Ok(time)
    }

    /// Waits for the snapshot that the first node builds when it starts after a fill, and returns
    /// the time that it took. `None` if there was none, or if it was too quick to be seen.
    pub(super) async fn wait_for_snapshot(&self) -> anyhow::Result<Option<Duration>> {
        let (data, started) = (self.nodes[0].directory().join("data"), now());
        let is_building = || Snapshots::of(&data).in_progress;
        if wait_until(SNAPSHOT_DELAY_MAX, "a snapshot", async || Ok(is_building())).await.is_err() {
            return Ok(None);
        }
        wait_until(STEP_MAX, "the end of a snapshot", async || Ok(!is_building())).await?;
        let time = started.elapsed();
        // The node now deletes most of its log.
        self.settle().await;
        Ok(Some(time))
    }

    /// Starts a node, after killing it if it runs. Returns the time until its first read.
    pub(super) async fn start(&mut self, node: usize) -> anyhow::Result<Duration> {
        self.nodes[node].start()?;
        let started = now();
        self.wait_until_serving(node).await?;
        Ok(started.elapsed())
    }

    /// Shuts a node down gracefully, and returns the time that it took.
    pub(super) fn stop(&mut self, node: usize) -> anyhow::Result<Duration> {
        let started = now();
        let status = self.nodes[node].stop()?;
        ensure!(status.is_some_and(|status| status.success()), "a node ended with {status:?}");
        Ok(started.elapsed())
    }

    pub(super) fn stop_all(&mut self) -> anyhow::Result<()> {
        (0..self.members).try_for_each(|node| self.stop(node).map(drop))
    }

    /// A read alone proves nothing, because a node that lags forwards it to the leader.
    async fn wait_until_serving(&mut self, node: usize) -> anyhow::Result<()> {
        let applied_index = async |api: &Api| {
            let operator = connect(api).await?.operator();
            anyhow::Ok(operator.status(Some(&api.address)).await?.applied_index)
        };
        let other = &self.nodes[usize::from(node == 0)].api;
        let index = if self.members > 1 { applied_index(other).await.unwrap_or(0) } else { 0 };
        let node = &mut self.nodes[node];
        let (client, started) = (HttpClient::new(&node.api)?, now());
        wait_until(STEP_MAX, "a serving node", async || {
            // Frequent TLS handshakes would slow a long start down.
            sleep(started.elapsed() / 100).await;
            ensure!(node.exit_status().is_none(), "{} exited:\n{}", node.name, node.log());
            Ok(client.get(PROBE).await.is_ok()
                && applied_index(&client.api).await.is_ok_and(|applied| applied >= index))
        })
        .await
    }

    /// A root client of the leader.
    pub(super) fn leader(&self) -> anyhow::Result<HttpClient> {
        HttpClient::new(&self.nodes[Node::leader(&self.nodes[..self.members])].api)
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.nodes[..self.members].iter().map(|node| node.pid).collect()
    }

    /// Gives snapshots and other background work some time to end.
    pub(super) async fn settle(&self) {
        if timeout(SETTLE_MAX, load::wait_until_idle(&self.pids())).await.is_err() {
            println!("  (the next figure includes background work)");
        }
    }

    /// The space that a node's state, snapshots and log take.
    pub(super) fn disk_bytes(&self, node: usize) -> [u64; 3] {
        ["data/state", "data/snapshots", "data/log"].map(|part| {
            let files = fs::read_dir(self.nodes[node].directory().join(part)).into_iter().flatten();
            files.filter_map(|file| Some(file.ok()?.metadata().ok()?.blocks() * 512)).sum()
        })
    }

    /// Whether the disk can take the members' next snapshots beside their logs, and afterwards a
    /// backup or the data of this many `nodes`.
    pub(super) fn has_room_for(&self, nodes: usize) -> anyhow::Result<bool> {
        let disk = rustix::fs::statvfs(self.nodes[0].directory())?;
        let free = (disk.f_bavail * disk.f_frsize).saturating_sub(SPARE_BYTES);
        let [state, _, log] = self.disk_bytes(0);
        // A snapshot and an imported state lack the unused third of the tree's pages.
        let tree = fs::metadata(self.nodes[0].directory().join("data/state/pairs.redb"))?;
        let copy = state.saturating_sub(tree.blocks() * 512 / 3);
        let snapshots = self.members as u64 * copy;
        let joins = nodes.saturating_sub(self.members) as u64 * 2 * copy;
        Ok(free > snapshots && free + log > snapshots + joins.max(state))
    }
}

impl Killable for Cluster {
    async fn find_leader(&self) -> anyhow::Result<usize> {
        Ok(Node::leader(&self.nodes))
    }

    async fn write(&self, node: usize) -> anyhow::Result<()> {
        HttpClient::new(&self.nodes[node].api)?.write().await
    }

    fn kill(&mut self, node: usize) -> anyhow::Result<()> {
        Ok(self.nodes[node].signal(Signal::KILL)?)
    }

    async fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        let seconds = self.start(node).await?.as_secs_f64();
        println!("  restart after a kill to first read: {seconds:.1} s");
        Ok(())
    }
}

impl Setup {
    fn create(directory: &Path) -> anyhow::Result<Self> {
        let (command, flags) =
            (Command::new(programs::conclaved()?), [["--nodes", "1"], STATIC_SEAL]);
        let mut dev = conclave_testkit::Cluster::launch(command, flags.as_flattened(), directory)?;
        dev.api().post(PROBE, json!({"data": {"a": "b"}}));
        dev.stop()?;
        let first = dev.nodes.first().context("the cluster has no node")?;
        let mut addresses = vec![[first.api.authority().to_owned(), first.cluster_address.clone()]];
        while addresses.len() < NODES {
            let port = free_ports(2)?;
            addresses.push([port, port + 1].map(|port| format!("127.0.0.1:{port}")));
        }
        Ok(Self { root_token: dev.root_token().to_owned(), config: first.config()?, addresses })
    }

    fn node(&self, base: &Path, number: usize) -> anyhow::Result<Node> {
        let (name, addresses) = (format!("node-{}", number + 1), &self.addresses[number]);
        let program = programs::conclaved()?;
        let mut node = Node::with_addresses(&program, &base.join(&name), &name, addresses.clone())?;
        let [api, peer] = addresses;
        node.api =
            Api::new(&format!("https://{api}"), &self.root_token, Some(&base.join("ca.pem")));
        let peers = self.addresses[..number].iter();
        let peers = Vec::from_iter(peers.map(|[_, peer]| json!({"leader_cluster_addr": peer})));
        fs::write(&node.config_file, self.config.to_string())?;
        node.configure(&json!({
            "api_addr": node.api.address,
            "cluster_addr": peer,
            "listener": {"tcp": {
                "address": api, "cluster_address": peer,
                "tls_cert_file": "../node-1/api.crt", "tls_key_file": "../node-1/api.key",
            }},
            "storage": {"raft": {"node_id": name, "retry_join": peers}},
        }))?;
        Ok(node)
    }
}

pub(super) const NODES: usize = 3;
const PROBE: &str = "secret/data/probe";
const SPARE_BYTES: u64 = 2 << 30;
const STEP_MAX: Duration = Duration::from_secs(1800);
const SETTLE_MAX: Duration = Duration::from_secs(90);
const SNAPSHOT_DELAY_MAX: Duration = Duration::from_secs(2);
