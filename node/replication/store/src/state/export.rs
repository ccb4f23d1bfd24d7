//! Exports a consistent copy of the state while entries continue to be applied.
//!
//! An export reads every record from one [`View`], fixed at one log index, in key order. Its chunks
//! form a hash chain: `digest(n) = SHA-256(digest(n - 1) ‖ record ‖ …)`. Each record is
//! length-prefixed, and the chain starts with 32 zero bytes.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use ring::digest;

use super::key;
use super::key_filter::KeyFilter;
use super::record::SNAPSHOT_FORMAT;
use super::shared::{Scanned, Shared};
use super::types::StateError;
use super::view::View;
use crate::v1::{SnapshotChunk, SnapshotHeader, SnapshotRecord};

/// A copy of the state at one revision, chunk by chunk.
pub struct Export {
    shared: Arc<Shared>,
    view: View,
    pub(super) header: SnapshotHeader,
    /// The keys that remain to be read. `None` at the end.
    rest: Option<Range<Bytes>>,
    ready: VecDeque<(Bytes, Scanned)>,
    number: u64,
    digest: ChunkDigest,
    /// The next Bloom filter over the state's keys. An export visits every key, so it fills the
    /// filter as a side effect.
    filter: Arc<KeyFilter>,
}

/// A chunk's digest in its snapshot's hash chain.
pub type ChunkDigest = [u8; 32];

/// The initial value of the hash chain, before the first chunk.
pub const CHUNK_DIGEST_FIRST: ChunkDigest = [0; 32];

/// The digest of a chunk with these records, given the previous chunk's digest.
#[must_use]
pub fn derive_chunk_digest(previous: &ChunkDigest, records: &[SnapshotRecord]) -> ChunkDigest {
    let mut context = digest::Context::new(&digest::SHA256);
    context.update(previous);
    let mut buffer = Vec::new();
    for record in records {
        buffer.clear();
        record.encode_length_delimited(&mut buffer).expect("a vector grows as needed");
        context.update(&buffer);
    }
    let mut bytes = [0; 32];
    bytes.copy_from_slice(context.finish().as_ref());
    bytes
}

impl Export {
    pub(crate) fn begin(shared: &Arc<Shared>) -> Result<Self, StateError> {
        // Block applies, so that the view and the header describe the same log index.
        let _applier = shared.apply_lock();
        if shared.read().position.restore.is_some() {
            return Err(StateError::Restoring);
        }
        let filter = shared.write().begin_filter();
        let view = View::open_for_export(shared);
        let memory = shared.read();
        let position = &memory.position;
        let header = SnapshotHeader {
            format: SNAPSHOT_FORMAT,
            cluster_id: Bytes::new(),
            last_log_id: position.log_id,
            membership: position.membership.clone(),
            stamped_ms: position.stamped_ms,
            state_hash: Bytes::copy_from_slice(&position.hash.value().0),
            record_count: position.record_count,
            snapshot_id: String::new(),
            epoch: position.epoch(),
        };
        drop(memory);
        Ok(Self {
            shared: Arc::clone(shared),
            view,
            header,
            rest: Some(key::everything()),
            ready: VecDeque::new(),
            number: 0,
            digest: CHUNK_DIGEST_FIRST,
            filter,
        })
    }

    /// The snapshot's header. The caller must fill in `cluster_id` and `snapshot_id`.
    #[must_use]
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// The next chunk of about 256 KiB, or `None` at the end.
    ///
    /// # Errors
    /// [`StateError::ViewExpired`] if the old record versions that it needs were discarded, in
    /// which case start a new export. Otherwise a read error or corruption.
    pub fn next_chunk(&mut self) -> Result<Option<SnapshotChunk>, StateError> {
        let mut records = Vec::new();
        let mut bytes = 0;
        while bytes < CHUNK_BYTES
            && let Some(record) = self.next_record()?
        {
            bytes += record.encoded_len();
            records.push(record);
        }
        if records.is_empty() {
            self.shared.write().activate_filter(&self.filter);
            return Ok(None);
        }
        self.digest = derive_chunk_digest(&self.digest, &records);
        let number = self.number;
        self.number += 1;
        Ok(Some(SnapshotChunk { number, records, digest: Bytes::copy_from_slice(&self.digest) }))
    }

    /// Starts again at the first chunk of the same revision.
    pub(crate) fn rewind(&mut self) {
        self.ready.clear();
        (self.rest, self.number, self.digest) = (Some(key::everything()), 0, CHUNK_DIGEST_FIRST);
    }

    fn next_record(&mut self) -> Result<Option<SnapshotRecord>, StateError> {
        while self.ready.is_empty()
            && let Some(range) = &self.rest
        {
            // Advance `rest` only after a successful read, so that an error does not look like the
            // end.
            let page = self.view.page(range, PAGE_RECORDS)?;
            self.ready.extend(page.found);
            self.rest = page.next.map(|next| next..range.end.clone());
        }
        let Some((key, found)) = self.ready.pop_front() else { return Ok(None) };
        self.filter.add(&key);
        let record = self.view.complete(&key, found)?;
        Ok(Some(SnapshotRecord { key, revision: record.revision, value: record.value }))
    }
}

/// A chunk is closed once its records take this much.
const CHUNK_BYTES: usize = 256 << 10;
/// Records fetched per scan. A scan reads only the start of each value, so its result takes at most
/// 512 KiB of memory.
const PAGE_RECORDS: usize = 128;
