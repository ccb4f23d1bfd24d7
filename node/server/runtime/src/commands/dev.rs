//! `conclaved dev`: runs a local development cluster until it is interrupted.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use tokio::signal::unix::{SignalKind, signal};

use super::startup_lines;
use crate::dev::{DevCluster, DevOptions, DevSeal, Phases};
use crate::system;

/// `conclaved dev`
#[derive(clap::Args)]
pub struct Arguments {
    /// Number of nodes: 1, 3 or 5
    #[arg(long, default_value_t = 3, value_parser = parse_nodes)]
    nodes: u16,
    /// Keep the cluster's data in this directory [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// First port to listen on; each node uses two [default: free ports]
    #[arg(long, value_name = "PORT")]
    listen_base_port: Option<u16>,
    /// IP address of the API listeners of a new cluster [default: 127.0.0.1]
    #[arg(long, value_name = "IP")]
    listen_ip: Option<IpAddr>,
    /// Write the addresses, root token and unseal key to this JSON file once the cluster is ready
    #[arg(long, value_name = "FILE")]
    ready_file: Option<PathBuf>,
    /// Seal type of a new cluster [default: shamir]
    #[arg(long, value_enum)]
    seal: Option<DevSeal>,
    /// Serve the API without TLS
    #[arg(long)]
    plain_http: bool,
    /// Copy the CA certificate to this file
    #[arg(long, value_name = "FILE", conflicts_with = "plain_http")]
    ca_copy: Option<PathBuf>,
    /// Additional host name or IP address for the certificates of a new cluster; can be repeated
    #[arg(long, value_name = "NAME", conflicts_with = "plain_http")]
    tls_san: Vec<String>,
    /// Mount KV version 1 at secret/ in a new cluster
    #[arg(long)]
    kv_v1: bool,
    /// Do not mount secret/ in a new cluster
    #[arg(long)]
    no_kv: bool,
    /// Root token of a new cluster [default: random]
    #[arg(long, value_name = "TOKEN")]
    root_token: Option<String>,
    /// Allow what test suites for Vault expect of a new cluster: any audit device through the API,
    /// and root tokens through a role
    #[arg(long)]
    relaxed: bool,
    /// Make `emulate_vault` default to true, as the name `vault` does
    #[arg(long)]
    emulate_vault: bool,
    /// Use this plugin directory, and register its programs under their file names
    #[arg(long, value_name = "DIR")]
    plugin_dir: Option<PathBuf>,
    /// Additional configuration file or directory for every node; can be repeated
    #[arg(long, value_name = "PATH")]
    config: Vec<PathBuf>,
    /// Log level of the nodes: trace, debug, info, warn or error
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Log format of the nodes: standard or json
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// Also append the nodes' logs to this file
    #[arg(long, value_name = "FILE")]
    log_file: Option<String>,
    /// For tests: each node of a new cluster records its decrypted peer traffic in peer-frames.bin
    #[arg(long, hide = true)]
    record_peer_frames: bool,
}

impl Arguments {
    fn server_flags(&self) -> Vec<OsString> {
        let configs = self.config.iter().flat_map(|path| ["--config".into(), path.into()]);
        let log =
            [("level", &self.log_level), ("format", &self.log_format), ("file", &self.log_file)];
        let log = log.into_iter().filter_map(|(flag, value)| {
            value.as_ref().map(|value| format!("--log-{flag}={value}").into())
        });
        let plugins =
            self.plugin_dir.iter().flat_map(|path| ["--plugin-directory".into(), path.into()]);
        let emulate = self.emulate_vault.then(|| "--emulate-vault".into());
        configs.chain(log).chain(plugins).chain(emulate).collect()
    }
}

fn parse_nodes(text: &str) -> Result<u16, String> {
    match text {
        "1" | "3" | "5" => text.parse().map_err(|_| String::new()),
        _ => Err("a cluster has 1, 3 or 5 nodes".into()),
    }
}

/// Runs the cluster until Ctrl-C.
///
/// # Errors
/// The cluster did not start.
pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(supervise(arguments))
}

async fn supervise(arguments: Arguments) -> anyhow::Result<()> {
    let temporary = match arguments.data_dir {
        Some(_) => None,
        None => Some(
            tempfile::Builder::new()
                .prefix("conclave-dev-")
                .tempdir()
                .context("cannot create a temporary directory")?,
        ),
    };
    let data_dir = match (&arguments.data_dir, &temporary) {
        (Some(kept), _) => kept.clone(),
        (None, Some(temporary)) => temporary.path().to_path_buf(),
        (None, None) => unreachable!("one of the two was made above"),
    };
    let options = DevOptions {
        server_flags: arguments.server_flags(),
        nodes: arguments.nodes,
        listen_ip: arguments.listen_ip,
        tls_names: arguments.tls_san.clone(),
        no_kv: arguments.no_kv,
        relaxed: arguments.relaxed,
        data_dir,
        base_port: arguments.listen_base_port,
        seal: arguments.seal,
        plain_http: arguments.plain_http,
        record_peer_frames: arguments.record_peer_frames,
        root_token: arguments.root_token.clone(),
        kv_v1: arguments.kv_v1,
    };
    if options.listen_ip.is_some_and(|ip| !ip.is_loopback()) && options.plain_http {
        eprintln!("warning: TLS is disabled, and other machines can reach this cluster");
    }
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    // The temporary directory must also be deleted when the terminal is closed.
    let mut hangup = signal(SignalKind::hangup())?;
    let mut cluster = DevCluster::start(&options)?;
    let outcome = tokio::select! {
        biased;
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
        _ = hangup.recv() => Ok(()),
        ended = serve(&mut cluster, arguments) => ended,
    };
    cluster.stop().await;
    if outcome.is_err()
        && let Some(temporary) = temporary
    {
        // Keep the temporary directory, because the error message refers to the logs in it.
        let _kept = temporary.keep();
    }
    outcome
}

async fn serve(cluster: &mut DevCluster, arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { ready_file, ca_copy, plugin_dir, emulate_vault, .. } = arguments;
    let progress = Phases::new();
    let ready = cluster.make_ready(&progress).await;
    progress.finish();
    let ready = ready?;
    if let Some(directory) = plugin_dir {
        cluster.register_plugins(&directory, &ready.root_token).await?;
    }
    if let (Some(copy), Some(authority)) = (ca_copy, &ready.ca_file) {
        // Copy only the contents: the original is private, and other users may need to read the
        // copy.
        std::fs::write(&copy, std::fs::read(authority)?)
            .with_context(|| format!("writing {}", copy.display()))?;
    }
    ready.print();
    if let Some(path) = ready_file {
        ready.write(&path)?;
    }
    startup_lines::print(&format!("Api Address: {}", ready.nodes[0].api_addr), emulate_vault);
    startup_lines::print(startup_lines::STARTED, emulate_vault);
    startup_lines::print(startup_lines::DEVELOPMENT, emulate_vault);
    crate::service_manager::notify_ready();
    loop {
        // Scripts wait for lines of Vault's log, so it is held back until the root token works.
        if emulate_vault {
            cluster.show_logs();
        }
        if let Some(ended) = cluster.newly_ended() {
            eprintln!("{ended}");
        }
        conclave_ports::Clock::sleep(&system::SystemClock, Duration::from_millis(200)).await;
    }
}
