//! Restores a backup through the Raft log.
//!
//! The backup's records are staged in a separate *generation* (a key prefix in the storage engine),
//! and the restore's last entry makes that generation live. The progress, [`Restore`], is part of
//! the state's metadata, so every flush writes it atomically with the records.
//!
//! A chunk's records are written to the engine **before** its entry counts as applied. After a
//! crash, the metadata therefore never refers to a missing record. Records beyond the recorded
//! progress are deleted at the next start, and staged again when the log is replayed.
//!
//! Two hashes are accumulated. One covers the records as received, and must match the backup's
//! header. The other covers the staged rows and directories at their new revision, and becomes the
//! state hash.
//!
//! The *cluster time* is the clock that the leader stamps into log entries.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::engine::{StateEngine, Writes};
use super::export::{CHUNK_DIGEST_FIRST, ChunkDigest, derive_chunk_digest};
use super::hash::{SetHash, StateHash};
use super::key;
use super::limits::VALUE_BYTES_MAX;
use super::record::{GENERATION_MAX, Generation, Record};
use super::types::StateError;
use crate::v1::{RestoreBegin, SnapshotChunk, SnapshotRecord};

/// A restore is aborted after this much cluster time without one of its entries.
pub const RESTORE_IDLE_MS_MAX: u64 = 60_000;

/// The progress of a restore.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Restore {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) restore_id: Bytes,
    #[prost(uint32, tag = "2")]
    generation: u32,
    /// The index of the restore's first entry, which becomes the revision of every staged record.
    #[prost(uint64, tag = "3")]
    begin_index: u64,
    /// The cluster time of the restore's latest entry.
    #[prost(uint64, tag = "4")]
    last_step_ms: u64,
    #[prost(uint64, tag = "5")]
    next_number: u64,
    #[prost(bytes = "bytes", tag = "6")]
    digest: Bytes,
    /// The last key received. Empty before the first chunk.
    #[prost(bytes = "bytes", tag = "7")]
    last_key: Bytes,
    /// The totals in the backup's header.
    #[prost(message, required, tag = "8")]
    expected: Totals,
    /// The backup's last log index. No record may have a higher revision.
    #[prost(uint64, tag = "9")]
    newest: u64,
    /// The totals of the records received so far.
    #[prost(message, required, tag = "10")]
    received: Totals,
    /// The totals of the records staged so far.
    #[prost(message, required, tag = "11")]
    staged: Totals,
    /// Their size in a snapshot.
    #[prost(uint64, tag = "12")]
    pub(crate) staged_bytes: u64,
}

/// The count and hash of a set of records.
#[derive(Clone, PartialEq, Message)]
struct Totals {
    #[prost(uint64, tag = "1")]
    records: u64,
    #[prost(bytes = "bytes", tag = "2")]
    hash: Bytes,
}

/// The result of applying a chunk.
pub(crate) enum Step {
    /// The chunk is valid. The writes must reach the engine before the entry counts as applied.
    Accepted(Arc<Restore>, Writes),
    /// The chunk repeats the previous one, because its proposer retried.
    Duplicate,
    /// The chunk is invalid or out of order, so the restore cannot succeed.
    Invalid,
}

impl Restore {
    /// **`begin` must have passed [`validate`](super::validate).**
    pub(crate) fn begin(
        begin: &RestoreBegin,
        generation: Generation,
        index: u64,
        now_ms: u64,
    ) -> Self {
        let header = begin.header.clone().unwrap_or_default();
        Self {
            restore_id: begin.restore_id.clone(),
            generation: u32::from(generation.0),
            begin_index: index,
            last_step_ms: now_ms,
            next_number: 0,
            digest: Bytes::from_static(&CHUNK_DIGEST_FIRST),
            last_key: Bytes::new(),
            expected: Totals { records: header.record_count, hash: header.state_hash },
            newest: header.last_log_id.map_or(0, |id| id.index),
            received: Totals::of(0, &SetHash::default()),
            staged: Totals::of(0, &SetHash::default()),
            staged_bytes: 0,
        }
    }

    pub(crate) fn generation(&self) -> Generation {
        Generation(u8::try_from(self.generation).expect("validated when it was loaded or created"))
    }

    /// Whether progress that was loaded from metadata is well-formed.
    pub(crate) fn is_well_formed(&self) -> bool {
        (1..=u32::from(GENERATION_MAX)).contains(&self.generation)
            && self.digest.len() == size_of::<ChunkDigest>()
            && self.received.set_hash().is_some()
            && self.staged.set_hash().is_some()
    }

