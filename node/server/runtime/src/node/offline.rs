//! The first node of a new cluster, which an offline command fills before it ever starts.
//!
//! **All or nothing.** A marker file exists until [`OfflineNode::keep`]. A start that finds the
//! marker deletes the data, so a command that was killed leaves no cluster.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use conclave_core::{Core, CoreParts, NoAuditSinks};
use conclave_gateway::InitRequest;
pub use conclave_gateway::InitResponse;
use conclave_mount::Offline;
use conclave_seal::Share;
use conclave_store::directory::LOCK_FILE;
use serde_json::Value;

use super::{Node, NodeOptions};
use crate::config::{InitialRequest, NodeConfig};
use crate::data_dir::layout::{self, FIRST_START_MARKER};
use crate::errors::with_detail;
use crate::metrics::Metrics;
use crate::{Plugins, system};

/// A node without listeners, peers or background work. Unless it is kept, dropping
/// it removes what it wrote. **Close it first.**
pub struct OfflineNode {
    node: Arc<Node>,
    /// The data directory's earlier entries; `None` if it did not exist.
    entries_before: Option<BTreeSet<OsString>>,
    is_kept: bool,
}

impl OfflineNode {
    /// Checks that `data_dir` holds at most what a node writes before it is initialized.
    ///
    /// # Errors
    /// It holds anything else.
    pub fn check_empty(data_dir: &Path) -> anyhow::Result<()> {
        let entries = entries(data_dir)?.unwrap_or_default();
        let is_data = |name: &&OsString| {
            let is_empty =
                fs::read_dir(data_dir.join(name)).is_ok_and(|mut in_it| in_it.next().is_none());
            let is_hidden = name.as_encoded_bytes().starts_with(b".");
            !is_empty && !is_hidden && ![LOCK_FILE, "lost+found", "tls"].iter().any(|it| name == it)
        };
        match entries.iter().find(is_data) {
            Some(name) if !data_dir.join(FIRST_START_MARKER).exists() => Err(anyhow!(
                "the data directory {} is not empty: it contains {name:?}; stop its node and empty \
                 it, or configure another directory",
                data_dir.display()
            )),
            _ => Ok(()),
        }
    }

