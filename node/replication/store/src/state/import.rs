//! Replaces the state with a snapshot.
//!
//! Chunks are staged in a separate generation (a key prefix in the storage engine) beside the live
//! state. Memory stays bounded, and a crash, error or cancellation leaves the live state unchanged.
//! After verification, one metadata write switches generations. Later flushes delete the old one.

use std::sync::Arc;

use bytes::Bytes;

use super::engine::Writes;
use super::epoch::{self, EPOCH_FIRST};
use super::export::{CHUNK_DIGEST_FIRST, ChunkDigest, derive_chunk_digest};
use super::hash::SetHash;
use super::key;
use super::key_filter::KeyFilter;
use super::record::{Generation, Record, SNAPSHOT_FORMAT};
use super::restore::check_record;
use super::shared::{ApplyState, Position, Shared};
use super::types::StateError;
use super::undo::Undo;
use crate::v1::{SnapshotChunk, SnapshotHeader, SnapshotRecord};

/// An import in progress. Dropping it leaves the state unchanged.
pub struct Import {
    shared: Arc<Shared>,
    header: SnapshotHeader,
    generation: Generation,
    hash: SetHash,
    count: u64,
    live_bytes: u64,
    next_number: u64,
    digest: ChunkDigest,
    last_key: Bytes,
    /// The epoch, which counts restores and quorum recoveries, according to the imported records.
    epoch: u64,
    /// A Bloom filter over the imported keys.
    filter: Arc<KeyFilter>,
}

impl Import {
    pub(crate) fn begin(shared: &Arc<Shared>, header: SnapshotHeader) -> Result<Self, StateError> {
        if header.format != SNAPSHOT_FORMAT {
            let what =
                format!("its format is {}, this version supports {SNAPSHOT_FORMAT}", header.format);
            return Err(StateError::Snapshot(what));
        }
        let generation = shared.reserve_generation()?;
        let filter = Arc::new(KeyFilter::with_capacity(header.record_count));
        Ok(Self {
            shared: Arc::clone(shared),
            header,
            generation,
            hash: SetHash::default(),
            count: 0,
            live_bytes: 0,
            next_number: 0,
            digest: CHUNK_DIGEST_FIRST,
            last_key: Bytes::new(),
            epoch: EPOCH_FIRST,
            filter,
        })
    }

    /// Checks the chunk's number and digest, and stages its records.
    ///
    /// # Errors
    /// [`StateError::Snapshot`] if the chunk does not follow the previous one.
    pub fn push(&mut self, chunk: SnapshotChunk) -> Result<(), StateError> {
        if chunk.number != self.next_number {
            let what = format!("received chunk {} instead of {}", chunk.number, self.next_number);
            return Err(StateError::Snapshot(what));
        }
        let digest = derive_chunk_digest(&self.digest, &chunk.records);
        if chunk.digest != digest[..] {
            let what = format!("chunk {} does not match its digest", chunk.number);
            return Err(StateError::Snapshot(what));
        }
        let mut writes = Writes::with_capacity(chunk.records.len());
        for record in chunk.records {
            self.stage_record(&mut writes, record)?;
        }
        self.shared.engine.write_in_parts(writes)?;
        self.digest = digest;
        self.next_number += 1;
        Ok(())
    }

    /// Verifies the records' count, hash and epoch against the header, then replaces the state.
    /// Open [`View`](super::View)s expire.
    ///
    /// # Errors
    /// [`StateError::Snapshot`] if the records do not match the header. The state is then
    /// unchanged.
    pub fn finish(self) -> Result<(), StateError> {
        if self.count != self.header.record_count {
            let what = format!("received {} of {} records", self.count, self.header.record_count);
            return Err(StateError::Snapshot(what));
        }
        if self.hash.value().0[..] != self.header.state_hash[..] {
            return Err(StateError::Snapshot("its records do not match its state hash".into()));
        }
        if self.epoch != self.header.epoch.max(EPOCH_FIRST) {
            return Err(StateError::Snapshot("its epoch record does not match its header".into()));
        }
        self.switch()
    }

    fn stage_record(
        &mut self,
        writes: &mut Writes,
        record: SnapshotRecord,
    ) -> Result<(), StateError> {
        let newest = self.header.last_log_id.map_or(0, |id| id.index);
        check_record(&self.last_key, newest, &record)
            .map_err(|what| StateError::Snapshot(what.into()))?;
        self.hash.add_record(&record);
        self.filter.add(&record.key);
        self.count += 1;
        let SnapshotRecord { key, revision, value } = record;
        let record = Record { revision, value };
        self.live_bytes += record.snapshot_bytes(&key);
        if key == key::epoch() {
            self.epoch = epoch::newest(&epoch::decode(Some(&record))?);
        }
        self.generation.write(writes, &key, None, Some(&record));
        self.last_key = key;
        Ok(())
    }

    fn switch(&self) -> Result<(), StateError> {
        // Flush most of the data before taking the locks that block applies.
        self.shared.engine.flush()?;
        let mut applier = self.shared.apply_lock();
        let _flusher = self.shared.flush_lock();
        let position = Position {
            log_id: self.header.last_log_id,
            membership: self.header.membership.clone(),
            stamped_ms: self.header.stamped_ms,
            hash: self.hash,
            record_count: self.count,
            live_bytes: self.live_bytes,
            epoch: self.epoch,
            restore: None,
        };
        // The staged records must reach the disk before the metadata that makes them live.
        self.shared.engine.flush()?;
        self.shared.write_meta(&position.meta(self.generation))?;

        let mut memory = self.shared.write();
        memory.replace(self.generation, position, Undo::new(self.shared.config.undo_bytes_max));
        memory.filter = Some(Arc::clone(&self.filter));
        memory.unflushed = false;
        memory.checkpoints.clear();
        memory.record_checkpoint();
        *applier = ApplyState::default();
        Ok(())
    }
}

impl Drop for Import {
    fn drop(&mut self) {
        let _flusher = self.shared.flush_lock();
        let mut memory = self.shared.write();
        if memory.staging.remove(&self.generation) {
            memory.garbage = true;
        }
    }
}
