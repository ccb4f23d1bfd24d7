//! A development cluster: `conclaved dev` and its nodes.

mod shared;

use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;
use std::{fs, io};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::node::strings;
use crate::process::{self, CLOUD_METADATA};
use crate::{Api, Node, Postgres, Watchdog, built, free_ports, poll};

/// A running `conclaved dev`: initialized, unsealed, and with KV version 2 at `secret/`. Dropping it
/// stops every node, and fails the test as dropping a [`Node`] does.
pub struct Cluster {
    /// The nodes, with root clients. [`kill_leader`](Self::kill_leader) removes one.
    pub nodes: Vec<Node>,
    /// The CA of the listeners, unless they serve plain HTTP.
    pub ca_file: Option<PathBuf>,
    /// The content of `--ready-file`.
    pub ready: Value,
    /// The namespace of a [`shared`](Self::shared) cluster.
    namespace: Option<String>,
    /// A shared cluster has none, because it outlives the test.
    supervisor: Option<Child>,
    /// Watches the supervisor. Each node has its own.
    watchdog: Watchdog,
    directory: PathBuf,
    /// Whether dropping the cluster may kill the nodes, because nobody reads their data afterwards.
    is_disposable: bool,
    /// The last field, so that the nodes can still read their logs when they are dropped.
    temporary: Option<TempDir>,
}

impl Cluster {
    /// The root token, except after [`launch`](Self::launch).
    pub const TOKEN: &str = "test-root-token";

    /// HCL for election timeouts that a loaded machine does not reach. Several nodes get it unless
    /// their `config` sets these, or they come from [`launch`](Self::launch).
    pub const STABLE_LEADER: &str = "raft { heartbeat_ms = 250 \
        election_timeout_ms_min = 1500 election_timeout_ms_max = 2200 }\n";

    /// Starts 1, 3 or 5 nodes that serve plain HTTP, in a temporary directory.
    pub fn start(nodes: u8) -> Self {
        Self::start_program(&built("conclaved"), nodes)
    }

    /// Like [`start`](Self::start), with another build of `conclaved`.
    pub fn start_program(program: &Path, nodes: u8) -> Self {
        Self::start_temporary(Command::new(program), nodes, &["--plain-http"], "")
    }

    /// Starts nodes with extra `flags` for `conclaved dev`, and extra HCL `config` for each node.
    /// They use TLS unless a flag turns it off.
    pub fn start_with(nodes: u8, flags: &[&str], config: &str) -> Self {
        Self::start_in(&[], nodes, flags, config)
    }

    /// Like [`start_with`](Self::start_with), with extra environment variables.
    pub fn start_in(environment: &[(&str, &str)], nodes: u8, flags: &[&str], config: &str) -> Self {
        let mut command = Command::new(built("conclaved"));
        command.envs(environment.iter().copied());
        Self::start_temporary(command, nodes, flags, config)
    }

