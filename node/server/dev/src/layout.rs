//! Generates the directories, certificates and configuration files of a development cluster.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};

use anyhow::Context;
use conclave_ports::Ports;
use conclave_system::files::write_private;
use conclave_tls::{DevCa, make_dev_ca, sign_dev_server};
use serde_json::json;

use crate::cluster::DevOptions;

/// One node's addresses and files.
#[derive(Debug, Clone)]
#[doc(hidden)]
pub struct NodeLayout {
    pub name: String,
    pub api: SocketAddr,
    pub cluster: SocketAddr,
    pub data_dir: PathBuf,
    pub config: PathBuf,
    pub log: PathBuf,
    /// Whether its API listener has no TLS.
    pub plain: bool,
}

impl NodeLayout {
    #[doc(hidden)]
    pub fn api_addr(&self) -> String {
        let scheme = if self.plain { "http" } else { "https" };
        format!("{scheme}://{}", self.api)
    }
}

/// The seal type of a development cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum DevSeal {
    /// Unseal with a key share
    Shamir,
    /// Unseal automatically with a key file in the data directory
    Static,
}

impl DevSeal {
    /// The value of `--seal`.
    fn name(self) -> &'static str {
        match self {
            Self::Shamir => "shamir",
            Self::Static => "static",
        }
    }
}

/// The files of a whole cluster.
#[doc(hidden)]
pub struct Layout {
    pub base: PathBuf,
    /// The CA of the API listeners, if they use TLS.
    pub ca_file: Option<PathBuf>,
    pub nodes: Vec<NodeLayout>,
}

impl Layout {
    /// Creates the files of a new cluster, or reuses existing ones so that the nodes keep their
    /// addresses.
    pub fn prepare(options: &DevOptions, ports: &Ports) -> anyhow::Result<Self> {
        let DevOptions { nodes, base_port, seal, .. } = *options;
        let base = options.data_dir.canonicalize().context("the data directory")?;
        let ca_file = |nodes: &[NodeLayout]| {
            nodes.iter().any(|node| !node.plain).then(|| base.join("ca.pem"))
        };
        let existing = existing_nodes(&base)?;
        if !existing.is_empty() {
            anyhow::ensure!(
                existing.len() == usize::from(nodes),
                "{} contains a cluster of {} nodes; use --nodes {} or another --data-dir",
                base.display(),
                existing.len(),
                existing.len()
            );
            refuse_differences(&base, &existing[0], options)?;
            return Ok(Self { ca_file: ca_file(&existing), base, nodes: existing });
        }
        let nodes = lay_out_nodes(&base, nodes, base_port, options.listen_ip, options.plain_http)?;
        let ca_file = ca_file(&nodes);
        let ca = match &ca_file {
            Some(path) => {
                let ca = make_dev_ca()?;
                write_private(path, ca.certificate_pem.as_bytes())?;
                Some(ca)
            }
            None => None,
        };
        write_private(&base.join("join.secret"), hex::encode(ports.random::<32>()).as_bytes())?;
        if seal == Some(DevSeal::Static) {
            write_private(&base.join("seal.key"), hex::encode(ports.random::<32>()).as_bytes())?;
        }
        for node in &nodes {
            write_node(&base, node, &nodes, ca.as_ref(), options)?;
        }
        Ok(Self { base, ca_file, nodes })
    }
}

/// Rejects options that contradict how the existing cluster was created.
fn refuse_differences(base: &Path, first: &NodeLayout, options: &DevOptions) -> anyhow::Result<()> {
    let seal = if base.join("seal.key").exists() { DevSeal::Static } else { DevSeal::Shamir };
    if options.seal.is_some_and(|requested| requested != seal) {
        let name = seal.name();
        anyhow::bail!(
            "{} contains a cluster with the {name} seal; use --seal {name} or another --data-dir",
            base.display()
        );
    }
    if options.plain_http && !first.plain {
        anyhow::bail!(
            "{} contains a cluster with TLS; omit --plain-http or use another --data-dir",
            base.display()
        );
    }
    let port = first.api.port();
    if options.base_port.is_some_and(|requested| requested != port) {
        anyhow::bail!(
            "{} contains a cluster whose first port is {port}; omit --listen-base-port or use \
             another --data-dir",
            base.display()
        );
    }
    Ok(())
}

