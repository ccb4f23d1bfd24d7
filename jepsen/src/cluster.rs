//! A cluster under test: the test kit's processes, with asynchronous waits and SDK clients.
//!
//! Nodes are identified by their index, which never changes. The test kit's own waits block the
//! thread, which would stall the clients of a test, so the waits here poll instead.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_sdk::{Client, Config, NodeStatus};
use conclave_testkit::{Api, Links, Node, Signal, built, is_free};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::spawn_blocking;

use crate::failure_logs::FailureLogs;
use crate::http::NodeClient;
use crate::processes::Processes;
use crate::time;

/// A running `conclaved dev`. Dropping it ends its processes and deletes its files.
pub(crate) struct Cluster {
    /// The Raft ID of each node; 0 for an added node. A rejoin must update it.
    pub(crate) node_ids: Vec<u64>,
    /// The nodes that are children of this process instead of `conclaved dev`.
    restarted: BTreeSet<usize>,
    /// The wrapper of each node that is behind a proxy.
    wrappers: BTreeMap<usize, Vec<String>>,
    /// The nodes whose files the test has corrupted.
    corrupted: BTreeSet<usize>,
    // These three must be dropped in this order.
    logs: FailureLogs,
    processes: Processes,
    directory: TempDir,
}

impl Cluster {
    /// Starts `conclaved dev` with these flags, and waits until it is ready.
    pub(crate) async fn start(flags: &[&str]) -> anyhow::Result<Self> {
        Self::start_with(&conclaved(), flags).await
    }

    /// Like [`start`](Self::start), for a test whose subject is not elections. If thresholds are
    /// off, the Raft timeouts are so long that a busy machine causes no election.
    pub(crate) async fn start_stable(flags: &[&str]) -> anyhow::Result<Self> {
        Self::start_stable_with(&conclaved(), flags).await
    }

    /// Like [`start_stable`](Self::start_stable), with a server that has the engine
    /// [`LEASE_ENGINE`].
    pub(crate) async fn start_with_lease_engine(flags: &[&str]) -> anyhow::Result<Self> {
        Self::start_stable_with(&built(LEASE_SERVER), flags).await
    }

    async fn start_stable_with(program: &Path, flags: &[&str]) -> anyhow::Result<Self> {
        if time::has_thresholds() {
            return Self::start_with(program, flags).await;
        }
        let timeouts = json!({"raft": {
            "heartbeat_ms": 250, "election_timeout_ms_min": 2000, "election_timeout_ms_max": 3000,
        }});
        let directory = TempDir::with_prefix(DIRECTORY_PREFIX)?;
        let file = directory.path().join("timeouts.json").display().to_string();
        std::fs::write(&file, timeouts.to_string())?;
        let flags = [flags, &["--config", &file]].concat();
        let cluster = Self::start_in(directory, program, &flags).await?;
        // A restarted node reads only its own file.
        cluster.processes.nodes.iter().try_for_each(|node| node.configure(&timeouts))?;
        Ok(cluster)
    }

    /// Like [`start`](Self::start), with another server program.
    pub(crate) async fn start_with(program: &Path, flags: &[&str]) -> anyhow::Result<Self> {
        let directory = TempDir::with_prefix(DIRECTORY_PREFIX)?;
        Self::start_in(directory, program, flags).await
    }

