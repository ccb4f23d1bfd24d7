//! The replicated data of a member: its log, state machine and snapshots, its record of each peer's
//! progress, and the threads that write them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use conclave_ports::Ports;
use conclave_promotion::Participant;
use conclave_proto::v1;
use conclave_raft::{RaftConfig, RaftParts, StartupHandshake};
use conclave_store::disk::{Disk, Open};
use conclave_store::high_water::HighWaterStore;
use conclave_store::identity::Identity;
use conclave_store::log::{Log, LogConfig, LogWriter};
use conclave_store::snapshot::SnapshotStore;
use conclave_store::state::{self, State, StateConfig, StateError};

use super::layout::REJOIN_ADVICE;
use super::threads::{OnDamage, ThreadParts, Threads};
use super::{DataDir, Space};
use crate::config::{RaftTiming, Storage};
use crate::peer::TonicTransport;
use crate::tls::NodeIdentity;

/// The arguments of [`MemberStore::open`].
pub(crate) struct StoreParts<'a> {
    pub(crate) directory: &'a DataDir,
    pub(crate) identity: Identity,
    pub(crate) timing: RaftTiming,
    pub(crate) storage: &'a Storage,
    pub(crate) transport: Arc<TonicTransport>,
    pub(crate) ports: Ports,
    pub(crate) on_damage: OnDamage,
}

/// The open files of a member. They are opened before Raft starts and closed after it stops.
pub(crate) struct MemberStore {
    pub(crate) cluster_id: [u8; 16],
    pub(crate) node_id: u64,
    pub(crate) state: State,
    pub(crate) space: Arc<Space>,
    /// Checks with the peers at start-up that this node has lost no data, and serves their checks.
    /// It works without Raft running.
    pub(crate) handshake: StartupHandshake,
    /// Takes part in forced promotions, also without Raft running.
    pub(crate) promotion: Participant,
    parts: Arc<RaftParts>,
    threads: Threads,
    on_damage: OnDamage,
}

