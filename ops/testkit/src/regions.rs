//! A cluster whose nodes are in several regions.
//!
//! Nodes are named `REGION-1`, `REGION-2` and so on. A *selector* is the name of a node, the name of
//! a region, or the empty string for all nodes.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{Api, Links, Node, built};

/// A running cluster with a static seal, a join secret and KV version 2 at `secret/`. Dropping it
/// kills every node, and fails the test as dropping a [`Node`] does.
pub struct Regions {
    /// The nodes in the order of their declaration, with root clients.
    pub nodes: Vec<Node>,
    /// The network between the nodes, which it identifies by their index in `nodes`.
    pub links: Links,
    /// Three recovery shares in hex, with a threshold of two.
    pub shares: Vec<String>,
    directory: TempDir,
}

/// Declares the nodes of [`Regions`]. The first one creates the cluster, and must be a voter.
#[derive(Default)]
#[must_use]
pub struct RegionsBuilder {
    nodes: Vec<(String, Role)>,
    patches: Vec<(String, Value)>,
    round_trip: Duration,
    program: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Voter,
    Replica,
    Tiebreaker,
}

impl RegionsBuilder {
    /// Adds nodes that join as voters.
    pub fn voters(self, region: &str, count: usize) -> Self {
        self.with_nodes(region, count, Role::Voter)
    }

    /// Adds read replicas.
    pub fn replicas(self, region: &str, count: usize) -> Self {
        self.with_nodes(region, count, Role::Replica)
    }

    /// Adds a tiebreaker.
    pub fn tiebreaker(self, region: &str) -> Self {
        self.with_nodes(region, 1, Role::Tiebreaker)
    }

    /// Puts nodes in a redundancy zone.
    pub fn zone(self, selector: &str, zone: &str) -> Self {
        self.configure(selector, json!({"storage": {"raft": {"zone": zone}}}))
    }

    /// Patches the configuration of nodes, as [`Node::configure`] does.
    pub fn configure(mut self, selector: &str, patch: Value) -> Self {
        self.patches.push((selector.to_owned(), patch));
        self
    }

    /// Sets the round-trip time between any two regions.
    pub fn round_trip(self, round_trip: Duration) -> Self {
        Self { round_trip, ..self }
    }

    /// Uses another build of `conclaved`.
    pub fn program(self, program: &Path) -> Self {
        Self { program: Some(program.to_owned()), ..self }
    }

    /// Starts the nodes, and waits until all are healthy members.
    ///
    /// # Panics
    /// If the cluster does not start.
    pub fn start(self) -> Regions {
        let mut cluster = self.prepare().expect("the nodes are configured");
        cluster.restart(&self.nodes[0].0);
        cluster.shares =
            cluster.nodes[0].init(json!({"recovery_shares": 3, "recovery_threshold": 2}));
        let root = cluster.api("");
        root.retrying(&[503]).post("sys/mounts/secret", json!({"type": "kv-v2"}));
        for (index, (name, _)) in self.nodes.iter().enumerate().skip(1) {
            cluster.nodes[index].api = cluster.nodes[index].api.with_token(root.token());
            cluster.restart(name);
        }
        cluster.wait_for_state("", |state| {
            let has_role = |(name, _): &(String, Role)| {
                state["servers"][name]["role"].as_str().is_some_and(|role| role != "learner")
            };
            state["healthy"] == true && self.nodes.iter().all(has_role)
        });
        cluster
    }

    fn with_nodes(mut self, region: &str, count: usize, role: Role) -> Self {
        let earlier = self.nodes.iter().filter(|(name, _)| region_of(name) == region).count();
        self.nodes
            .extend((1..=count).map(|number| (format!("{region}-{}", earlier + number), role)));
        self
    }