    /// Whether `data_dir` holds a member of a cluster, which a start would not discard.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn is_member(data_dir: &Path) -> anyhow::Result<bool> {
        let has = |name| {
            let exists = data_dir.join(name).try_exists();
            exists.with_context(|| format!("cannot read {}", data_dir.display()))
        };
        Ok(has("node/identity")? && !has(FIRST_START_MARKER)?)
    }

    /// Checks that no process uses `data_dir`, without creating a file.
    ///
    /// # Errors
    /// It is locked.
    pub fn check_stopped(data_dir: &Path) -> anyhow::Result<()> {
        ensure!(
            !fs::File::open(data_dir.join(LOCK_FILE)).is_ok_and(|lock| lock.try_lock().is_err()),
            "a server is running in {}; stop it first, for example with `sudo systemctl stop conclave`",
            data_dir.display()
        );
        Ok(())
    }

    /// Locks the data directory, for a node without audit devices. **Call it within a Tokio
    /// runtime.**
    ///
    /// # Errors
    /// It is not empty, is in use or cannot be written, or a `seal` block is invalid.
    pub fn new(mut config: NodeConfig, plugins: Plugins) -> anyhow::Result<Self> {
        config.audit.devices.clear();
        Self::audited(config, plugins)
    }

    /// Like [`OfflineNode::new`], but [`OfflineNode::first_start`] logs to the configured devices.
    ///
    /// # Errors
    /// As [`OfflineNode::new`].
    pub fn audited(mut config: NodeConfig, plugins: Plugins) -> anyhow::Result<Self> {
        let (data_dir, ports) = (config.storage.path.clone(), system::ports());
        Self::check_empty(&data_dir)?;
        // An invalid seal must fail before the node writes its first files.
        config.seal.open(plugins.key_services, &ports)?;
        config.storage.retry_join.clear();
        config.join_secret_file = None;
        config.labels = Default::default();
        config.local_reads = None;
        config.plugins = None;
        let (entries_before, metrics) = (entries(&data_dir)?, Metrics::install()?);
        let node = Node::new(NodeOptions { ports, plugins, ..NodeOptions::new(config, metrics) })?;
        ensure!(node.replica.is_new(), "another process has just initialized the data directory");
        let offline = Self { node, entries_before, is_kept: false };
        layout::write_first_start_marker(&data_dir)?;
        Ok(offline)
    }

    /// Creates the cluster. Returns its shares and root token, and a core without network access.
    ///
    /// # Errors
    /// The numbers of shares are invalid, or a seal fails.
    pub async fn initialize(
        &self,
        shares: u8,
        threshold: u8,
    ) -> anyhow::Result<(InitResponse, Arc<Core>)> {
        let created = self.node.initializer.initialize(InitRequest { shares, threshold }).await;
        let created = created.map_err(with_detail)?;
        let online = self.node.base.core()?;
        let kernel = online.kernel();
        let parts = CoreParts {
            barrier: kernel.barrier.clone(),
            engines: kernel.engines.clone().with_network(Arc::new(Offline)),
            operator: kernel.operator.clone(),
            audit_places: Arc::new(NoAuditSinks),
            ports: kernel.ports.clone(),
            workers: kernel.workers.clone(),
        };
        let core = Core::new(parts, kernel.settings.clone().into()).map_err(with_detail)?;
        Ok((created, Arc::new(core)))
    }

    /// Creates the cluster as `initialize` blocks do, so that no root token remains. Returns its
    /// shares and the response to the last request.
    ///
    /// # Errors
    /// The numbers of shares are invalid, or a seal or a request fails.
    pub async fn first_start(
        &self,
        shares: u8,
        threshold: u8,
        requests: &[InitialRequest],
    ) -> anyhow::Result<(Vec<Share>, Value)> {
        self.node.initializer.initialize_with(InitRequest { shares, threshold }, requests).await
    }

    /// Completes when the node cannot store more. Its writes may then wait forever.
    pub async fn failure(&self) -> anyhow::Error {
        loop {
            if let Err(error) = self.check_storage() {
                return error;
            }
            self.node.base.ports.clock.sleep(CHECK_INTERVAL).await;
        }
    }

    /// Stops the node, and waits until its data is on the disk.
    ///
    /// # Errors
    /// Its storage has failed.
    pub async fn close(&self) -> anyhow::Result<()> {
        let outcome = self.check_storage();
        let closed = self.node.base.ports.within(CLOSE_TIME_MAX, self.node.close()).await;
        outcome?;
        closed.map_err(|_| anyhow!("timed out closing the data directory"))
    }

    /// Makes the cluster permanent.
    ///
    /// # Errors
    /// The marker file cannot be deleted.
    pub fn keep(mut self) -> anyhow::Result<()> {
        layout::remove_first_start_marker(self.data_dir())?;
        self.is_kept = true;
        Ok(())
    }

    /// The data directory.
    pub fn data_dir(&self) -> &Path {
        &self.node.base.config.storage.path
    }

    fn check_storage(&self) -> anyhow::Result<()> {
        let data_dir = self.data_dir().display();
        ensure!(
            !self.node.replica.space().is_full(),
            "the disk of {data_dir} is full; free space, or raise `data_bytes_max` if it is set"
        );
        let mut reason = self.node.base.fatal_error().borrow().clone();
        if let Some(running) = self.node.base.phase().running() {
            let flush = running.store.flush_fails().then(|| "a flush failed".to_owned());
            reason = reason.or(running.raft.status().fatal.map(|it| it.to_string())).or(flush);
        }
        reason.map_or(Ok(()), |reason| Err(anyhow!("cannot write to {data_dir}: {reason}")))
    }

    fn remove_files(&self) -> anyhow::Result<()> {
        let data_dir = self.data_dir();
        layout::discard_unfinished_first_start(data_dir)?;
        let before = self.entries_before.clone().unwrap_or_default();
        for name in entries(data_dir)?.unwrap_or_default().difference(&before) {
            let path = data_dir.join(name);
            // What is left of the node is its lock file and empty directories.
            let _ = if name == LOCK_FILE { fs::remove_file(path) } else { fs::remove_dir(path) };
        }
        if self.entries_before.is_none() {
            fs::remove_dir(data_dir)?;
        }
        Ok(())
    }
}

impl Drop for OfflineNode {
    fn drop(&mut self) {
        if !self.is_kept
            && let Err(error) = self.remove_files()
        {
            eprintln!("cannot clean up {}: {error:#}", self.data_dir().display());
        }
    }
}

/// The names in a directory; `None` if it does not exist.
fn entries(directory: &Path) -> anyhow::Result<Option<BTreeSet<OsString>>> {
    let read = || fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect();
    let names: std::io::Result<_> = read();
    match names {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        names => names.map(Some).with_context(|| format!("cannot read {}", directory.display())),
    }
}

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const CLOSE_TIME_MAX: Duration = Duration::from_secs(120);