impl MemberStore {
    /// Opens the files and increments the boot counter. A damaged state machine is rebuilt from
    /// snapshot and log. A damaged log or vote is an error that names the file.
    pub(crate) fn open(parts: StoreParts<'_>) -> anyhow::Result<Arc<Self>> {
        let StoreParts { directory, identity, timing, storage, transport, ports, on_damage } =
            parts;
        let DataDir { disk, space, identities, boot_id, .. } = directory;
        let cluster_id = identity.cluster_id.as_ref();
        let cluster_id = cluster_id.try_into().context("the cluster id is not 16 bytes long")?;
        // The log is created before the boot counter first rises, so a nonzero counter means it
        // must exist.
        anyhow::ensure!(
            identities.boot_counter() == 0 || disk.open(LOG_MARK, Open::Existing).is_ok(),
            "{LOG_MARK} is missing, so this node's votes and acknowledged entries are unknown: {REJOIN_ADVICE}"
        );
        // Each reads all of its files. The state's are usually cached, and the log's are not.
        let (log, state) = std::thread::scope(|scope| {
            let log = scope.spawn(|| open_log(disk, *boot_id));
            let state = open_state(storage, *boot_id);
            (log.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), state)
        });
        let (log, writer) = log?;
        let boot_counter = identities
            .begin_boot()
            .context("cannot update the boot counter; if the disk is full, free space")?;
        let snapshots =
            SnapshotStore::open(disk.clone()).context("the snapshots cannot be opened")?;
        let seen = HighWaterStore::open(disk.clone()).context("opening the peer progress file")?;
        let state = state?;
        let threads = Threads::start(ThreadParts {
            writer,
            state: state.clone(),
            clock: ports.clock.clone(),
            space: space.clone(),
            scrub_bytes_per_s: storage.scrub_bytes_per_s,
            on_damage: on_damage.clone(),
        })?;
        let config = raft_config(&identity, timing, storage);
        let (node_id, joined) = (identity.node_id, identity.joined.unwrap_or_default());
        let peers = transport.clone();
        let parts = Arc::new(RaftParts {
            log,
            state,
            snapshots,
            seen,
            boot_counter,
            joined,
            transport,
            ports,
        });
        space.watch(&parts);
        Ok(Arc::new(Self {
            cluster_id,
            node_id,
            state: parts.state.clone(),
            space: space.clone(),
            handshake: StartupHandshake::new(&config, &parts),
            promotion: Participant::open(config, (*parts).clone(), identities.clone(), peers)?,
            parts,
            threads,
            on_damage,
        }))
    }

    /// The arguments of [`conclave_raft::start`].
    pub(crate) fn raft_arguments(&self) -> (RaftConfig, RaftParts) {
        (self.promotion.raft_config(), (*self.parts).clone())
    }

    /// Refuses a certificate that was issued to another node, or not by the cluster's CA.
    pub(crate) fn check_certificate(&self, tls: &NodeIdentity) -> anyhow::Result<()> {
        // A certificate may be missing before initialization, when there is no CA and only one
        // member.
        let is_only_member = self.applied_members().len() <= 1;
        anyhow::ensure!(
            tls.node_id().map_or(is_only_member, |issued_to| issued_to == self.node_id),
            "node/identity names node {}, which does not match tls/node.crt and tls/ca.crt: restore the right files, or {REJOIN_ADVICE}",
            self.node_id
        );
        Ok(())
    }

    /// The members in the applied state. Before Raft runs, nothing else is known to be committed.
    pub(crate) fn applied_members(&self) -> Vec<v1::Member> {
        let membership = self.state.applied().membership.and_then(|stored| stored.membership);
        membership.unwrap_or_default().members
    }

    /// Whether the latest flush of the state machine failed.
    pub(crate) fn flush_fails(&self) -> bool {
        self.threads.flush_fails()
    }

    /// Stops the writers, and then marks the state as cleanly closed. Raft must not be running.
    ///
    /// A corrupt state is marked for a rebuild here too. It may be why Raft did not start, and the
    /// next start must not fail in the same way.
    pub(crate) fn close(&self) {
        self.parts.log.close();
        self.threads.stop();
        match self.state.close() {
            Ok(()) => {}
            Err(error @ StateError::Damaged(_)) => (self.on_damage)(error.to_string()),
            Err(error) => {
                tracing::warn!(%error, "the state was not closed cleanly; the next start checks it");
            }
        }
        if let Err(error) = self.parts.seen.save() {
            tracing::warn!(%error, "failed to save the peer progress file");
        }
    }
}

/// The file that makes the next start rebuild the state machine. It holds the reason.
pub(crate) fn damage_marker(data_dir: &Path) -> PathBuf {
    data_dir.join("state.damage")
}

/// Opens the log with the limits that the server and the offline commands share.
pub(crate) fn open_log(
    disk: &Arc<dyn Disk>,
    boot_id: [u8; 16],
) -> anyhow::Result<(Log, LogWriter)> {
    let config =
        LogConfig { segment_bytes: SEGMENT_BYTES, cache_bytes_max: LOG_CACHE_BYTES_MAX, boot_id };
    Log::open(disk.clone(), config).context("the Raft log cannot be opened")
}

/// Opens the state machine with the limits that the server and the offline commands share.
pub(crate) fn open_state(storage: &Storage, boot_id: [u8; 16]) -> anyhow::Result<State> {
    open_state_in(&storage.path, storage.state_engine, storage.state_cache_bytes, boot_id)
}

