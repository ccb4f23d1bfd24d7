//! The replicated state machine: rows, directories and idempotency sessions, stored as *records* in
//! the *engine*, an ordered key-value database (redb or sled).
//!
//! The state is derived data. A snapshot and the log can rebuild whatever the engine loses, so no
//! acknowledgement waits for the engine to sync. A record's *revision* is the index of the entry
//! that wrote it.
//!
//! # Invariants
//!
//! - After the same entries, every replica has the same *state hash*, which covers all records.
//! - A [`View`] shows exactly the entries up to its revision, whatever is applied, flushed or
//!   exported concurrently.
//! - Applying an entry uses no encryption key, plaintext, clock, randomness or consensus library.
//!   The only time is the *cluster time*, which the leader stamps into each command.
//!
//! # Data flow
//!
//! 1. [`State::apply`] computes an entry's changes and installs them atomically in the *overlay*,
//!    an in-memory write buffer.
//! 2. Replaced versions that open views still need (*before-images*) go to the *undo buffer*.
//! 3. [`State::flush`] writes the overlay to the engine in *batches*, each an atomic write.
//!
//! A read checks the undo buffer, the overlay and the engine, in that order.

mod apply;
mod changes;
mod cluster;
mod directory;
mod engine;
mod epoch;
mod export;
mod flush;
pub mod hash;
mod history;
mod import;
mod key;
mod key_filter;
mod limits;
mod open;
mod overlay;
mod record;
mod restore;
mod revision_cache;
mod scrub;
mod session;
mod shared;
pub(crate) mod stamp;
mod tree;
mod types;
mod undo;
mod view;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

pub use directory::{Rebuilt, open_directory};
#[cfg(any(test, feature = "testing"))]
pub use engine::memory::{Loss, MemoryEngine};
pub use engine::{EngineError, EngineKind, StateEngine, Verified, Writes};
pub use epoch::EPOCH_CHANGES_MAX;
pub use export::{CHUNK_DIGEST_FIRST, ChunkDigest, Export, derive_chunk_digest};
pub use hash::{SetHash, StateHash};
pub use import::Import;
pub use limits::{
    COMMAND_BYTES_MAX, FINGERPRINT_BYTES_MAX, InvalidCommand, OWNER_BYTES_MAX, REPLY_BYTES_MAX,
    REQUESTS_PER_SESSION_MAX, RESTORE_CHUNK_BYTES_MAX, RESTORE_HEADER_BYTES_MAX, RESTORE_ID_BYTES,
    SEGMENT_BYTES_MAX, SEGMENTS_MAX, SESSION_TTL_MS_MAX, SESSIONS_PER_OWNER_MAX, VALUE_BYTES_MAX,
    WRITES_MAX, validate,
};
pub use record::SNAPSHOT_FORMAT;
pub use restore::RESTORE_IDLE_MS_MAX;
pub use scrub::Scrub;
pub use shared::CHECKPOINT_ENTRIES;
pub use tree::{directory_condition, row_condition, row_record_key};
pub use types::{Applied, Child, Outcome, Row, StateConfig, StateError};
pub use view::View;

use crate::v1::{Entry, LogId, SnapshotHeader};
use shared::Shared;

/// A node's state machine. Clones share the same state.
#[derive(Clone)]
pub struct State {
    shared: Arc<Shared>,
}

impl State {
    /// Like [`State::open_in_boot`], with a constant boot ID.
    ///
    /// # Errors
    /// As [`State::open_in_boot`].
    pub fn open(engine: Arc<dyn StateEngine>, config: StateConfig) -> Result<Self, StateError> {
        Self::open_in_boot(engine, config, [0; 16])
    }

    /// Opens the state stored in `engine`. Verifies every record, unless no reboot can have lost a
    /// write, and either the state was closed cleanly or the engine has verified its own files.
    /// Resume applying after [`State::applied`].
    ///
    /// # Errors
    /// [`StateError::Damaged`] if the state is corrupt. Clear the engine, reopen it and rebuild.
    pub fn open_in_boot(
        engine: Arc<dyn StateEngine>,
        config: StateConfig,
        boot_id: [u8; 16],
    ) -> Result<Self, StateError> {
        Ok(Self { shared: Arc::new(open::open(engine, config, boot_id)?) })
    }

    /// Flushes everything and records a clean shutdown. **Nothing may be applied afterwards.**
    ///
    /// # Errors
    /// An engine write error, or [`StateError::Damaged`] if the engine has detected corruption
    /// since it was opened. No clean shutdown is recorded then, and the caller must discard the
    /// state.
    pub fn close(&self) -> Result<(), StateError> {
        self.shared.close()
    }

    /// The newest applied entry, with the membership, cluster time, state hash and
    /// [epoch](Applied::epoch) after it.
    #[must_use]
    pub fn applied(&self) -> Applied {
        self.shared.read().position.applied()
    }

    /// The newest applied entry. Cheaper than [`State::applied`], which clones the membership.
    #[must_use]
    pub fn applied_id(&self) -> Option<LogId> {
        self.shared.read().position.log_id
    }

    /// The cluster time in milliseconds and the [epoch](Applied::epoch), as of the newest applied
    /// entry.
    #[must_use]
    pub fn time_and_epoch(&self) -> (u64, u64) {
        let memory = self.shared.read();
        (stamp::time_of(memory.position.stamped_ms), memory.position.epoch())
    }

