//! The cluster under load: `conclaved dev`, as a user starts it.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context;
use conclave_sdk::{Client, Config, NodeStatus};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::process::{Child, Command};

use crate::failover::Mortal;
use crate::http::{Door, Http};
use crate::metrics::Metrics;
use crate::procfs::Memory;
use crate::programs;
use crate::runtime::until;

#[derive(Deserialize)]
struct Ready {
    ca_file: PathBuf,
    root_token: String,
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    id: u64,
    pid: u32,
    api_addr: String,
    config: PathBuf,
}

/// Three nodes, and the files they leave.
pub(crate) struct Cluster {
    /// `conclaved`, or what stands for it.
    program: PathBuf,
    ready: Ready,
    supervisor: Child,
    /// Nodes that were killed and started again.
    restarted: Vec<Child>,
    directory: tempfile::TempDir,
}

/// How the nodes are run.
#[derive(clap::Args, Clone, Copy, Default)]
pub(crate) struct Tuning {
    /// Tune the nodes for throughput: `read_linger_ms = 1`, under `chrt --batch`.
    #[arg(long)]
    tuned: bool,
}

impl Cluster {
    /// Starts the `conclaved` that was built beside this program.
    pub(crate) async fn start(tuning: Tuning) -> anyhow::Result<Self> {
        if tuning.tuned {
            return Self::start_with(programs::conclaved()?, tuning, json!({})).await;
        }
        Self::start_program(programs::conclaved()?, &[]).await
    }

    /// The same with an audit log of each node in a file.
    pub(crate) async fn start_audited(tuning: Tuning) -> anyhow::Result<Self> {
        Self::start_audited_build(programs::conclaved()?, tuning).await
    }

    /// Starts another build of `conclaved`, with audit logs.
    pub(crate) async fn start_audited_build(
        program: PathBuf,
        tuning: Tuning,
    ) -> anyhow::Result<Self> {
        let audit = json!({"file": {"bench": {"options": {"file_path": "audit.log"}}}});
        Self::start_with(program, tuning, json!({"audit": audit})).await
    }

    /// Nodes that have an engine which lends. They unseal themselves after a restart.
    pub(crate) async fn start_lenders() -> anyhow::Result<Self> {
        Self::start_program(programs::lender()?, &UNSEALING).await
    }

    /// Nodes that unseal themselves after a restart.
    pub(crate) async fn start_unsealing() -> anyhow::Result<Self> {
        Self::start_program(programs::conclaved()?, &UNSEALING).await
    }

    async fn start_program(program: PathBuf, arguments: &[&str]) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let (ready, supervisor) =
            supervise(Command::new(&program), directory.path(), arguments).await?;
        Ok(Self { program, ready, supervisor, restarted: Vec::new(), directory })
    }

    /// Makes a cluster, and starts it again with these `sections` in each node's configuration.
    async fn start_with(
        program: PathBuf,
        tuning: Tuning,
        mut sections: Value,
    ) -> anyhow::Result<Self> {
        let first = Self::start_program(program, &[]).await?;
        end(first.supervisor).await?;
        let mut command = Command::new(&first.program);
        if tuning.tuned {
            sections["raft"] = json!({"read_linger_ms": 1});
            command = Command::new("chrt");
            command.args(["--batch", "0"]).arg(&first.program);
        }
        for node in &first.ready.nodes {
            let mut config: Map<_, _> = serde_json::from_slice(&std::fs::read(&node.config)?)?;
            config.extend(sections.as_object().cloned().into_iter().flatten());
            std::fs::write(&node.config, serde_json::to_vec_pretty(&config)?)?;
        }
        let (ready, supervisor) = supervise(command, first.directory.path(), &[]).await?;
        Ok(Self { ready, supervisor, ..first })
    }

    /// Requests over HTTP to one node, with the root token.
    pub(crate) fn http(&self, address: &str) -> anyhow::Result<Http> {
        Http::new(&self.ready.ca_file, address, &self.ready.root_token)
    }

    /// Vault's door of every node.
    pub(crate) async fn door(&self) -> anyhow::Result<Door> {
        let mut nodes: Vec<_> = self.ready.nodes.iter().collect();
        nodes.swap(0, self.leader().await?);
        let pids = nodes.iter().map(|node| node.pid).collect();
        let nodes = nodes.iter().map(|node| self.http(&node.api_addr)).collect::<Result<_, _>>()?;
        Ok(Door { nodes, pids })
    }

    /// The first node's configuration, in JSON.
    pub(crate) fn config_file(&self) -> &Path {
        &self.ready.nodes[0].config
    }

    /// Processes of the nodes.
    pub(crate) fn pids(&self) -> Vec<u32> {
        self.ready.nodes.iter().map(|node| node.pid).collect()
    }

    /// The CA of the nodes' listeners.
    pub(crate) fn ca_file(&self) -> &Path {
        &self.ready.ca_file
    }

    /// Where the nodes are asked.
    pub(crate) fn addresses(&self) -> Vec<&str> {
        self.ready.nodes.iter().map(|node| node.api_addr.as_str()).collect()
    }

    /// A client with the root token and one connection, to the node at `address`.
    pub(crate) async fn client(&self, address: &str) -> anyhow::Result<Client> {
        self.client_with(address, &self.ready.root_token).await
    }

    /// The same with another token.
    pub(crate) async fn client_with(&self, address: &str, token: &str) -> anyhow::Result<Client> {
        let mut config =
            Config::new([address]).with_ca_file(&self.ready.ca_file).with_token(token.to_owned());
        config.discover = false;
        config.connections_per_node = 1;
        Ok(Client::connect(config).await?)
    }

    /// The leader's address, or one of a follower.
    pub(crate) async fn address_of(&self, wants_leader: bool) -> anyhow::Result<String> {
        let any = self.client(&self.ready.nodes[0].api_addr).await?;
        let leader = any.operator().status(Some(&self.ready.nodes[0].api_addr)).await?.leader_id;
        let node = self.ready.nodes.iter().find(|node| (node.id == leader) == wants_leader);
        Ok(node.context("no such node")?.api_addr.clone())
    }

    /// Resident memory of the leader, in MiB.
    pub(crate) async fn leader_mib(&self) -> anyhow::Result<f64> {
        Ok(Memory::of(self.ready.nodes[self.leader().await?].pid)?.resident)
    }

    /// Mean times inside the leader, from its metrics.
    pub(crate) async fn write_parts(&self) -> anyhow::Result<String> {
        let leader = self.address_of(true).await?;
        let client = self.client(&leader).await?;
        let metrics = Metrics::of(&client).await?;
        let mean = |name: &str| {
            let value = |suffix: &str| metrics.sum(&format!("{name}_{suffix}")).unwrap_or(0.0);
            value("sum") / value("count").max(1.0) * 1e6
        };
        Ok(format!(
            "  fsync of the leader's log            {:>8.0} us\n  proposal: queue, fsync, quorum, apply {:>7.0} us",
            mean("conclave_log_fsync_seconds"),
            mean("conclave_raft_proposal_seconds"),
        ))
    }

    /// Ends the cluster.
    pub(crate) async fn stop(self) -> anyhow::Result<()> {
        for node in self.restarted {
            end(node).await?;
        }
        end(self.supervisor).await
    }
}