    /// Starts a cluster in `directory`, or restarts the one that [`halt`](Self::halt) left there.
    pub(crate) async fn start_in(
        directory: TempDir,
        program: &Path,
        flags: &[&str],
    ) -> anyhow::Result<Self> {
        // `dev` prints the root token and the shares on standard output. They must stay out of
        // `dev.log`, which the security checks search for secrets.
        let mut command = Command::new("sh");
        command.args(["-c", r#"exec "$0" "$@" >/dev/null"#]).arg(program);
        let flags = Vec::from_iter(flags.iter().map(ToString::to_string));
        let path = directory.path().to_owned();
        let launch = spawn_blocking(move || {
            let flags = Vec::from_iter(flags.iter().map(String::as_str));
            conclave_testkit::Cluster::launch(command, &flags, &path)
        });
        let processes = Processes(time::timeout(START_MAX, "cluster start-up", launch).await???);
        let id = |node: usize| processes.ready["nodes"][node]["id"].as_u64().context("no node ID");
        let node_ids = (0..processes.nodes.len()).map(id).collect::<anyhow::Result<_>>()?;
        let logs = FailureLogs::new(directory.path());
        let (restarted, wrappers, corrupted) = Default::default();
        let mut cluster =
            Self { node_ids, restarted, wrappers, corrupted, logs, processes, directory };
        cluster.set_program(program);
        Ok(cluster)
    }

    /// Stops the cluster gracefully, and deletes its files. It fails if a node has logged a panic
    /// or exited unexpectedly, so every test must end with it.
    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        self.halt().await.map(drop)
    }

    /// Stops the cluster gracefully, and returns its directory.
    pub(crate) async fn halt(self) -> anyhow::Result<TempDir> {
        let Self { directory, mut processes, mut logs, restarted, .. } = self;
        for &node in &restarted {
            if !processes.nodes[node].has_exited() {
                processes.nodes[node].signal(Signal::TERM)?;
            }
        }
        for &node in &restarted {
            let exited = async || processes.nodes[node].has_exited();
            let waited = time::wait_until(STOP_MAX, "node exit", exited).await;
            waited.context("SIGTERM does not stop a restarted node")?;
        }
        let stop = spawn_blocking(move || processes.stop().and_then(|()| processes.check()));
        time::timeout(STOP_MAX, "the exit of conclaved dev", stop).await???;
        logs.discard();
        Ok(directory)
    }

    /// The number of nodes, whether they run or not.
    pub(crate) fn size(&self) -> usize {
        self.processes.nodes.len()
    }

    pub(crate) fn node(&self, node: usize) -> &Node {
        &self.processes.nodes[node]
    }

    pub(crate) fn root_token(&self) -> &str {
        self.processes.root_token()
    }

    /// The initial unseal or recovery shares, in hex.
    pub(crate) fn unseal_keys(&self) -> Vec<String> {
        self.processes.unseal_keys()
    }

    /// The cluster's directory, which tests may use for their own files.
    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn data_directory(&self, node: usize) -> PathBuf {
        self.node(node).directory().join("data")
    }

    /// A node's output since its latest start.
    pub(crate) fn log(&self, node: usize) -> String {
        self.node(node).log()
    }
}

/// Clients, and queries of the cluster's state.
impl Cluster {
    /// The SDK configuration for all nodes, with the root token.
    pub(crate) fn config(&self) -> Config {
        let addresses = self.processes.nodes.iter().map(|node| node.api.address.clone());
        let ca_file = self.processes.ca_file.as_ref().expect("the nodes use TLS");
        Config::new(addresses).with_ca_file(ca_file).with_token(self.root_token().to_owned())
    }

