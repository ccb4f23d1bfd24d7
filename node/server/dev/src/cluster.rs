//! Starts, initializes and stops a development cluster.

use std::ffi::OsString;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use conclave_proto::v1::operator_client::OperatorClient;
use conclave_proto::{ErrorCode, v1};
use conclave_system as system;
use tonic::transport::Channel;

use crate::child::NodeProcess;
use crate::client::{
    is_ready, mount_secret, operator_of, register_plugin, replace_root_token, status,
};
use crate::layout::{DevSeal, Layout};
use crate::phases::Phases;
use crate::report::{Ready, ReadyNode};

/// The options of `conclaved dev`.
#[derive(Default)]
pub struct DevOptions {
    /// The number of nodes.
    pub nodes: u16,
    /// The directory for the files of all nodes.
    pub data_dir: PathBuf,
    /// The first port to use; each node takes two consecutive ones. By default, free ports.
    pub base_port: Option<u16>,
    /// The seal type. By default, that of the existing cluster, or Shamir.
    pub seal: Option<DevSeal>,
    /// Whether the API listeners have no TLS.
    pub plain_http: bool,
    /// Whether the nodes record their peer traffic.
    pub record_peer_frames: bool,
    /// The root token of a new cluster. By default, a random one.
    pub root_token: Option<String>,
    /// Whether `secret/` in a new cluster is KV version 1.
    pub kv_v1: bool,
    /// Whether a new cluster has no `secret/`.
    pub no_kv: bool,
    /// The IP address of the API listeners; loopback by default.
    pub listen_ip: Option<IpAddr>,
    /// Additional names for the certificates.
    pub tls_names: Vec<String>,
    /// Whether a new cluster allows any audit device through the API and root tokens through a
    /// role, as test suites written for `vault server -dev` expect.
    pub relaxed: bool,
    /// Additional flags of `conclaved server` for every node.
    pub server_flags: Vec<OsString>,
}

/// A running cluster.
pub struct DevCluster {
    layout: Layout,
    processes: Vec<NodeProcess>,
    clients: Vec<OperatorClient<Channel>>,
    root_token: Option<String>,
    /// The KV version of `secret/`; `None` if it is not mounted.
    kv_version: Option<&'static str>,
}

impl DevCluster {
    /// Starts the processes.
    ///
    /// # Errors
    /// Files cannot be written or a process cannot be started.
    pub fn start(options: &DevOptions) -> anyhow::Result<Self> {
        conclave_system::files::make_private_dir(&options.data_dir)?;
        let layout = Layout::prepare(options, &system::ports())?;
        let processes = layout
            .nodes
            .iter()
            .map(|node| NodeProcess::start(node.clone(), &options.server_flags))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let clients = layout
            .nodes
            .iter()
            .map(|node| operator_of(&layout, node))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let kv_version = (!options.no_kv).then_some(if options.kv_v1 { "1" } else { "2" });
        Ok(Self { layout, processes, clients, root_token: options.root_token.clone(), kv_version })
    }

    /// Initializes a new cluster or unseals an existing one, and waits until every node serves.
    ///
    /// # Errors
    /// A node exited or did not start in time. The message names its log.
    pub async fn make_ready(&mut self, progress: &Phases) -> anyhow::Result<Ready> {
        progress.begin("starting the nodes");
        self.wait_until(|statuses| statuses.iter().all(Option::is_some)).await?;
        let saved = Ready::read(&self.saved_file())?;
        let is_new = saved.is_none();
        let (mut root_token, unseal_keys) = match saved {
            Some(ready) => {
                progress.begin("unsealing");
                self.unseal(&ready.unseal_keys).await?;
                (ready.root_token, ready.unseal_keys)
            }
            None => {
                progress.begin("initializing");
                let (root_token, unseal_keys) = self.initialize().await?;
                // Save the keys at once, because the cluster is unusable without them.
                let ready = self.describe(root_token.clone(), unseal_keys.clone()).await?;
                ready.write(&self.saved_file())?;
                // With `emulate_vault`, initialization leaves the node sealed.
                if status(&mut self.clients[0]).await.is_some_and(|status| status.sealed) {
                    submit_shares(&mut self.clients[0], &unseal_keys).await?;
                }
                (root_token, unseal_keys)
            }
        };
        progress.begin("waiting until every node has joined and is unsealed");
        let count = self.layout.nodes.len();
        self.wait_until(|statuses| {
            statuses.iter().flatten().filter(|s| serves(s, count)).count() == count
        })
        .await?;
        if is_new {
            let first = &self.layout.nodes[0];
            if let Some(version) = self.kv_version {
                mount_secret(&self.layout, first, &root_token, version).await?;
            }
            if let Some(chosen) = self.root_token.take() {
                replace_root_token(&self.layout, first, &root_token, &chosen).await?;
                root_token = chosen;
            }
        }
        self.wait_until_ready().await?;
        let ready = self.describe(root_token, unseal_keys).await?;
        ready.write(&self.saved_file())?;
        Ok(ready)
    }