    fn start_temporary(command: Command, nodes: u8, flags: &[&str], config: &str) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let can_elect = nodes > 1 && !config.contains("election_timeout");
        let config = [if can_elect { Self::STABLE_LEADER } else { "" }, config].concat();
        let (nodes, file) = (nodes.to_string(), directory.path().join("extra.hcl"));
        let mut flags = [&["--nodes", &nodes, "--root-token", Self::TOKEN], flags].concat();
        if !config.is_empty() {
            fs::write(&file, config).expect("the configuration is written");
            flags.extend(["--config", file.to_str().expect("a UTF-8 path")]);
        }
        let cluster = Self::launch(command, &flags, directory.path());
        let mut cluster = cluster.unwrap_or_else(|error| panic!("{error}"));
        cluster.temporary = Some(directory);
        cluster.disposable()
    }

    /// Runs `COMMAND dev FLAGS` and waits until the cluster is ready. By default it has three nodes,
    /// TLS and a random root token.
    ///
    /// The caller owns `directory`, which receives `cluster/`, `ready.json` and `dev.log`. A second
    /// launch there restarts the same cluster. If `command` starts with a wrapper, set each node's
    /// [`program`](Node::program) before restarting it.
    ///
    /// # Errors
    /// With the log, if the cluster does not become ready.
    pub fn launch(mut command: Command, flags: &[&str], directory: &Path) -> io::Result<Self> {
        let (data, ready_file) = (directory.join("cluster"), directory.join("ready.json"));
        command.arg("dev").args(flags).arg("--data-dir").arg(&data);
        command.arg("--ready-file").arg(&ready_file);
        if !data.exists() {
            command.args(["--listen-base-port", &free_ports(PORTS_MAX)?.to_string()]);
        }
        let _ = fs::remove_file(&ready_file);
        let mut cluster = Self {
            nodes: Vec::new(),
            ca_file: None,
            ready: Value::Null,
            namespace: None,
            supervisor: Some(process::spawn(&mut command, &directory.join(LOG))?),
            watchdog: Watchdog::new("conclaved dev"),
            directory: directory.to_owned(),
            is_disposable: false,
            temporary: None,
        };
        let waited = poll("the cluster", START_MAX, || {
            (ready_file.exists() || !matches!(cluster.supervisor().try_wait(), Ok(None)))
                .then_some(())
        });
        let ready = waited.and_then(|()| fs::read(&ready_file)).map_err(|_| {
            io::Error::other(format!("the cluster did not start:\n{}", cluster.output()))
        })?;
        cluster.ready = serde_json::from_slice(&ready)?;
        cluster.ca_file = cluster.ready["ca_file"].as_str().map(PathBuf::from);
        cluster.nodes = parse_nodes(&cluster.ready, Path::new(command.get_program()))
            .ok_or_else(|| io::Error::other("the ready file is incomplete"))?;
        cluster.watchdog.watch(&directory.join(LOG), 0)?;
        cluster.nodes.iter().try_for_each(|node| node.watchdog().watch(&node.log_file(), 0))?;
        Ok(cluster)
    }

    /// Makes dropping a [launched](Self::launch) cluster kill its nodes, which saves the five seconds
    /// of a graceful shutdown. Call [`stop`](Self::stop) first if the test needs one.
    #[must_use]
    pub fn disposable(mut self) -> Self {
        self.is_disposable = true;
        self
    }

    /// The root token.
    pub fn root_token(&self) -> &str {
        self.ready["root_token"].as_str().unwrap_or_default()
    }

    /// The unseal or recovery shares, in hex.
    pub fn unseal_keys(&self) -> Vec<String> {
        strings(&self.ready["unseal_keys"])
    }

    /// A root client of the first node.
    pub fn api(&self) -> Api {
        self.nodes[0].api.clone()
    }

    /// Waits for a leader, and returns its index in [`nodes`](Self::nodes).
    #[track_caller]
    pub fn leader(&self) -> usize {
        Node::leader(&self.nodes)
    }

    /// A root client of a node that is not the leader.
    pub fn follower(&self) -> Api {
        self.nodes[(self.leader() + 1) % self.nodes.len()].api.clone()
    }

    /// Kills the leader, removes it from [`nodes`](Self::nodes) and waits for its successor.
    ///
    /// # Panics
    /// If there is no leader.
    pub fn kill_leader(&mut self) {
        assert!(self.supervisor.is_some(), "{SHARED}");
        self.nodes.remove(self.leader()).signal(Signal::KILL).expect("the leader is running");
        self.leader();
    }

    /// Stops all nodes with `SIGTERM`, and keeps their files.
    ///
    /// # Errors
    /// A process does not exit in time.
    pub fn stop(&mut self) -> io::Result<()> {
        self.prepare_for_exit();
        self.nodes.iter_mut().try_for_each(Node::stop_child)?;
        process::terminate(self.supervisor()).map(drop)
    }

    /// Checks now what dropping the cluster would check.
    ///
    /// # Errors
    /// With the unexpected panics and exits since the previous call.
    pub fn check(&mut self) -> io::Result<()> {
        self.record_exit();
        let checks = self.nodes.iter_mut().map(Node::check).chain([self.watchdog.check()]);
        let faults = Vec::from_iter(checks.filter_map(Result::err).map(|error| error.to_string()));
        if faults.is_empty() { Ok(()) } else { Err(io::Error::other(faults.join("\n"))) }
    }

    /// The cluster's directory, which tests may use for their own files.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// What `conclaved dev` itself has printed.
    pub fn output(&self) -> String {
        process::read_log(&self.directory.join(LOG), 0)
    }

    /// The [`output`](Self::output), followed by the complete log of each original node.
    pub fn log(&self) -> String {
        assert!(self.supervisor.is_some(), "{SHARED}");
        let nodes = parse_nodes(&self.ready, Path::new("")).unwrap_or_default();
        nodes.iter().fold(self.output(), |log, node| log + &node.log())
    }

    /// `conclave` with these arguments, set up as by [`command`](Self::command).
    pub fn cli(&self, arguments: &[&str]) -> Command {
        let mut command = self.command(built("conclave"));
        command.args(arguments);
        command
    }

    /// A program that runs in the cluster's directory, which is also its home. Its environment holds
    /// only the `VAULT_` variables for the first node, and a `PATH` that includes `conclave`.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let path = format!("{}:{}", built("").display(), std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new(program.as_ref());
        command.current_dir(self.directory()).env_clear().env(CLOUD_METADATA, "off");
        command.env("HOME", self.directory()).env("PATH", path);
        command.env("VAULT_ADDR", self.api().address).env("VAULT_TOKEN", self.root_token());
        command.envs(self.ca_file.iter().map(|file| ("VAULT_CACERT", file)));
        command.envs(self.namespace.iter().map(|name| ("VAULT_NAMESPACE", name)));
        command
    }

    /// Makes `database/creds/app` issue accounts with this TTL, through the connection `main`.
    pub fn mount_database(&self, postgres: &Postgres, ttl: &str) {
        let connection = json!({
            "plugin_name": "postgresql-database-plugin", "allowed_roles": "*",
            "connection_url": postgres.connection_url(),
            "username": Postgres::SUPERUSER, "password": Postgres::PASSWORD,
        });
        let role = json!({
            "db_name": "main", "default_ttl": ttl,
            "creation_statements": r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#,
        });
        self.api().post("sys/mounts/database", json!({"type": "database"}));
        self.api().post("database/config/main", connection);
        self.api().post("database/roles/app", role);
    }

    /// Reports the exits that have already happened to the watchdogs, and allows later ones.
    fn prepare_for_exit(&mut self) {
        self.nodes.iter_mut().for_each(Node::prepare_for_exit);
        self.record_exit();
        self.watchdog.expect_exit();
    }

    fn supervisor(&mut self) -> &mut Child {
        self.supervisor.as_mut().expect(SHARED)
    }

    fn record_exit(&mut self) {
        if let Some(Ok(Some(status))) = self.supervisor.as_mut().map(Child::try_wait) {
            self.watchdog.record_exit(status);
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.prepare_for_exit();
        let Some(supervisor) = &mut self.supervisor else { return };
        // Nodes that stop together wait five seconds for each other, to save data that nobody needs.
        if self.is_disposable && self.nodes.len() > 1 {
            let is_member = |node: &&Node| process::parent_of(node.pid) == Some(supervisor.id());
            self.nodes.iter().filter(is_member).for_each(|node| _ = node.signal(Signal::KILL));
        }
        // Before the nodes log their shutdown, which would push the cause out of view.
        if std::thread::panicking() {
            self.nodes.clear();
        }
        let _ = process::terminate(supervisor);
    }
}

