//! Reloads a node's configuration on `SIGHUP`, and reports the outcome to `conclaved reload`.
//!
//! That command listens on a Unix socket before it sends the signal. The node only ever
//! connects to it, so no request can reach the node this way.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use conclave_system::LocalSocket;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;
use tokio::signal::unix::Signal;

use crate::config::{ConfigError, NodeConfig};
use crate::files::explain_read_only;
use crate::logging::LogControl;
use crate::node::Node;
use crate::service_manager;
use crate::tls::PublicTls;

/// The parts of a running node that a reload changes.
pub(crate) struct Reloader<'a> {
    /// The configuration that the node started with.
    pub(crate) config: &'a NodeConfig,
    pub(crate) certificates: &'a [Arc<PublicTls>],
    pub(crate) logging: &'a LogControl,
    pub(crate) node: &'a Node,
}

/// The result of one reload.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Outcome {
    pub(crate) errors: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

impl Reloader<'_> {
    /// Reloads on each signal. Never completes.
    pub(crate) async fn run(
        &self,
        mut hangup: Signal,
        load: impl Fn() -> Result<NodeConfig, ConfigError>,
    ) {
        while hangup.recv().await.is_some() {
            service_manager::notify_reloading();
            // Connect first, so that no command gets the outcome of a reload that preceded it.
            let command = waiting_command().await;
            let outcome = self.reload(load()).await;
            outcome.errors.iter().for_each(|error| tracing::error!("{error}"));
            outcome.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            service_manager::notify_ready();
            if let (Some(mut command), Ok(json)) = (command, serde_json::to_vec(&outcome)) {
                // The command may have given up.
                _ = command.write_all(&json).await;
            }
        }
        std::future::pending().await
    }

    /// A part that fails keeps its old state, and does not hold up the others.
    async fn reload(&self, fresh: Result<NodeConfig, ConfigError>) -> Outcome {
        let mut outcome = Outcome { errors: self.node.reopen_audit_logs().await, warnings: vec![] };
        for tls in self.certificates {
            match tls.reload() {
                Ok(()) => tracing::info!("reloaded the TLS certificate"),
                Err(error) => outcome.errors.push(format!(
                    "cannot reload the TLS certificate; keeping the old one: {error}"
                )),
            }
        }
        let applied = fresh.map_err(anyhow::Error::from).and_then(|fresh| {
            let changed = self.config.changes_needing_restart(&fresh).join("`, `");
            if !changed.is_empty() {
                outcome.warnings.push(format!("restart the node to apply changes to `{changed}`"));
            }
            crate::memory_budget::apply(fresh.memory_budget);
            self.apply(&fresh)
        });
        if let Err(error) = applied.map_err(explain_read_only) {
            outcome.errors.push(format!("cannot reload the configuration: {error:#}"));
        }
        outcome
    }

    fn apply(&self, fresh: &NodeConfig) -> anyhow::Result<()> {
        self.node.settings.on_reload(fresh);
        self.node.set_space(fresh.storage.space);
        self.logging.set_level(fresh.log_level)?;
        self.logging.set_file(fresh.log_file.as_deref()).context("cannot open `log_file`")?;
        tracing::info!(level = ?fresh.log_level, "reloaded the log settings and disk limits");
        Ok(())
    }
}

/// The address on which `conclaved reload` waits for the node with this process ID.
pub(crate) fn socket_address(pid: u32) -> PathBuf {
    LocalSocket::address(&format!("conclaved-reload-{pid}"))
}

/// Any local user can bind the address, so only root and the node's own user get the outcome.
async fn waiting_command() -> Option<UnixStream> {
    let stream = UnixStream::connect(socket_address(std::process::id())).await.ok()?;
    let user = stream.peer_cred().ok()?.uid();
    (user == 0 || user == rustix::process::geteuid().as_raw()).then_some(stream)
}
