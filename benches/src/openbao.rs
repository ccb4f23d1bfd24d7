//! OpenBao beside us in the same run: three nodes on integrated storage, TLS, an audit log of every node
//! in a file.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::failover::Mortal;
use crate::http::{Door, Http};
use crate::runtime::until;
use crate::tls_files::{TlsFiles, free_ports};

/// Three nodes and their files.
pub(crate) struct OpenBao {
    program: PathBuf,
    nodes: Vec<Node>,
    /// With the root token.
    clients: Vec<Http>,
    multiplier: u8,
    _directory: tempfile::TempDir,
}

struct Node {
    process: Child,
    place: PathBuf,
}

impl OpenBao {
    /// Starts the nodes if a program is given.
    pub(crate) async fn start_if(
        program: Option<&Path>,
        multiplier: u8,
    ) -> anyhow::Result<Option<Self>> {
        let Some(program) = program else { return Ok(None) };
        Self::start(program, multiplier).await.map(Some)
    }

    /// Starts three nodes of `program` on free ports.
    /// `multiplier` lengthens the time until somebody campaigns: 1 is the least, 5 the default.
    pub(crate) async fn start(program: &Path, multiplier: u8) -> anyhow::Result<Self> {
        Self::launch(program, multiplier, false).await
    }

    /// Starts Vault instead, if a program is given. It lacks the static seal and declared audit devices.
    pub(crate) async fn start_vault_if(program: Option<&Path>) -> anyhow::Result<Option<Self>> {
        let Some(program) = program else { return Ok(None) };
        let vault = Self::launch(program, 5, true).await?;
        let audit = json!({"type": "file", "options": {"file_path": "audit.log"}});
        let (status, body) = vault.clients[0].put("sys/audit/bench", &audit).await?;
        ensure!(status == 204, "Vault's audit device: {status} {body:?}");
        Ok(Some(vault))
    }

    async fn launch(program: &Path, multiplier: u8, is_vault: bool) -> anyhow::Result<Self> {
        // Each node runs in its own directory. A bare name is looked up in `PATH`.
        let program = program.canonicalize().unwrap_or_else(|_| program.to_owned());
        let directory = tempfile::tempdir()?;
        let files = TlsFiles::make(directory.path())?;
        // Nodes that know this key unseal themselves.
        std::fs::write(directory.path().join("seal.key"), "0123456789abcdef".repeat(4))?;
        let ports = free_ports(2 * NODES)?;
        let addresses: Vec<_> =
            ports[..NODES].iter().map(|port| format!("https://127.0.0.1:{port}")).collect();
        let mut nodes = Vec::new();
        for number in 0..NODES {
            let place = directory.path().join(format!("node-{number}"));
            std::fs::create_dir_all(place.join("data"))?;
            let ports = [ports[number], ports[NODES + number]];
            let mut config =
                config(&place, &files, ports, addresses.first().filter(|_| number > 0));
            config["storage"]["raft"]["performance_multiplier"] = multiplier.to_string().into();
            if is_vault && let Value::Object(config) = &mut config {
                config.retain(|key, _| key != "seal" && key != "audit");
                config.insert("disable_mlock".into(), true.into());
            }
            std::fs::write(place.join(CONFIG), config.to_string())?;
            nodes.push(Node { process: spawn(&program, &place)?, place });
        }
        let nobody = Http::new(&files.ca, &addresses[0], "")?;
        let keys = initialise(&nobody, if is_vault { "secret" } else { "recovery" }).await?;
        let root_token = keys["root_token"].as_str().context("no root token")?;
        let clients = addresses.iter().map(|address| Http::new(&files.ca, address, root_token));
        let clients = clients.collect::<anyhow::Result<Vec<_>>>()?;
        for client in clients.iter().filter(|_| is_vault) {
            until(START_MAX, "Vault to accept its key share", async || {
                let response = client.put("sys/unseal", &json!({"key": keys["keys"][0]})).await;
                Ok(response.is_ok_and(|(status, _)| status == 200))
            })
            .await?;
        }
        wait_for_all(&clients).await?;
        mount_kv(&clients[0]).await?;
        Ok(Self { program, nodes, clients, multiplier, _directory: directory })
    }

    /// Vault's door of every node. The first was initialised, and leads until it is killed.
    pub(crate) fn door(&self) -> Door {
        let pids = self.nodes.iter().filter_map(|node| node.process.id()).collect();
        Door { nodes: self.clients.clone(), pids }
    }

    /// Ends them.
    pub(crate) async fn stop(mut self) -> anyhow::Result<()> {
        for node in &mut self.nodes {
            node.process.kill().await?;
        }
        Ok(())
    }
}

impl Mortal for OpenBao {
    /// For so long after a start its Raft waits three times as long.
    fn settling(&self) -> Duration {
        Duration::from_secs(7) * u32::from(self.multiplier)
    }