fn parse_nodes(ready: &Value, program: &Path) -> Option<Vec<Node>> {
    let (token, ca_file) = (ready["root_token"].as_str()?, ready["ca_file"].as_str());
    let parse = |entry: &Value| {
        let directory = Path::new(entry["config"].as_str()?).parent()?;
        let name = directory.file_name()?.to_str()?;
        let api = Api::new(entry["api_addr"].as_str()?, token, ca_file.map(Path::new));
        let cluster_address = entry["cluster_addr"].as_str()?.to_owned();
        let mut node = Node::existing(program, directory, name, api, cluster_address);
        node.pid = entry["pid"].as_u64()?.try_into().ok().filter(|pid| *pid != 0)?;
        Some(node)
    };
    ready["nodes"].as_array()?.iter().map(parse).collect()
}

const SHARED: &str = "this test needs a cluster of its own";
const LOG: &str = "dev.log";
/// Two for each of five nodes.
const PORTS_MAX: u16 = 10;
const START_MAX: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ready_file_yields_nodes_with_root_clients() {
        let mut ready = json!({"ca_file": "/ca.pem", "root_token": "r", "nodes": [{
            "id": 1, "pid": 7, "api_addr": "https://127.0.0.1:1", "cluster_addr": "127.0.0.1:2",
            "config": "/cluster/node-1/config.json",
        }]});
        let node = parse_nodes(&ready, Path::new("conclaved")).unwrap().remove(0);
        assert_eq!((node.api.ca_file(), node.api.token()), (Some(Path::new("/ca.pem")), "r"));
        assert_eq!(
            (&*node.api.address, &*node.name, node.pid),
            ("https://127.0.0.1:1", "node-1", 7)
        );
        ready["nodes"][0]["pid"] = 0.into();
        assert!(parse_nodes(&ready, Path::new("conclaved")).is_none());
    }
}