    /// Whether the restore has been idle for longer than [`RESTORE_IDLE_MS_MAX`].
    pub(crate) fn has_timed_out(&self, now_ms: u64) -> bool {
        now_ms > self.last_step_ms.saturating_add(RESTORE_IDLE_MS_MAX)
    }

    /// Verifies the next chunk and prepares its writes.
    pub(crate) fn step(&self, chunk: &SnapshotChunk, now_ms: u64) -> Step {
        if chunk.number.checked_add(1) == Some(self.next_number) && chunk.digest == self.digest {
            return Step::Duplicate;
        }
        match self.stage(chunk, now_ms) {
            Some((next, writes)) => Step::Accepted(Arc::new(next), writes),
            None => Step::Invalid,
        }
    }

    fn stage(&self, chunk: &SnapshotChunk, now_ms: u64) -> Option<(Self, Writes)> {
        let digest = derive_chunk_digest(&self.chain()?, &chunk.records);
        if chunk.number != self.next_number || chunk.digest != digest[..] {
            return None;
        }
        let (mut received, mut staged) = (self.received.set_hash()?, self.staged.set_hash()?);
        let (mut staged_count, mut last_key) = (self.staged.records, self.last_key.clone());
        let mut staged_bytes = self.staged_bytes;
        let mut writes = Writes::with_capacity(chunk.records.len());
        for record in &chunk.records {
            check_record(&last_key, self.newest, record).ok()?;
            received.add_record(record);
            if key::is_tree_key(&record.key) {
                let rewritten = Record { revision: self.begin_index, value: record.value.clone() };
                staged.add(&record.key, rewritten.revision, &rewritten.value);
                staged_count += 1;
                staged_bytes += rewritten.snapshot_bytes(&record.key);
                self.generation().write(&mut writes, &record.key, None, Some(&rewritten));
            }
            last_key.clone_from(&record.key);
        }
        let received = Totals::of(self.received.records + chunk.records.len() as u64, &received);
        let next = Self {
            last_step_ms: now_ms,
            next_number: self.next_number + 1,
            digest: Bytes::copy_from_slice(&digest),
            // Copy the key, because a slice would keep the whole chunk in memory.
            last_key: Bytes::copy_from_slice(&last_key),
            received,
            staged: Totals::of(staged_count, &staged),
            staged_bytes,
            ..self.clone()
        };
        Some((next, writes))
    }

    /// The count and hash of the staged records, if the received records match the backup's header.
    pub(crate) fn verified_totals(&self) -> Option<(u64, SetHash)> {
        if self.received != self.expected {
            return None;
        }
        Some((self.staged.records, self.staged.set_hash()?))
    }

    /// The count and hash of the records staged so far, and the last key received.
    pub(crate) fn staged(&self) -> Option<(u64, SetHash, &Bytes)> {
        Some((self.staged.records, self.staged.set_hash()?, &self.last_key))
    }

    fn chain(&self) -> Option<ChunkDigest> {
        self.digest.as_ref().try_into().ok()
    }
}

impl Totals {
    fn of(records: u64, hash: &SetHash) -> Self {
        Self { records, hash: Bytes::copy_from_slice(&hash.value().0) }
    }

    fn set_hash(&self) -> Option<SetHash> {
        let hash = self.hash.as_ref().try_into().ok()?;
        Some(SetHash::from_value(&StateHash(hash)))
    }
}

/// Checks a snapshot record's key, order, size and revision. `last` is the previous key, or empty
/// for the first record. `newest` is the snapshot's last log index.
pub(crate) fn check_record(
    last: &[u8],
    newest: u64,
    record: &SnapshotRecord,
) -> Result<(), &'static str> {
    if last >= &record.key[..] || !key::is_well_formed(&record.key) {
        return Err("its keys are not in order");
    }
    if record.value.len() > VALUE_BYTES_MAX || !(1..=newest).contains(&record.revision) {
        return Err("a record is out of bounds");
    }
    Ok(())
}

/// Finds an empty generation that is neither `current` nor `taken`.
pub(crate) fn free_generation(
    engine: &dyn StateEngine,
    current: Generation,
    taken: &std::collections::BTreeSet<Generation>,
) -> Result<Option<Generation>, StateError> {
    let after = (current.0 + 1..=GENERATION_MAX).chain(1..current.0).map(Generation);
    for generation in after.filter(|generation| !taken.contains(generation)) {
        let number = generation.0;
        if engine.range(&[number], &[number + 1], 1)?.is_empty() {
            return Ok(Some(generation));
        }
    }
    Ok(None)
}

/// The restore in progress, if any.
pub(crate) type ActiveRestore = Option<Arc<Restore>>;