    /// The index of the newest entry that may have written the server's own rows, such as tokens
    /// and policies. Equals [`View::core_revision`], without opening a view.
    #[must_use]
    pub fn core_revision(&self) -> u64 {
        self.shared.read().core_revision
    }

    /// Applies the next log entry.
    ///
    /// # Errors
    /// [`StateError::Unknown`] if the entry is out of order or this version does not support it, or
    /// an engine error. The entry is then not applied, and the node must stop.
    pub fn apply(&self, entry: &Entry) -> Result<Outcome, StateError> {
        self.shared.apply(entry)
    }

    /// Opens a view at the newest applied revision.
    #[must_use]
    pub fn view(&self) -> View {
        View::open(&self.shared)
    }

    /// Writes the whole overlay to the engine. Returns true if it should be called again
    /// immediately.
    ///
    /// Each batch has a high fixed cost. Call this about twice a second, and call
    /// [`State::flush_batch`] whenever [`State::has_batch`] is true.
    ///
    /// # Errors
    /// An engine write error. The unwritten data stays in the overlay for a retry.
    pub fn flush(&self) -> Result<bool, StateError> {
        self.shared.flush()
    }

    /// Like [`State::flush`], but writes only the oldest batch. Later changes wait for the next
    /// one.
    ///
    /// # Errors
    /// As [`State::flush`].
    pub fn flush_batch(&self) -> Result<bool, StateError> {
        self.shared.flush_batch()
    }

    /// Whether the overlay holds at least a full batch.
    #[must_use]
    pub fn has_batch(&self) -> bool {
        self.shared.read().overlay.has_batch()
    }

    /// Whether the overlay is so full that [`State::apply`] will soon block on the engine.
    #[must_use]
    pub fn is_congested(&self) -> bool {
        self.overlay_bytes() > self.shared.config.overlay_bytes_max / 4 * 3
    }

    /// The state hash at a recent checkpoint. Checkpoints are taken at multiples of
    /// [`StateConfig::checkpoint_entries`].
    #[must_use]
    pub fn hash_at(&self, index: u64) -> Option<StateHash> {
        let memory = self.shared.read();
        let mut checkpoints = memory.checkpoints.iter();
        checkpoints.find(|(at, _)| *at == index).map(|(_, hash)| *hash)
    }

    /// The cluster's last 64 restores and quorum recoveries, oldest first. Each began a new epoch.
    ///
    /// # Errors
    /// An engine read error.
    pub fn epochs(&self) -> Result<Vec<crate::v1::EpochChange>, StateError> {
        let record = self.view().record(&key::epoch())?;
        Ok(epoch::decode(record.as_ref())?.changes)
    }

    /// Whether a backup is being restored. No snapshot can be taken until it ends.
    #[must_use]
    pub fn is_restoring(&self) -> bool {
        self.shared.read().position.restore.is_some()
    }

    /// Runs one step of a scrub, the background check for corruption, and returns true when the
    /// round is complete. Its reads do not block [`State::apply`].
    ///
    /// A step verifies the checksums of up to `records_max` records, and up to 512 KiB of the
    /// engine's files. The last step of a round also verifies the state hash.
    ///
    /// # Errors
    /// [`StateError::Damaged`] if a record or file is corrupt, or an engine read error.
    pub fn scrub(&self, scrub: &mut Scrub, records_max: usize) -> Result<bool, StateError> {
        self.shared.scrub(scrub, records_max)
    }

    /// The index and state hash of the newest checkpoint.
    #[must_use]
    pub fn checkpoint(&self) -> Option<(u64, StateHash)> {
        self.shared.read().checkpoints.back().copied()
    }

    /// Starts a consistent export of the newest applied revision. Entries can still be applied
    /// while it is read.
    ///
    /// # Errors
    /// [`StateError::Restoring`] while a restore is in progress.
    pub fn export(&self) -> Result<Export, StateError> {
        Export::begin(&self.shared)
    }

    /// Starts replacing the state with a snapshot. Nothing changes before [`Import::finish`].
    ///
    /// # Errors
    /// [`StateError::Snapshot`] if this version does not support the snapshot's format.
    pub fn import(&self, header: SnapshotHeader) -> Result<Import, StateError> {
        Import::begin(&self.shared, header)
    }

    /// Memory used by changes that are not yet written to the engine.
    #[must_use]
    pub fn overlay_bytes(&self) -> usize {
        self.shared.read().overlay.bytes()
    }

    /// The number of records after the newest applied entry.
    #[must_use]
    pub fn record_count(&self) -> u64 {
        self.shared.read().position.record_count
    }

    /// An upper estimate of the size that a snapshot would have now.
    #[must_use]
    pub fn live_bytes(&self) -> u64 {
        self.shared.read().position.live_bytes
    }

    /// Runs one step of returning the engine's unused space, and takes at most about `room_bytes`
    /// to do so. Returns true if it should be called again soon.
    ///
    /// # Errors
    /// An engine error.
    pub fn reclaim(&self, room_bytes: u64) -> Result<bool, StateError> {
        self.shared.reclaim(room_bytes)
    }

    /// Flushes the overlay, and calls [`StateEngine::set_durable`].
    ///
    /// # Errors
    /// An engine write error.
    pub fn set_durable(&self, is_durable: bool) -> Result<bool, StateError> {
        self.shared.flush_locked(&mut self.shared.flush_lock())?;
        Ok(self.shared.engine.set_durable(is_durable)?)
    }

    /// The engine's size on disk.
    #[must_use]
    pub fn engine_bytes(&self) -> u64 {
        self.shared.engine.size_bytes()
    }
}
