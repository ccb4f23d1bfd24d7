//! Offline recovery from the permanent loss of a quorum: one survivor becomes the whole cluster.
//!
//! It is stored as a forced promotion of that survivor: two entries in a new term raise the cluster's
//! *epoch*, which counts recoveries and restores, and make this node the only member. Every entry that
//! this node has then counts as committed, even one that never reached a quorum. Once started, it
//! calls the lost members, which are fenced, rejoin and upload their lost writes.
//!
//! After a power cut, the state or a snapshot may be ahead of the log. The log is then reset to
//! continue from there.

mod rehearsal;
mod survivor_files;

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use conclave_core::{CeremonyTrail, WantedDevice};
use conclave_ports::Clock as _;
use conclave_store::disk::{Disk, RealDisk};
use conclave_store::high_water::HighWaterStore;
use conclave_store::state::EngineKind;
use serde_json::json;

use crate::audit::{AuditDevices, ceremony, fields};
use crate::config::{AuditConfig, Storage};
use crate::data_dir::layout::FIRST_START_MARKER;
use crate::data_dir::{Returning, open_log, open_state};
use crate::errors::internal;
use crate::files::append;
use crate::system::{SystemClock, boot_id};
use crate::tls::NodeIdentity;

pub(crate) use rehearsal::rehearsal_mark;
pub use survivor_files::{Found, Recovery, SurvivorFiles};

/// The locked data directory of a stopped node.
pub struct Survivor {
    data_dir: PathBuf,
    disk: Arc<dyn Disk>,
    files: SurvivorFiles,
}

impl Survivor {
    /// Locks the directory and reads it.
    ///
    /// # Errors
    /// The node is running, belongs to no cluster, or has a damaged log.
    pub fn lock(storage: &Storage) -> anyhow::Result<Self> {
        let data_dir = storage.path.clone();
        anyhow::ensure!(data_dir.is_dir(), "there is no data directory {}", data_dir.display());
        let disk = RealDisk::open(&data_dir).context("stop the node first")?;
        let disk: Arc<dyn Disk> = Arc::new(disk);
        let files = read_files(&disk, storage)?;
        Ok(Self { data_dir, disk, files })
    }

    /// A summary of the node's data.
    #[must_use]
    pub fn found(&self) -> &Found {
        self.files.found()
    }

    /// Whether the node is already marked as a drill or rehearsal.
    pub(crate) fn is_marked(&self) -> bool {
        self.files.is_marked()
    }

    /// Makes the recovery mark the node for good as a rehearsal.
    pub(crate) fn rehearse(&mut self) -> anyhow::Result<()> {
        self.files.rehearse(SystemClock.wall_ms())
    }

    /// Runs [`Self::take_over`], and logs its start and outcome to the configured file audit
    /// devices. An audit failure does not stop the recovery, which is always recorded in
    /// `node/recoveries`.
    ///
    /// # Errors
    /// As [`Self::take_over`].
    pub async fn recover(self, audit: &AuditConfig) -> anyhow::Result<Recovery> {
        let ports = crate::system::ports();
        let Found { name, epoch, .. } = self.found();
        let devices = AuditDevices::new(audit.clone(), name.clone(), ports.clone());
        let ceremony = ceremony("", "sys/recover", json!({"node": name, "epoch": epoch}));
        let is_file = |device: &WantedDevice| device.kind == "file";
        let audit = CeremonyTrail::begin_without_key(&devices, is_file, &ports, ceremony).await;
        if let Err(error) = &audit {
            tracing::warn!(%error, "the audit log has no record of this recovery");
        }
        let recovered = self.take_over();
        if let Ok(audit) = audit {
            let epoch = recovered.as_ref().map(|recovery| recovery.epoch).map_err(internal);
            audit.end(epoch.as_ref().map(|epoch| fields(json!({"epoch": epoch})))).await;
        }
        devices.close().await;
        recovered
    }