    /// An SDK client of all nodes.
    pub(crate) async fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::connect(self.config()).await?)
    }

    /// An SDK client that uses only one node.
    pub(crate) async fn client_of(&self, node: usize) -> anyhow::Result<Client> {
        let mut config = self.config();
        config.addresses = vec![self.node(node).api.address.clone()];
        config.discover = false;
        Ok(Client::connect(config).await?)
    }

    /// An HTTP client of one node, with the root token.
    pub(crate) fn http(&self, node: usize) -> anyhow::Result<NodeClient> {
        NodeClient::new(self.node(node), self.node_ids[node])
    }

    /// An [`http`](Self::http) client of each node.
    pub(crate) fn http_all(&self) -> anyhow::Result<Vec<NodeClient>> {
        (0..self.size()).map(|node| self.http(node)).collect()
    }

    /// Seals a node, and waits until it has closed its connections. That happens shortly afterwards,
    /// and could interrupt a later request.
    pub(crate) async fn seal(&self, client: &Client, node: usize) -> anyhow::Result<()> {
        let mut idle = self.http(node)?.session().await?;
        client.operator().seal(&self.node(node).api.address).await?;
        ensure!(idle.closes_within(STOP_MAX).await, "a sealed node keeps a connection open");
        Ok(())
    }

    /// A node's status; `None` if it is unreachable.
    pub(crate) async fn status(&self, client: &Client, node: usize) -> Option<NodeStatus> {
        client.operator().status(Some(&self.node(node).api.address)).await.ok()
    }

    /// The index and status of each reachable node.
    pub(crate) async fn statuses(&self, client: &Client) -> Vec<(usize, NodeStatus)> {
        let mut statuses = Vec::new();
        for node in 0..self.size() {
            statuses.extend(self.status(client, node).await.map(|status| (node, status)));
        }
        statuses
    }

    /// The highest commit index of any node.
    pub(crate) async fn committed(&self, client: &Client) -> u64 {
        let statuses = self.statuses(client).await;
        statuses.iter().map(|(_, status)| status.committed_index).max().unwrap_or(0)
    }

    /// Waits for a leader. A deposed one may still claim to lead, so the highest term counts.
    pub(crate) async fn leader(&self, client: &Client) -> anyhow::Result<usize> {
        let start = time::now();
        while start.elapsed() < time::threshold(ELECTION_MAX) {
            let statuses = self.statuses(client).await;
            let claims = statuses.iter().filter(|(_, status)| is_leader(status));
            if let Some((_, node)) = claims.map(|(node, status)| (status.term, *node)).max() {
                return Ok(node);
            }
            time::sleep(Duration::from_millis(50)).await;
        }
        anyhow::bail!("no leader was found")
    }

    /// Waits until a node is unsealed, knows a leader, and has applied the log up to `index`.
    pub(crate) async fn wait_applied(
        &self,
        client: &Client,
        node: usize,
        index: u64,
    ) -> anyhow::Result<()> {
        time::wait_until(CATCH_UP_MAX, "catching up", async || {
            self.status(client, node).await.is_some_and(|status| has_applied(&status, index))
        })
        .await
    }

    /// Waits until a node has applied everything that is committed now.
    pub(crate) async fn catch_up(&self, client: &Client, node: usize) -> anyhow::Result<()> {
        self.wait_applied(client, node, self.committed(client).await).await
    }

    /// Waits until every node has applied everything that is committed now.
    pub(crate) async fn catch_up_all(&self, client: &Client) -> anyhow::Result<()> {
        let index = self.committed(client).await;
        for node in 0..self.size() {
            self.wait_applied(client, node, index).await?;
        }
        Ok(())
    }
}

/// Control of the nodes' processes.
impl Cluster {
    pub(crate) fn signal(&self, node: usize, signal: Signal) -> anyhow::Result<()> {
        self.node(node).signal(signal).context("kill")
    }

    /// Sends `SIGKILL`, and waits until the node can be restarted. A restarted node may have
    /// exited already.
    pub(crate) async fn kill(&mut self, node: usize) -> anyhow::Result<()> {
        if self.exit_status(node).is_some() {
            return Ok(());
        }
        self.signal(node, Signal::KILL)?;
        self.wait_for_exit(node).await
    }

    /// Kills all nodes at once.
    pub(crate) async fn kill_all(&mut self) -> anyhow::Result<()> {
        (0..self.size()).try_for_each(|node| self.signal(node, Signal::KILL))?;
        for node in 0..self.size() {
            self.wait_for_exit(node).await?;
        }
        Ok(())
    }

    /// Waits until a node has exited and its ports are free for a restart.
    pub(crate) async fn wait_for_exit(&mut self, node: usize) -> anyhow::Result<()> {
        let node = &mut self.processes.nodes[node];
        time::wait_until(STOP_MAX, "node exit", async || node.has_exited()).await?;
        let addresses = [node.api.authority().parse()?, node.cluster_address.parse()?];
        let are_free = async || addresses.into_iter().all(is_free);
        time::wait_until(STOP_MAX, "the release of a stopped node's ports", are_free).await
    }

    /// The exit status of a restarted node; `None` while it runs.
    pub(crate) fn exit_status(&mut self, node: usize) -> Option<ExitStatus> {
        self.processes.nodes[node].exit_status()
    }