    /// Registers each executable file. One that is not a plugin only causes a warning.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub async fn register_plugins(&self, directory: &Path, token: &str) -> anyhow::Result<()> {
        for entry in directory.read_dir().context("cannot read --plugin-dir")? {
            let file = entry?.path();
            if file.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
            {
                match register_plugin(&self.layout, token, &file).await {
                    Ok(()) => eprintln!("registered the plugin {}", file.display()),
                    Err(error) => eprintln!("warning: cannot register {}: {error}", file.display()),
                }
            }
        }
        Ok(())
    }

    /// The file that stores the keys, so that a later start in the same directory can unseal the
    /// nodes.
    fn saved_file(&self) -> PathBuf {
        self.layout.base.join("ready.json")
    }

    async fn initialize(&mut self) -> anyhow::Result<(String, Vec<String>)> {
        let request = v1::InitRequest { secret_shares: 1, secret_threshold: 1 };
        let response = self.clients[0].init(request).await.context("initializing node-1")?;
        let response = response.into_inner();
        Ok((response.root_token, response.keys.iter().map(hex::encode).collect()))
    }

    /// Unseals each member directly, because peer unseal skips one that an operator has sealed.
    async fn unseal(&mut self, keys: &[String]) -> anyhow::Result<()> {
        for (client, node) in self.clients.iter_mut().zip(&self.layout.nodes) {
            if status(client).await.is_some_and(|status| status.initialized && status.sealed) {
                let unsealed = submit_shares(client, keys).await;
                unsealed.with_context(|| format!("{} {STAYS_SEALED}", node.name))?;
            }
        }
        Ok(())
    }

    async fn describe(
        &mut self,
        root_token: String,
        unseal_keys: Vec<String>,
    ) -> anyhow::Result<Ready> {
        let mut nodes = Vec::new();
        let mut leader_id = 0;
        for (process, client) in self.processes.iter().zip(&mut self.clients) {
            let status = status(client).await.context("a node stopped responding")?;
            leader_id = leader_id.max(status.leader_id);
            nodes.push(ReadyNode {
                id: status.node_id,
                name: process.layout.name.clone(),
                pid: process.pid(),
                api_addr: process.layout.api_addr(),
                cluster_addr: process.layout.cluster.to_string(),
                data_dir: process.layout.data_dir.clone(),
                config: process.layout.config.clone(),
            });
        }
        Ok(Ready {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ca_file: self.layout.ca_file.clone(),
            root_token,
            unseal_keys,
            leader_id,
            nodes,
        })
    }

    /// Polls every node until the statuses satisfy `is_reached`.
    async fn wait_until(
        &mut self,
        is_reached: impl Fn(&[Option<v1::NodeStatusResponse>]) -> bool,
    ) -> anyhow::Result<()> {
        for _ in 0..START_POLLS_MAX {
            if let Some(ended) = self.newly_ended() {
                anyhow::bail!("{ended}");
            }
            let mut statuses = Vec::new();
            for client in &mut self.clients {
                statuses.push(status(client).await);
            }
            if is_reached(&statuses) {
                return Ok(());
            }
            conclave_ports::Clock::sleep(&system::SystemClock, START_POLL).await;
        }
        anyhow::bail!(
            "the cluster did not start in time; see the nodes' logs in {}",
            self.layout.base.display()
        )
    }

    /// Waits until every node has passed its health check.
    async fn wait_until_ready(&self) -> anyhow::Result<()> {
        let mut polls = 0..START_POLLS_MAX;
        for node in &self.layout.nodes {
            while !is_ready(&self.layout, node).await? {
                polls.next().with_context(|| format!("{} did not become ready", node.name))?;
                conclave_ports::Clock::sleep(&system::SystemClock, START_POLL).await;
            }
        }
        Ok(())
    }

    /// Describes a node that has exited since the last call, with its restart command and the end
    /// of its log.
    pub fn newly_ended(&mut self) -> Option<String> {
        self.processes.iter_mut().find_map(|process| {
            let ended = process.newly_ended()?;
            Some(format!(
                "{} exited ({}); its log is {}; restart it with: {}{}",
                process.layout.name,
                ended.status,
                process.layout.log.display(),
                process.restart_command(),
                ended.log_tail
            ))
        })
    }

    /// Prints what the nodes have logged since the last call.
    pub fn show_logs(&mut self) {
        self.processes.iter_mut().for_each(NodeProcess::show_log);
    }

    /// Stops all nodes concurrently.
    pub async fn stop(mut self) {
        let stops = self.processes.drain(..).map(NodeProcess::stop);
        futures::future::join_all(stops).await;
    }
}

async fn submit_shares(
    client: &mut OperatorClient<Channel>,
    keys: &[String],
) -> anyhow::Result<()> {
    for key in keys {
        let key = hex::decode(key).context("the saved unseal key")?;
        let request = v1::UnsealRequest { key: key.into(), ..Default::default() };
        if !submit_share(client, request).await?.sealed {
            return Ok(());
        }
    }
    // A cluster without shares unseals with its static key.
    anyhow::ensure!(keys.is_empty(), "more unseal keys are required");
    Ok(())
}

/// Submits a key share. Retries while the node is still rebuilding its state and cannot read its
/// seal configuration.
async fn submit_share(
    client: &mut OperatorClient<Channel>,
    share: v1::UnsealRequest,
) -> anyhow::Result<v1::NodeStatusResponse> {
    for _ in 0..START_POLLS_MAX {
        match client.unseal(share.clone()).await {
            Ok(status) => return Ok(status.into_inner()),
            Err(error) if ErrorCode::of(&error) == Some(ErrorCode::Unavailable) => {}
            Err(error) => anyhow::bail!("{}", error.message()),
        }
        conclave_ports::Clock::sleep(&system::SystemClock, START_POLL).await;
    }
    anyhow::bail!("the node did not catch up in time")
}

/// Whether the node is unsealed, knows a leader and lists all members.
fn serves(status: &v1::NodeStatusResponse, nodes: usize) -> bool {
    status.initialized
        && !status.sealed
        && status.leader_id != 0
        && status.member_api_addrs.len() == nodes
}

const STAYS_SEALED: &str =
    "is still sealed (after a rekey, put the new unseal keys in ready.json, in hex)";
const START_POLL: Duration = Duration::from_millis(50);
const START_POLLS_MAX: usize = 1_200;
