//! Applies cluster changes: a quorum recovery, which makes one surviving node a new cluster, and
//! the steps of restoring a backup.
//!
//! A restore stages a backup's records in a new *generation*, a separate key prefix in the storage
//! engine. Both kinds of change raise the *epoch*, which distinguishes the histories before and
//! after them.

use std::sync::Arc;

use bytes::Bytes;

use super::changes::Changes;
use super::epoch;
use super::hash::SetHash;
use super::key;
use super::record::{Generation, Record};
use super::restore::{ActiveRestore, Restore, Step};
use super::shared::Shared;
use super::types::{Outcome, StateError};
use crate::v1::cluster_change::Kind;
use crate::v1::epoch_change::Cause;
use crate::v1::{
    ClusterChange, EpochChange, LogId, Recovered, RestoreBegin, RestoreChunk, RestoreCommit,
};

/// The results of an entry other than its changed records.
pub(crate) struct Effect {
    pub(crate) outcome: Outcome,
    /// The restore in progress after the entry.
    pub(crate) restore: ActiveRestore,
    /// Whether the entry may have written one of the server's own (core) rows, such as tokens and
    /// policies.
    pub(crate) writes_core: bool,
    /// The new epoch, if the entry raised it.
    pub(crate) epoch: Option<u64>,
    /// Set if the entry replaces the whole state. Its other changes are then discarded.
    pub(crate) replacement: Option<Replacement>,
}

/// A restored generation that becomes the live state. The backup's list of epochs is not staged:
/// `epochs` takes its place.
pub(crate) struct Replacement {
    pub(crate) generation: Generation,
    pub(crate) hash: SetHash,
    pub(crate) count: u64,
    /// The size of the staged records.
    pub(crate) live_bytes: u64,
    pub(crate) epochs: Record,
}

impl Effect {
    pub(crate) fn only(outcome: Outcome, restore: ActiveRestore) -> Self {
        Self { outcome, restore, writes_core: false, epoch: None, replacement: None }
    }

    fn applied(index: u64, restore: ActiveRestore) -> Self {
        Self::only(Outcome::Applied { revision: index }, restore)
    }
}

/// The context for applying one cluster change.
pub(crate) struct ClusterStep<'a, 'b> {
    pub(crate) shared: &'a Shared,
    pub(crate) changes: &'a mut Changes<'b>,
    pub(crate) id: LogId,
    pub(crate) now_ms: u64,
    /// The restore in progress before the entry.
    pub(crate) restore: ActiveRestore,
}

impl ClusterStep<'_, '_> {
    /// **The change must have passed [`validate`](super::validate).**
    pub(crate) fn run(self, change: &ClusterChange) -> Result<Effect, StateError> {
        match &change.kind {
            None => Ok(Effect::only(Outcome::ConditionFailed, self.restore)),
            Some(Kind::Recovered(recovered)) => self.recovered(recovered),
            Some(Kind::RestoreBegin(begin)) => self.begin(begin),
            Some(Kind::RestoreChunk(chunk)) => self.chunk(chunk),
            Some(Kind::RestoreCommit(commit)) => self.commit(commit),
            Some(Kind::RestoreAbort(abort)) => Ok(self.abort(&abort.restore_id)),
        }
    }

    fn recovered(self, recovered: &Recovered) -> Result<Effect, StateError> {
        let record = epoch::read(self.changes)?;
        if recovered.epoch <= epoch::newest(&record) {
            return Ok(Effect::only(Outcome::ConditionFailed, self.restore));
        }
        let change = EpochChange {
            epoch: recovered.epoch,
            cause: Cause::Recovered as i32,
            log_id: Some(self.id),
            stamped_ms: super::stamp::time_of(self.now_ms),
            survivor: recovered.survivor,
        };
        self.changes.put(&key::epoch(), epoch::append(record, change))?;
        let effect = Effect::applied(self.id.index, self.restore);
        Ok(Effect { epoch: Some(recovered.epoch), ..effect })
    }

    fn begin(self, begin: &RestoreBegin) -> Result<Effect, StateError> {
        let generation = self.shared.reserve_generation()?;
        let restore = Restore::begin(begin, generation, self.id.index, self.now_ms);
        Ok(Effect::applied(self.id.index, Some(Arc::new(restore))))
    }

    fn chunk(self, chunk: &RestoreChunk) -> Result<Effect, StateError> {
        let Some(restore) = self.matching(&chunk.restore_id) else { return Ok(self.failed()) };
        let chunk = chunk.chunk.as_ref().expect("validation requires a chunk");
        match restore.step(chunk, self.now_ms) {
            Step::Accepted(next, writes) => {
                self.shared.engine.write_in_parts(writes)?;
                Ok(Effect::applied(self.id.index, Some(next)))
            }
            Step::Duplicate => Ok(Effect::applied(self.id.index, self.restore)),
            Step::Invalid => Ok(Effect::only(Outcome::RestoreFailed, None)),
        }
    }

    fn commit(self, commit: &RestoreCommit) -> Result<Effect, StateError> {
        let Some(restore) = self.matching(&commit.restore_id) else { return Ok(self.failed()) };
        let (generation, live_bytes) = (restore.generation(), restore.staged_bytes);
        let Some((count, mut hash)) = restore.verified_totals() else {
            return Ok(Effect::only(Outcome::RestoreFailed, None));
        };
        let record = epoch::read(self.changes)?;
        let raised = epoch::newest(&record) + 1;
        let change = EpochChange {
            epoch: raised,
            cause: Cause::Restored as i32,
            log_id: Some(self.id),
            stamped_ms: super::stamp::time_of(self.now_ms),
            survivor: 0,
        };
        let epochs = Record { revision: self.id.index, value: epoch::append(record, change) };
        hash.add(&key::epoch(), epochs.revision, &epochs.value);
        let replacement = Replacement { generation, hash, count: count + 1, live_bytes, epochs };
        let effect = Effect::applied(self.id.index, None);
        Ok(Effect { epoch: Some(raised), replacement: Some(replacement), ..effect })
    }

    fn abort(self, restore_id: &Bytes) -> Effect {
        match self.matching(restore_id) {
            Some(_) => Effect::applied(self.id.index, None),
            None => self.failed(),
        }
    }

    fn matching(&self, restore_id: &Bytes) -> Option<&Restore> {
        self.restore.as_deref().filter(|restore| restore.restore_id == *restore_id)
    }

    /// Rejects a step with the wrong restore ID. The restore in progress, if any, continues.
    fn failed(self) -> Effect {
        Effect::only(Outcome::RestoreFailed, self.restore)
    }
}