    /// Starts a node that is not running, without waiting for it.
    pub(crate) fn restart(&mut self, node: usize) -> anyhow::Result<()> {
        self.restart_under(node, &self.wrappers.get(&node).cloned().unwrap_or_default())
    }

    /// Like [`restart`](Self::restart), under a wrapper such as `["env", "NAME=VALUE"]`.
    pub(crate) fn restart_under<S: AsRef<OsStr>>(
        &mut self,
        node: usize,
        wrapper: &[S],
    ) -> anyhow::Result<()> {
        let mut command = self.node(node).command_under(wrapper);
        self.processes.nodes[node].spawn(&mut command)?;
        self.restarted.insert(node);
        if self.corrupted.contains(&node) {
            self.expect_exit(node);
        }
        Ok(())
    }

    /// Allows the node's current process to exit by itself.
    pub(crate) fn expect_exit(&self, node: usize) {
        self.node(node).watchdog().expect_exit();
    }

    /// Allows panics in the code of the node's storage engine, which corrupt files can cause.
    pub(crate) fn expect_engine_panics(&self, node: usize) {
        for source in STORAGE_ENGINES {
            self.node(node).watchdog().expect_panic(source);
        }
    }

    /// Allows a stopped node's later processes to exit, because any of them may detect corruption.
    /// A [`rejoin`](Self::rejoin) ends that.
    pub(crate) fn expect_corruption(&mut self, node: usize) {
        self.corrupted.insert(node);
        self.expect_engine_panics(node);
    }

    /// Acts as a service manager: restarts each restarted node that has exited with an error.
    pub(crate) fn restart_crashed(&mut self, except: Option<usize>) -> anyhow::Result<()> {
        for node in (0..self.size()).filter(|node| Some(*node) != except) {
            if self.exit_status(node).and_then(|exit| exit.code()).is_some_and(|code| code != 0) {
                self.restart(node)?;
            }
        }
        Ok(())
    }

    /// Sets the program for the next start of any node.
    pub(crate) fn set_program(&mut self, program: &Path) {
        self.processes.nodes.iter_mut().for_each(|node| program.clone_into(&mut node.program));
    }

    /// Moves a stopped node behind a proxy, for every later [`restart`](Self::restart).
    pub(crate) fn move_behind(&mut self, links: &mut Links, node: usize) -> anyhow::Result<()> {
        self.wrappers.insert(node, links.wrapper(node).into());
        links.interpose(node, &mut self.processes.nodes[node]).context("the advertised address")
    }

    /// Merges `patch` into each node's configuration, with a rolling restart.
    pub(crate) async fn reconfigure(
        &mut self,
        client: &Client,
        patch: &Value,
    ) -> anyhow::Result<()> {
        for node in 0..self.size() {
            self.node(node).configure(patch)?;
            self.kill(node).await?;
            self.restart(node)?;
            self.wait_applied(client, node, 1).await?;
        }
        Ok(())
    }

    /// Prepares a node outside the cluster. It has the first node's TLS certificate, but neither
    /// peers nor the join secret.
    pub(crate) fn prepare_outsider(&self, name: &str) -> anyhow::Result<Node> {
        let first = self.node(0);
        let mut node = Node::new(&first.program, &first.directory().with_file_name(name), name)?;
        let url = format!("https://{}", node.api.authority());
        node.configure(&json!({
            "api_addr": url,
            "cluster_addr": node.cluster_address,
            "listener": {"tcp": {
                "tls_disable": null,
                "tls_cert_file": first.directory().join("api.crt"),
                "tls_key_file": first.directory().join("api.key"),
            }},
        }))?;
        node.api = Api::new(&url, self.root_token(), first.api.ca_file());
        Ok(node)
    }

    /// Starts a new node with the first node's settings, and returns its index. It joins with the
    /// cluster's join secret.
    pub(crate) fn add(&mut self, name: &str) -> anyhow::Result<usize> {
        let index = self.prepare_member(name)?;
        self.restart(index).map(|()| index)
    }