impl Mortal for Cluster {
    async fn leader(&self) -> anyhow::Result<usize> {
        let address = self.address_of(true).await?;
        let leader = self.ready.nodes.iter().position(|node| node.api_addr == address);
        leader.context("no such node")
    }

    async fn write(&self, place: usize) -> anyhow::Result<()> {
        self.http(&self.ready.nodes[place].api_addr)?.write().await
    }

    async fn kill(&mut self, place: usize) -> anyhow::Result<()> {
        signal(self.ready.nodes[place].pid, Signal::KILL)
    }

    async fn restart(&mut self, place: usize) -> anyhow::Result<()> {
        let node = &mut self.ready.nodes[place];
        let log = File::options().append(true).open(node.config.with_file_name("node.log"))?;
        let child = Command::new(&self.program)
            .args(["server", "--config"])
            .arg(&node.config)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()?;
        node.pid = child.id().context("the node exited at start-up")?;
        self.restarted.push(child);
        let address = node.api_addr.clone();
        let client = self.client(&address).await?;
        until(START_MAX, "a node restart", async || {
            let status = client.operator().status(Some(&address)).await;
            let caught_up = |status: NodeStatus| {
                let behind = status.committed_index.saturating_sub(status.applied_index);
                !status.sealed && status.leader_id != 0 && behind == 0
            };
            Ok(status.is_ok_and(caught_up))
        })
        .await
    }
}

/// Starts `conclaved dev` with its data in `directory`, or what is there already.
async fn supervise(
    mut conclaved: Command,
    directory: &Path,
    arguments: &[&str],
) -> anyhow::Result<(Ready, Child)> {
    let ready_file = directory.join("ready.json");
    match std::fs::remove_file(&ready_file) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    let mut supervisor = conclaved
        .args(["dev", "--nodes", "3", "--data-dir"])
        .arg(directory.join("cluster"))
        .arg("--ready-file")
        .arg(&ready_file)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    until(START_MAX, "cluster start-up", async || {
        let ended = supervisor.try_wait()?;
        anyhow::ensure!(ended.is_none(), "conclaved dev exited before its cluster was ready");
        Ok(ready_file.exists())
    })
    .await?;
    Ok((serde_json::from_slice(&std::fs::read(&ready_file)?)?, supervisor))
}

async fn end(mut process: Child) -> anyhow::Result<()> {
    if process.try_wait()?.is_none()
        && let Some(pid) = process.id()
    {
        signal(pid, Signal::TERM)?;
    }
    process.wait().await?;
    Ok(())
}

fn signal(pid: u32, signal: Signal) -> anyhow::Result<()> {
    let pid = Pid::from_raw(i32::try_from(pid)?).context("no process")?;
    Ok(kill_process(pid, signal)?)
}

/// Nodes that know the key.
const UNSEALING: [&str; 2] = ["--seal", "static"];
const START_MAX: Duration = Duration::from_secs(180);
