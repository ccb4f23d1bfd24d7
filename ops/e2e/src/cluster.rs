//! A development cluster for one test.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use conclave_testkit::wait_for;
use serde_json::Value;
use tempfile::TempDir;

use crate::{Api, built, signal};

/// A running `conclaved dev`, with KV version 2 at `secret/`. Dropping it stops every node.
pub struct Cluster {
    /// The nodes that the test has not killed.
    pub nodes: Vec<Node>,
    /// The CA of the listeners, unless they serve plain HTTP.
    pub ca_file: Option<PathBuf>,
    /// The content of `--ready-file`.
    pub ready: Value,
    process: Child,
    directory: TempDir,
}

/// One node of a [`Cluster`].
pub struct Node {
    /// A client with the root token.
    pub api: Api,
    /// The process ID.
    pub pid: u32,
}

impl Cluster {
    /// The root token.
    pub const TOKEN: &str = "test-root-token";

    /// Starts 1, 3 or 5 nodes that serve plain HTTP.
    pub fn start(nodes: u8) -> Self {
        Self::start_with(nodes, &["--plain-http"], "")
    }

    /// Starts nodes with extra `flags` for `conclaved dev`, and extra HCL `config` for each node.
    pub fn start_with(nodes: u8, flags: &[&str], config: &str) -> Self {
        Self::start_in(&[], nodes, flags, config)
    }

    /// Like [`start_with`](Self::start_with), with extra environment variables.
    ///
    /// # Panics
    /// If the cluster does not start.
    pub fn start_in(environment: &[(&str, &str)], nodes: u8, flags: &[&str], config: &str) -> Self {
        Self::launch(&built("conclaved"), environment, nodes, flags, config)
    }

    /// Like [`start`](Self::start), with another build of `conclaved`.
    pub fn start_program(program: &Path, nodes: u8) -> Self {
        Self::launch(program, &[], nodes, &["--plain-http"], "")
    }

    fn launch(
        program: &Path,
        environment: &[(&str, &str)],
        nodes: u8,
        flags: &[&str],
        config: &str,
    ) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = |name| directory.path().join(name);
        let mut dev = Command::new(program);
        dev.env("CONCLAVE_CLOUD_METADATA", "off").envs(environment.iter().copied());
        dev.args(["dev", "--nodes", &nodes.to_string(), "--root-token", Self::TOKEN]).args(flags);
        dev.arg("--data-dir").arg(file("cluster")).arg("--ready-file").arg(file("ready.json"));
        dev.arg("--log-file").arg(file(LOG));
        if !config.is_empty() {
            fs::write(file("extra.hcl"), config).expect("the configuration is written");
            dev.arg("--config").arg(file("extra.hcl"));
        }
        let log = File::options().create(true).append(true).open(file(LOG)).expect("a log file");
        let process = dev.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn();
        let process = process.expect("conclaved starts");
        let mut cluster =
            Self { nodes: Vec::new(), ca_file: None, ready: Value::Null, process, directory };
        cluster.wait_until_ready();
        cluster
    }

    /// A root client of the first live node.
    pub fn api(&self) -> Api {
        self.nodes[0].api.clone()
    }

    /// Waits for a leader, and returns its index in [`nodes`](Self::nodes).
    pub fn leader(&self) -> usize {
        let leads =
            |node: &Node| node.api.request("GET", "sys/leader", Value::Null).1["is_self"] == true;
        wait_for("a leader", || self.nodes.iter().position(leads))
    }

    /// A root client of a node that is not the leader.
    pub fn follower(&self) -> Api {
        self.nodes[(self.leader() + 1) % self.nodes.len()].api.clone()
    }

    /// Kills the leader and waits for its successor.
    pub fn kill_leader(&mut self) {
        signal(self.nodes.remove(self.leader()).pid, "KILL");
        self.leader();
    }

    /// A scratch directory that is deleted with the cluster.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// What the nodes have logged.
    pub fn log(&self) -> String {
        fs::read_to_string(self.directory().join(LOG)).unwrap_or_default()
    }

    /// `conclave` with these arguments, set up as by [`command`](Self::command).
    pub fn cli(&self, arguments: &[&str]) -> Command {
        let mut command = self.command(built("conclave"));
        command.args(arguments);
        command
    }

    /// A program that runs in the scratch directory, which is also its home. Its environment holds
    /// only the `VAULT_` variables for this cluster, and a `PATH` that includes `conclave`.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let programs = built("conclaved").with_file_name("");
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new(program.as_ref());
        command.current_dir(self.directory()).env_clear().env("CONCLAVE_CLOUD_METADATA", "off");
        command.env("HOME", self.directory()).env("PATH", path);
        command.env("VAULT_ADDR", self.api().address).env("VAULT_TOKEN", Self::TOKEN);
        command.envs(self.ca_file.iter().map(|file| ("VAULT_CACERT", file)));
        command
    }

    fn wait_until_ready(&mut self) {
        self.ready = wait_for("the cluster to start", || {
            assert!(matches!(self.process.try_wait(), Ok(None)), "conclaved dev exited");
            serde_json::from_slice(&fs::read(self.directory().join("ready.json")).ok()?).ok()
        });
        self.ca_file = self.ready["ca_file"].as_str().map(PathBuf::from);
        for node in self.ready["nodes"].as_array().expect("a list of nodes") {
            let address = node["api_addr"].as_str().expect("an address");
            let api = Api::new(address, Self::TOKEN, self.ca_file.as_deref());
            self.nodes.push(Node { api, pid: node["pid"].as_u64().expect("a PID") as u32 });
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            eprintln!("cluster log:\n{}", lines[lines.len().saturating_sub(25)..].join("\n"));
        }
        signal(self.process.id(), "TERM");
        let _ = self.process.wait();
    }
}

const LOG: &str = "cluster.log";
