//! Reloads a node's configuration on `SIGHUP`, and reports the outcome to `conclaved reload`.
//!
//! That command listens on an abstract Unix socket before it sends the signal. The node only ever
//! connects to it, so no request can reach the node this way.

use std::sync::Arc;

use anyhow::Context as _;
use conclave_core::Settings;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;
use tokio::signal::unix::Signal;

use crate::config::{Config, ConfigError, Extensions, Storage, StorageKind};
use crate::files::explain_read_only;
use crate::logging::LogControl;
use crate::node::Node;
use crate::service_manager;
use crate::tls::PublicTls;

/// The parts of a running node that a reload changes.
pub(crate) struct Reloader<'a> {
    /// The configuration that the node started with.
    pub(crate) config: &'a Config,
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
        load: impl Fn() -> Result<(Config, Extensions), ConfigError>,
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
    async fn reload(&self, fresh: Result<(Config, Extensions), ConfigError>) -> Outcome {
        let mut outcome = Outcome { errors: self.node.try_reopen_audit().await, warnings: vec![] };
        for tls in self.certificates {
            match tls.reload() {
                Ok(()) => tracing::info!("reloaded the TLS certificate"),
                Err(error) => outcome.errors.push(format!(
                    "cannot reload the TLS certificate; keeping the old one: {error}"
                )),
            }
        }
        let applied = fresh.map_err(anyhow::Error::from).and_then(|(fresh, extensions)| {
            let mut changed = changes_needing_restart(self.config, &fresh);
            if extensions.labels != self.node.extensions().labels && !changed.contains(&"storage") {
                changed.push("storage");
            }
            if extensions.bucket_backups != self.node.extensions().bucket_backups
                && !changed.contains(&"backup")
            {
                changed.push("backup");
            }
            if extensions.local_reads != self.node.extensions().local_reads {
                changed.push("local_reads");
            }
            if extensions.plugins != self.node.extensions().plugins {
                changed.push("plugin_*");
            }
            let changed = changed.join("`, `");
            if !changed.is_empty() {
                outcome.warnings.push(format!("restart the node to apply changes to `{changed}`"));
            }
            crate::memory_budget::apply(extensions.memory_budget);
            self.apply(&fresh)
        });
        if let Err(error) = applied.map_err(explain_read_only) {
            outcome.errors.push(format!("cannot reload the configuration: {error:#}"));
        }
        outcome
    }

    fn apply(&self, fresh: &Config) -> anyhow::Result<()> {
        self.node.set_space(fresh.storage.space);
        self.logging.set_level(fresh.log_level)?;
        self.logging.set_file(fresh.log_file.as_deref()).context("cannot open `log_file`")?;
        tracing::info!(level = ?fresh.log_level, "reloaded the log settings and disk limits");
        Ok(())
    }
}

/// The address on which `conclaved reload` waits for the node with this process ID.
pub(crate) fn socket_address(pid: u32) -> String {
    format!("\0conclaved-reload-{pid}")
}

/// Any local user can bind the address, so only root and the node's own user get the outcome.
async fn waiting_command() -> Option<UnixStream> {
    let stream = UnixStream::connect(socket_address(std::process::id())).await.ok()?;
    let user = stream.peer_cred().ok()?.uid();
    (user == 0 || user == rustix::process::geteuid().as_raw()).then_some(stream)
}

/// The keys and blocks whose changes a reload does not apply.
fn changes_needing_restart(old: &Config, new: &Config) -> Vec<&'static str> {
    let mut storage = Storage { space: old.storage.space, ..new.storage.clone() };
    if storage.kind == StorageKind::InMemory {
        // The node chose this directory itself.
        storage.path.clone_from(&old.storage.path);
    }
    // No `..`: a new key must be compared here, or be applied by a reload.
    let Config {
        listeners,
        cluster_address,
        more_cluster_addresses,
        settings,
        outbound_allow,
        join_secret_file,
        seal,
        peer_unseal,
        vault_compat,
        audit,
        backups,
        initialize,
        api_addr,
        cluster_addr,
        cluster_name,
        ui,
        log_format,
        pid_file,
        raft,
        danger_record_peer_frames,
        storage: _,
        log_file: _,
        log_level: _,
        warnings: _,
    } = new;
    let Settings { default_lease_ttl, max_lease_ttl, user_lockout, development } = settings;
    let peers = (&old.cluster_address, &old.more_cluster_addresses);
    let changes = [
        (
            "listener",
            old.listeners != *listeners || peers != (cluster_address, more_cluster_addresses),
        ),
        ("storage", old.storage != storage),
        ("danger_development_mode", old.settings.development != *development),
        ("cluster_name", old.cluster_name != *cluster_name),
        ("initialize", old.initialize != *initialize),
        ("danger_record_peer_frames", old.danger_record_peer_frames != *danger_record_peer_frames),
        ("raft", old.raft != *raft),
        ("seal", old.seal != *seal),
        ("peer_unseal", old.peer_unseal != *peer_unseal),
        ("audit", old.audit != *audit),
        ("backup", old.backups != *backups),
        ("api_addr", old.api_addr != *api_addr),
        ("cluster_addr", old.cluster_addr != *cluster_addr),
        ("outbound_allow` or `acme", old.outbound_allow != *outbound_allow),
        ("join_secret_file", old.join_secret_file != *join_secret_file),
        ("compat", old.vault_compat != *vault_compat),
        ("ui", old.ui != *ui),
        ("log_format", old.log_format != *log_format),
        ("pid_file", old.pid_file != *pid_file),
        ("default_lease_ttl", old.settings.default_lease_ttl != *default_lease_ttl),
        ("max_lease_ttl", old.settings.max_lease_ttl != *max_lease_ttl),
        ("user_lockout", old.settings.user_lockout != *user_lockout),
    ];
    changes.into_iter().filter_map(|(name, differs)| differs.then_some(name)).collect()
}
