//! A survivor becomes the whole cluster, offline, after most nodes were lost for good.
//!
//! Two entries are appended in a term of their own: a membership of only this node, and the command
//! that raises the cluster's epoch. Nothing is taken away: every entry that this node has counts as
//! committed from then on, also those that no quorum had. Peers of the old epoch are no members in
//! the new one, so whichever of them comes back is refused and stays out.
//!
//! After a power cut state or snapshot may be ahead of the log, which then begins anew behind them.

mod remains;

use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use conclave_core::{Ceremony, CeremonyTrail, Error, Operation, WantedDevice};
use conclave_ports::Clock as _;
use conclave_store::disk::{Disk, RealDisk};
use conclave_store::state::EngineKind;
use serde_json::json;

use super::ceremony_log::fields;
use super::opened::{open_log, open_state};
use crate::audit::AuditDevices;
use crate::config::{Config, Storage};
use crate::files::append;
use crate::system::{SystemClock, boot_id};

pub use remains::{Found, Recovery, Remains};

/// The open data directory of a node that does not run.
pub struct Survivor {
    data_dir: PathBuf,
    disk: Arc<dyn Disk>,
    remains: Remains,
}

impl Survivor {
    /// Opens the directory and reads all of it; the lock proves that the node does not run.
    ///
    /// # Errors
    /// The node runs, belongs to no cluster, or its log is damaged.
    pub fn open(config: &Config) -> anyhow::Result<Self> {
        let data_dir = config.storage.path.clone();
        anyhow::ensure!(data_dir.is_dir(), "there is no data directory {}", data_dir.display());
        let disk = RealDisk::open(&data_dir).context("stop the node first")?;
        let disk: Arc<dyn Disk> = Arc::new(disk);
        let remains = Remains::read(disk.clone(), || {
            let (log, writer) = open_log(&disk, boot_id())?;
            // After a power cut the state may be all there is of an entry, whatever is to keep it next.
            let found = EngineKind::found_in(&data_dir.join("state"));
            let state_engine = found.unwrap_or(config.storage.state_engine);
            let storage = Storage { state_engine, ..config.storage.clone() };
            Ok((log, writer, open_state(&storage, boot_id())?))
        })?;
        Ok(Self { data_dir, disk, remains })
    }

    /// What is there.
    #[must_use]
    pub fn found(&self) -> &Found {
        self.remains.found()
    }

    /// The same with a record before and after in the audit files that the node's configuration names.
    /// They are for the auditor; what must be there is the record in the data directory, so a log that
    /// takes nothing holds nothing up.
    ///
    /// # Errors
    /// As without.
    pub async fn take_over_logged(self, config: &Config) -> anyhow::Result<Recovery> {
        let ports = crate::system::ports();
        let places =
            AuditDevices::new(config.audit.clone(), self.found().name.clone(), ports.clone());
        let said = json!({"node": self.found().name, "epoch": self.found().epoch});
        let ceremony = Ceremony {
            path: "sys/recover",
            operation: Operation::Write,
            request: fields(said),
            remote_address: String::new(),
            member: String::new(),
        };
        let file = |wanted: &WantedDevice| wanted.kind == "file";
        let trail = CeremonyTrail::begin_without_key(&places, file, &ports, ceremony).await;
        if let Err(error) = &trail {
            tracing::warn!(%error, "the audit log has no record of this recovery");
        }
        let recovered = self.take_over();
        if let Ok(trail) = trail {
            let failed = recovered.as_ref().err().map(|error| Error::internal(error.to_string()));
            let told = match (&recovered, &failed) {
                (Ok(made), _) => Ok(fields(json!({"epoch": made.epoch}))),
                (Err(_), Some(error)) => Err(error),
                (Err(_), None) => Ok(fields(json!({}))),
            };
            trail.end(told).await;
        }
        places.close().await;
        recovered
    }

    /// Makes this node the whole cluster in a new epoch; durable on return. Run again, it makes
    /// another epoch.
    ///
    /// # Errors
    /// This node is no member by its own disk, or the disk cannot be written.
    pub fn take_over(self) -> anyhow::Result<Recovery> {
        self.note(&self.remains.plan()?)?;
        self.remains.take_over()
    }

    /// One line in the local record, before anything is changed.
    fn note(&self, recovery: &Recovery) -> anyhow::Result<()> {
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
        let path = self.data_dir.join(RECORD);
        let written = || -> std::io::Result<()> {
            let mut file = append(&path)?;
            writeln!(file, "{line}")?;
            file.sync_all()
        };
        written().with_context(|| format!("writing {}", path.display()))?;
        self.disk.sync_dir("node").context("writing the recovery history")
    }
}

const RECORD: &str = "node/recoveries";