    async fn leader(&self) -> anyhow::Result<usize> {
        let mut leader = 0;
        until(START_MAX, "an OpenBao leader", async || {
            for (place, client) in self.clients.iter().enumerate() {
                if client.get("sys/health").await.is_ok_and(|(status, _)| status == LEADS) {
                    leader = place;
                    return Ok(true);
                }
            }
            Ok(false)
        })
        .await?;
        Ok(leader)
    }

    async fn write(&self, place: usize) -> anyhow::Result<()> {
        self.clients[place].write().await
    }

    async fn kill(&mut self, place: usize) -> anyhow::Result<()> {
        Ok(self.nodes[place].process.kill().await?)
    }

    async fn restart(&mut self, place: usize) -> anyhow::Result<()> {
        self.nodes[place].process = spawn(&self.program, &self.nodes[place].place)?;
        until(START_MAX, "an OpenBao node's restart", async || {
            let health = self.clients[place].get("sys/health").await;
            Ok(health.is_ok_and(|(status, _)| status == STANDS_BY || status == LEADS))
        })
        .await
    }
}

/// Of a node that joins `first`, unless it is that.
fn config(place: &Path, files: &TlsFiles, ports: [u16; 2], first: Option<&String>) -> Value {
    let [api, cluster] = ports.map(|port| format!("127.0.0.1:{port}"));
    let mut raft = json!({"path": place.join("data"), "node_id": cluster});
    if let Some(first) = first {
        let join = json!({"leader_api_addr": first, "leader_ca_cert_file": files.ca});
        raft["retry_join"] = json!([join]);
    }
    json!({
        "api_addr": format!("https://{api}"),
        "cluster_addr": format!("https://{cluster}"),
        "listener": {"tcp": {
            "address": api,
            "cluster_address": cluster,
            "tls_cert_file": files.certificate,
            "tls_key_file": files.key,
            // The default refuses a transit batch of 1,000 items.
            "max_request_json_strings": 10_000,
        }},
        "storage": {"raft": raft},
        "seal": {"static": {
            "current_key_id": "bench",
            "current_key": format!("file://{}", place.with_file_name("seal.key").display()),
        }},
        // The same words for every node, each in its own directory. Without a second field HCL takes the
        // options for another label.
        "audit": {"file": {"bench": {
            "description": "what every request costs",
            "options": {"file_path": "audit.log"},
        }}},
    })
}

fn spawn(program: &Path, place: &Path) -> anyhow::Result<Child> {
    Command::new(program)
        .args(["server", "-config"])
        .arg(CONFIG)
        .env("AWS_EC2_METADATA_DISABLED", "true")
        .current_dir(place)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(std::fs::File::create(place.join("log"))?)
        .kill_on_drop(true)
        .spawn()
        .with_context(|| {
            format!("cannot start {}; pass OpenBao's path to --openbao", program.display())
        })
}

/// The root token, and one key share of this `kind`.
async fn initialise(node: &Http, kind: &str) -> anyhow::Result<Value> {
    let mut answer = None;
    until(START_MAX, "the initialisation of OpenBao", async || {
        let shares = json!({format!("{kind}_shares"): 1, format!("{kind}_threshold"): 1});
        answer = node.put("sys/init", &shares).await.ok().filter(|(status, _)| *status == 200);
        Ok(answer.is_some())
    })
    .await?;
    let (_, body) = answer.context("no response")?;
    Ok(serde_json::from_slice(&body)?)
}

/// Until the first leads, the others serve beside it, and all have a vote.
async fn wait_for_all(clients: &[Http]) -> anyhow::Result<()> {
    until(START_MAX, "OpenBao's start-up", async || {
        for (client, wanted) in clients.iter().zip([LEADS, STANDS_BY, STANDS_BY]) {
            let health = client.get("sys/health").await;
            if !health.is_ok_and(|(status, _)| status == wanted) {
                return Ok(false);
            }
        }
        let (_, body) = clients[0].get("sys/storage/raft/configuration").await?;
        let answer: Value = serde_json::from_slice(&body)?;
        let servers = answer["data"]["config"]["servers"].as_array().cloned().unwrap_or_default();
        Ok(servers.iter().filter(|server| server["voter"] == true).count() == clients.len())
    })
    .await
}

/// `secret/`, as `conclaved dev` has it.
async fn mount_kv(root: &Http) -> anyhow::Result<()> {
    let kv = json!({"type": "kv", "options": {"version": "2"}});
    let (status, body) = root.put("sys/mounts/secret", &kv).await?;
    ensure!(status == 204, "secret/: {status} {body:?}");
    until(START_MAX, "the mount of secret/", async || {
        let (status, _) = root.put("secret/data/first", &json!({"data": {"a": "b"}})).await?;
        Ok(status == 200)
    })
    .await
}

const NODES: usize = 3;
const CONFIG: &str = "config.json";
/// What `sys/health` answers with.
const LEADS: u16 = 200;
const STANDS_BY: u16 = 429;
const START_MAX: Duration = Duration::from_secs(90);