fn lay_out_nodes(
    base: &Path,
    nodes: u16,
    base_port: Option<u16>,
    ip: Option<IpAddr>,
    plain: bool,
) -> anyhow::Result<Vec<NodeLayout>> {
    let ports = match base_port {
        Some(first) => (0..2 * nodes)
            .map(|i| first.checked_add(i).context("--listen-base-port is too high"))
            .collect::<anyhow::Result<Vec<_>>>()?,
        None => free_ports(usize::from(2 * nodes))?,
    };
    Ok((0..usize::from(nodes))
        .map(|i| {
            let name = format!("node-{}", i + 1);
            let directory = base.join(&name);
            NodeLayout {
                api: reachable((ip.unwrap_or(Ipv4Addr::LOCALHOST.into()), ports[2 * i]).into()),
                cluster: (Ipv4Addr::LOCALHOST, ports[2 * i + 1]).into(),
                data_dir: directory.join("data"),
                config: directory.join("config.json"),
                log: directory.join("node.log"),
                plain,
                name,
            }
        })
        .collect())
}

/// Replaces a wildcard address with the loopback address.
fn reachable(mut address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(ip) if ip.is_unspecified() => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    address
}

/// Ports that were free a moment ago, all different.
fn free_ports(count: usize) -> anyhow::Result<Vec<u16>> {
    let listeners = (0..count)
        .map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
        .collect::<Result<Vec<_>, _>>()
        .context("no free port on loopback")?;
    listeners.iter().map(|l| Ok(l.local_addr()?.port())).collect()
}

fn write_node(
    base: &Path,
    node: &NodeLayout,
    all: &[NodeLayout],
    ca: Option<&DevCa>,
    options: &DevOptions,
) -> anyhow::Result<()> {
    let directory = base.join(&node.name);
    conclave_system::files::make_private_dir(&directory)?;
    let peers: Vec<_> = all
        .iter()
        .filter(|peer| peer.name != node.name)
        .map(|peer| {
            json!({"leader_api_addr": peer.api_addr(), "leader_cluster_addr": peer.cluster.to_string()})
        })
        .collect();
    let mut config = json!({
        "cluster_name": "dev",
        "ui": true,
        "api_addr": node.api_addr(),
        "cluster_addr": node.cluster.to_string(),
        "listener": {"tcp": {
            "address": SocketAddr::new(options.listen_ip.unwrap_or(node.api.ip()), node.api.port()),
            "cluster_address": node.cluster.to_string(),
        }},
        "storage": {"raft": {"path": "data", "node_id": node.name, "retry_join": peers}},
        "join_secret_file": "../join.secret",
        "peer_unseal": {"allow": true, "allow_join_secret_members": true},
    });
    match ca {
        Some(ca) => {
            let mut names = vec![node.api.ip().to_string(), "localhost".to_owned()];
            names.extend_from_slice(&options.tls_names);
            let made = sign_dev_server(ca, &names)?;
            // With the root in the chain, clients can obtain it by its fingerprint.
            let chain = made.certificate_pem + &ca.certificate_pem;
            write_private(&directory.join("api.crt"), chain.as_bytes())?;
            write_private(&directory.join("api.key"), made.key_pem.as_bytes())?;
            config["listener"]["tcp"]["tls_cert_file"] = json!("api.crt");
            config["listener"]["tcp"]["tls_key_file"] = json!("api.key");
        }
        None => config["listener"]["tcp"]["tls_disable"] = json!(true),
    }
    if options.seal == Some(DevSeal::Static) {
        config["seal"] = json!({"static": {"key_file": "../seal.key"}});
    }
    if options.server_flags.is_empty() {
        config["log_level"] = json!("info");
    }
    if options.relaxed {
        config["danger_development_mode"] = json!(true);
        config["unsafe_allow_api_audit_creation"] = json!(true);
        config["allow_audit_log_prefixing"] = json!(true);
    }
    if options.record_peer_frames {
        config["danger_record_peer_frames"] = json!("peer-frames.bin");
    }
    write_private(&node.config, serde_json::to_string_pretty(&config)?.as_bytes())
}

/// The nodes that an earlier start created in `base`, in order.
fn existing_nodes(base: &Path) -> anyhow::Result<Vec<NodeLayout>> {
    let mut nodes = Vec::new();
    loop {
        let name = format!("node-{}", nodes.len() + 1);
        let directory = base.join(&name);
        let config = directory.join("config.json");
        if !config.exists() {
            return Ok(nodes);
        }
        let parsed =
            conclave_config::NodeConfig::load(std::slice::from_ref(&config), &Default::default())?;
        let listener = &parsed.listeners[0];
        nodes.push(NodeLayout {
            api: reachable(listener.address.to_string().parse().context("listener address")?),
            cluster: parsed.cluster_address.to_string().parse().context("cluster address")?,
            plain: listener.plain,
            data_dir: directory.join("data"),
            config,
            log: directory.join("node.log"),
            name,
        });
    }
}