    /// Durably makes this node the only member, in a new epoch. Each call starts another epoch.
    ///
    /// # Errors
    /// The node's own data does not list it as a member, a file that it needs to start is missing
    /// or damaged, or the disk cannot be written.
    pub fn take_over(self) -> anyhow::Result<Recovery> {
        self.check_startable()?;
        self.append_history(&self.files.plan()?)?;
        self.files.take_over()
    }

    /// Refuses a directory on which the recovered node could not start.
    pub(crate) fn check_startable(&self) -> anyhow::Result<()> {
        self.check_files().map_err(|cause| {
            anyhow::anyhow!(
                "this node could not start after a recovery, so nothing was changed: {cause:#}; \
                 recover another survivor, or run `conclaved export-backup {} FILE` and restore \
                 that backup into a new cluster",
                self.data_dir.display()
            )
        })
    }

    fn check_files(&self) -> anyhow::Result<()> {
        let (data_dir, found) = (&self.data_dir, self.found());
        let exists = |file| data_dir.join(file).try_exists();
        anyhow::ensure!(!exists(FIRST_START_MARKER)?, "its first start did not finish");
        anyhow::ensure!(
            Returning::load(data_dir)?.is_none_or(|returning| returning.is_moved),
            "it was fenced by a forced promotion, and is setting its data aside"
        );
        for file in ["tls/node.key", "tls/node.crt"] {
            anyhow::ensure!(exists(file)?, "{file} is missing");
        }
        let issued_to = NodeIdentity::load_or_make(data_dir, &found.name)?.node_id();
        anyhow::ensure!(
            issued_to.map_or(found.members.len() <= 1, |id| id == found.node_id),
            "tls/node.crt and tls/ca.crt are not those of node {}",
            found.node_id
        );
        HighWaterStore::open(self.disk.clone()).context("opening the peer progress file")?;
        Ok(())
    }

    /// Appends a line to the recovery history, before anything is changed.
    fn append_history(&self, recovery: &Recovery) -> anyhow::Result<()> {
        let found = self.found();
        let line = json!({
            "at_ms": SystemClock.wall_ms(),
            "uid": rustix::process::getuid().as_raw(),
            "sudo_uid": std::env::var("SUDO_UID").ok(),
            "node_id": found.node_id,
            "node_name": found.name,
            "cluster_id": found.cluster_id,
            "old_epoch": found.epoch,
            "new_epoch": recovery.epoch,
            "old_vote_term": found.vote.map(|vote| vote.term),
            "new_term": recovery.log_id.term,
            "last_index": found.last.map(|id| id.index),
            "last_term": found.last.map(|id| id.term),
            "applied_index": found.applied.map(|id| id.index),
            "members": found.members.iter().map(|m| json!({
                "node_id": m.node_id, "name": m.name, "cluster_addr": m.cluster_addr,
                "voter": found.voters.contains(&m.node_id),
            })).collect::<Vec<_>>(),
            "was_out": found.out,
        });
        let path = self.data_dir.join(HISTORY);
        let written = || -> std::io::Result<()> {
            let mut file = append(&path)?;
            writeln!(file, "{line}")?;
            file.sync_all()
        };
        written().with_context(|| format!("writing {}", path.display()))?;
        self.disk.sync_dir("node").context("writing the recovery history")
    }
}

/// Reads a data directory whose store is closed.
pub(crate) fn read_files(disk: &Arc<dyn Disk>, storage: &Storage) -> anyhow::Result<SurvivorFiles> {
    SurvivorFiles::read(disk.clone(), || {
        let (log, writer) = open_log(disk, boot_id())?;
        // Open the storage engine that is on disk, even if another is configured: after a power
        // cut, the state may be the only copy of an entry.
        let found = EngineKind::found_in(&storage.path.join("state"));
        let state_engine = found.unwrap_or(storage.state_engine);
        let storage = Storage { state_engine, ..storage.clone() };
        Ok((log, writer, open_state(&storage, boot_id())?))
    })
}

const HISTORY: &str = "node/recoveries";