    fn prepare(&self) -> io::Result<Regions> {
        let directory = tempfile::tempdir()?;
        let program = self.program.clone().unwrap_or_else(|| built("conclaved"));
        let (mut links, secret) = (Links::new(directory.path())?, directory.path().join("secret"));
        fs::write(&secret, JOIN_SECRET)?;
        let new =
            |(name, _): &(String, Role)| Node::new(&program, &directory.path().join(name), name);
        let mut nodes = self.nodes.iter().map(new).collect::<io::Result<Vec<_>>>()?;
        for node in &nodes {
            node.join(&Vec::from_iter(nodes.iter().filter(|peer| peer.name != node.name)))?;
        }
        for (index, (node, (name, role))) in nodes.iter_mut().zip(&self.nodes).enumerate() {
            let seal = json!({"static": {"current_key": "5a".repeat(32)}});
            node.configure(&json!({
                "join_secret_file": secret,
                "seal": (*role != Role::Tiebreaker).then_some(seal),
                "storage": {"raft": {
                    "region": region_of(name),
                    "retry_join_as_non_voter": *role == Role::Replica,
                    "tiebreaker": *role == Role::Tiebreaker,
                }},
            }))?;
            for (_, patch) in self.patches.iter().filter(|(selector, _)| selects(selector, name)) {
                node.configure(patch)?;
            }
            links.interpose(index, node)?;
            for (peer, (peer_name, _)) in self.nodes.iter().enumerate() {
                if region_of(peer_name) != region_of(name) {
                    links.delay(index, peer, self.round_trip / 2);
                }
            }
        }
        Ok(Regions { nodes, links, shares: Vec::new(), directory })
    }
}

impl Regions {
    /// A builder without nodes.
    pub fn builder() -> RegionsBuilder {
        RegionsBuilder::default()
    }

    /// The indexes of the selected nodes.
    ///
    /// # Panics
    /// If there are none.
    #[track_caller]
    pub fn indexes(&self, selector: &str) -> Vec<usize> {
        let is_selected = |index: &usize| selects(selector, &self.nodes[*index].name);
        let indexes = Vec::from_iter((0..self.nodes.len()).filter(is_selected));
        assert!(!indexes.is_empty(), "no node or region is named {selector}");
        indexes
    }

    /// A root client of the first selected node.
    pub fn api(&self, selector: &str) -> Api {
        self.nodes[self.indexes(selector)[0]].api.clone()
    }

    /// `conclave` with these arguments, as a root client of the first selected node.
    pub fn cli(&self, selector: &str, arguments: &[&str]) -> Command {
        let (mut command, api) = (Command::new(built("conclave")), self.api(selector));
        command.args(arguments).env_clear().env("HOME", self.directory());
        command.env("VAULT_ADDR", &api.address).env("VAULT_TOKEN", api.token());
        command
    }

    /// Waits until the first selected node's autopilot state meets the condition, and returns it.
    #[track_caller]
    pub fn wait_for_state(&self, selector: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let holds = |response: &Value| response["data"].is_object() && condition(&response["data"]);
        self.api(selector).retrying(&[501, 503]).wait_for("sys/storage/raft/autopilot/state", holds)
            ["data"]
            .take()
    }

    /// Cuts the selected nodes off from all others, until [`Links::heal`].
    pub fn isolate(&self, selector: &str) {
        self.links.isolate(&self.indexes(selector));
    }

    /// Kills the selected nodes.
    ///
    /// # Panics
    /// If one does not exit.
    pub fn kill(&mut self, selector: &str) {
        for index in self.indexes(selector) {
            self.nodes[index].kill().expect("the node exits");
        }
    }

    /// Starts the selected nodes without waiting for them. Those that run are killed first.
    ///
    /// # Panics
    /// If one cannot be started.
    pub fn restart(&mut self, selector: &str) {
        for index in self.indexes(selector) {
            let mut command = self.nodes[index].command_under(&self.links.wrapper(index));
            self.nodes[index].spawn(&mut command).expect("the node starts");
        }
    }

    /// The cluster's directory, which tests may use for their own files.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }
}

fn selects(selector: &str, name: &str) -> bool {
    ["", name, region_of(name)].contains(&selector)
}

fn region_of(name: &str) -> &str {
    name.rsplit_once('-').map_or(name, |(region, _)| region)
}

const JOIN_SECRET: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";