    /// Like [`add`](Self::add), without starting the node.
    pub(crate) fn prepare_member(&mut self, name: &str) -> anyhow::Result<usize> {
        let node = self.prepare_outsider(name)?;
        let (own, mut shared) = (node.config()?, self.node(0).config()?);
        let first = json!({
            "leader_api_addr": shared["api_addr"], "leader_cluster_addr": shared["cluster_addr"],
        });
        let peers = shared["storage"]["raft"]["retry_join"].as_array_mut();
        peers.context("retry_join is not a list")?.push(first);
        node.configure(&shared)?;
        node.configure(&own)?;
        let index = self.size();
        self.processes.nodes.push(node);
        self.node_ids.push(0);
        Ok(index)
    }

    /// Runs `conclaved rejoin` for a quarantined node, deletes its old data, and restarts it.
    pub(crate) async fn rejoin(&mut self, node: usize) -> anyhow::Result<()> {
        self.kill(node).await?;
        self.run_offline(node, "rejoin", &["--yes"]).await?;
        self.corrupted.remove(&node);
        for entry in std::fs::read_dir(self.data_directory(node))? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with("set-aside") {
                std::fs::remove_dir_all(entry.path())?;
            }
        }
        self.restart(node)
    }

    /// Runs a `conclaved` subcommand on a stopped node's files. It must succeed. Returns its
    /// standard output and standard error.
    pub(crate) async fn run_offline(
        &self,
        node: usize,
        subcommand: &str,
        flags: &[&str],
    ) -> anyhow::Result<String> {
        let mut command = Command::new(&self.node(node).program);
        command.args([subcommand, "--config"]).arg(&self.node(node).config_file).args(flags);
        let Output { status, stdout, stderr } = output(command, STOP_MAX).await?;
        let printed = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
        ensure!(status.success(), "conclaved {subcommand} {flags:?}: {printed}");
        Ok(printed)
    }

    /// Runs a `conclave` command as root against one node, and returns its JSON output.
    pub(crate) async fn cli(&self, node: usize, arguments: &[&str]) -> anyhow::Result<Value> {
        let mut command = self.processes.cli(arguments);
        command.env("VAULT_ADDR", &self.node(node).api.address).env("CONCLAVE_FORMAT", "json");
        let Output { status, stdout, stderr } = output(command, STOP_MAX).await?;
        let stderr = String::from_utf8_lossy(&stderr);
        ensure!(status.success(), "conclave {}: {stderr}", arguments.join(" "));
        serde_json::from_slice(&stdout).context("the output of conclave")
    }
}

/// The server under test: `JEPSEN_CONCLAVED`, or else the `conclaved` beside this program.
pub(crate) fn conclaved() -> PathBuf {
    std::env::var_os("JEPSEN_CONCLAVED").map_or_else(|| built("conclaved"), PathBuf::from)
}

/// Runs a command to its end. After `limit`, it is killed.
pub(crate) async fn output(command: Command, limit: Duration) -> anyhow::Result<Output> {
    let what = format!("{} to exit", command.get_program().display());
    let run =
        tokio::process::Command::from(command).stdin(Stdio::null()).kill_on_drop(true).output();
    Ok(time::timeout(limit, &what, run).await??)
}

/// Whether a node claims to be the leader.
pub(crate) fn is_leader(status: &NodeStatus) -> bool {
    status.node_id != 0 && status.leader_id == status.node_id
}

/// Whether a node is unsealed, knows a leader, and has applied the log up to `index`.
pub(crate) fn has_applied(status: &NodeStatus, index: u64) -> bool {
    !status.sealed && status.leader_id != 0 && status.applied_index >= index
}

/// The type of a test engine. Reading its path `for/SECONDS` issues a lease with that TTL.
pub(crate) const LEASE_ENGINE: &str = "lender";
const LEASE_SERVER: &str = "examples/lender";
const DIRECTORY_PREFIX: &str = "conclave-jepsen-";
/// Parts of the source paths of the storage engines.
const STORAGE_ENGINES: [&str; 2] = ["/redb-", "/sled-"];
const START_MAX: Duration = Duration::from_secs(90);
const STOP_MAX: Duration = Duration::from_secs(30);
const CATCH_UP_MAX: Duration = Duration::from_secs(60);
const ELECTION_MAX: Duration = Duration::from_secs(30);