/// Like [`open_state`], for a directory without a configuration.
pub(crate) fn open_state_in(
    data_dir: &Path,
    engine: state::EngineKind,
    cache_bytes: u64,
    boot_id: [u8; 16],
) -> anyhow::Result<State> {
    let directory = data_dir.join("state");
    set_aside_if_marked(data_dir, &directory)?;
    let config = StateConfig {
        overlay_bytes_max: OVERLAY_BYTES_MAX,
        undo_bytes_max: UNDO_BYTES_MAX,
        checkpoint_entries: state::CHECKPOINT_ENTRIES,
    };
    let (state, rebuilt) = state::open_directory(&directory, engine, cache_bytes, config, boot_id)
        .context("the state machine cannot be opened")?;
    if let Some(rebuilt) = rebuilt {
        tracing::warn!(
            because = rebuilt.because, set_aside = %rebuilt.set_aside.display(),
            "the state machine is rebuilt from snapshot and log"
        );
    }
    Ok(state)
}

/// Moves the state machine's directory away if an earlier run left a [`damage_marker`].
fn set_aside_if_marked(data_dir: &Path, directory: &Path) -> anyhow::Result<()> {
    let marker = damage_marker(data_dir);
    let Ok(because) = std::fs::read_to_string(&marker) else { return Ok(()) };
    let set_aside = directory.with_extension("damaged");
    let moved = || -> std::io::Result<()> {
        if directory.exists() {
            if set_aside.exists() {
                std::fs::remove_dir_all(&set_aside)?;
            }
            std::fs::rename(directory, &set_aside)?;
        }
        std::fs::remove_file(&marker)?;
        std::fs::File::open(data_dir)?.sync_all()
    };
    moved().with_context(|| format!("the damaged {} cannot be set aside", directory.display()))?;
    tracing::warn!(
        because = because.trim(), set_aside = %set_aside.display(),
        "the state machine was found damaged and is rebuilt from snapshot and log"
    );
    Ok(())
}

fn raft_config(identity: &Identity, timing: RaftTiming, storage: &Storage) -> RaftConfig {
    RaftConfig {
        node_id: identity.node_id,
        cluster_id: identity.cluster_id.to_vec(),
        recovery: identity.recovery,
        heartbeat: timing.heartbeat,
        election_timeout_min: timing.election_timeout_min,
        election_timeout_max: timing.election_timeout_max,
        read_linger: timing.read_linger,
        snapshot_entries: storage.snapshot_entries,
        keep_entries: storage.keep_entries,
        waiting_commands_max: WAITING_COMMANDS_MAX,
    }
}

/// A file that exists once the log has been created.
const LOG_MARK: &str = "log/mark";
/// The size of a log segment. Start-up reads one whole segment at a time into memory.
const SEGMENT_BYTES: u64 = 16 << 20;
const LOG_CACHE_BYTES_MAX: usize = 4 << 20;
/// The limit on applied changes that wait in memory for a flush. A node that catches up applies
/// entries faster than they are flushed, so a higher limit would only postpone the stall.
const OVERLAY_BYTES_MAX: usize = 16 << 20;
/// The memory for overwritten values that older views of the state still need. Under steady writes,
/// an export fills half of it before old values spill to the storage engine.
const UNDO_BYTES_MAX: usize = 32 << 20;
const WAITING_COMMANDS_MAX: usize = 16_384;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_marked_as_damaged_is_set_aside_once() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (data_dir, state) = (directory.path(), directory.path().join("state"));
        for content in ["first", "second"] {
            std::fs::create_dir_all(&state).expect("writable");
            std::fs::write(state.join("db"), content).expect("writable");
            set_aside_if_marked(data_dir, &state).expect("nothing to do");
            assert!(state.exists(), "there is no marker");
            std::fs::write(damage_marker(data_dir), "a checksum").expect("writable");
            set_aside_if_marked(data_dir, &state).expect("movable");
            let kept = std::fs::read_to_string(data_dir.join("state.damaged/db"));
            assert_eq!(kept.expect("it is there"), content);
            assert!(!state.exists() && !damage_marker(data_dir).exists());
        }
        std::fs::write(damage_marker(data_dir), "a checksum").expect("writable");
        set_aside_if_marked(data_dir, &state).expect("there is nothing to move");
        assert!(!damage_marker(data_dir).exists());
    }
}
