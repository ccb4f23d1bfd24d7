//! Reads a snapshot file: a header, *chunks* of records and a trailer, each in a checksummed
//! *frame*. A chunk's *digest* covers its records and the previous chunk's digest.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::frame::{self, FILE_HEADER_BYTES, Frame, Kind, Trailer};
use super::verifier::ChunkVerifier;
use super::{SnapshotError, damaged};
use crate::disk::File;
use crate::state::SNAPSHOT_FORMAT;
use crate::v1::{SnapshotChunk, SnapshotHeader};

/// The file is evicted from the page cache each time this many bytes have been read.
const EVICT_BYTES: u64 = 8 << 20;

/// Reads a stored snapshot chunk by chunk. A clone continues from the same position.
#[derive(Clone)]
pub struct SnapshotReader {
    file: Arc<dyn File>,
    path: String,
    header: SnapshotHeader,
    begin: u64,
    offset: u64,
    verifier: ChunkVerifier,
    ended: bool,
}

impl std::fmt::Debug for SnapshotReader {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("SnapshotReader").field("path", &self.path).finish_non_exhaustive()
    }
}

impl SnapshotReader {
    pub(super) fn open(file: Arc<dyn File>, path: &str) -> Result<Self, SnapshotError> {
        frame::check_file_header(file.as_ref(), path)?;
        let first = frame::decode(file.as_ref(), path, FILE_HEADER_BYTES as u64)?;
        if first.kind != Kind::Header as u8 {
            return Err(damaged(path, "it does not begin with its header"));
        }
        let header: SnapshotHeader = parse(path, first.body)?;
        if header.format != SNAPSHOT_FORMAT {
            return Err(SnapshotError::Newer { file: path.to_owned(), format: header.format });
        }
        Ok(Self {
            header,
            file,
            path: path.to_owned(),
            begin: first.end,
            offset: first.end,
            verifier: ChunkVerifier::without_state_hash(),
            ended: false,
        })
    }

    /// The snapshot's header.
    #[must_use]
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// The size of the snapshot's file.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn file_bytes(&self) -> std::io::Result<u64> {
        self.file.len()
    }

    /// The next chunk, or `None` at the end.
    ///
    /// # Errors
    /// [`SnapshotError::Damaged`] if the file is corrupt, or any I/O error.
    pub fn next_chunk(&mut self) -> Result<Option<SnapshotChunk>, SnapshotError> {
        if self.ended {
            return Ok(None);
        }
        let Frame { kind, body, end } = frame::decode(self.file.as_ref(), &self.path, self.offset)?;
        if self.offset / EVICT_BYTES != end / EVICT_BYTES {
            // A snapshot is read only once, so leave the page cache to the state machine.
            self.file.drop_cache();
        }
        self.offset = end;
        if kind == Kind::Chunk as u8 {
            let chunk: SnapshotChunk = parse(&self.path, body)?;
            self.verifier.push(&chunk).map_err(|what| damaged(&self.path, what))?;
            return Ok(Some(chunk));
        }
        if kind != Kind::Trailer as u8 {
            return Err(damaged(&self.path, format!("a frame has the unknown kind {kind}")));
        }
        self.check_end(&parse(&self.path, body)?)?;
        self.ended = true;
        Ok(None)
    }

    /// The values of the unread records with these keys. The reader's position does not change.
    ///
    /// # Errors
    /// As [`Self::next_chunk`], except that the chain of digests is not checked.
    pub fn find_values(&self, keys: &[Bytes]) -> Result<BTreeMap<Bytes, Bytes>, SnapshotError> {
        let found = self.find_records(keys)?.into_iter();
        Ok(found.map(|record| (record.key, record.value)).collect())
    }

    /// [`Self::find_values`] with each record's revision, the index of the log entry that wrote it.
    ///
    /// # Errors
    /// As [`Self::find_values`].
    pub fn find_records(
        &self,
        keys: &[Bytes],
    ) -> Result<Vec<crate::v1::SnapshotRecord>, SnapshotError> {
        let (mut found, mut offset) = (Vec::new(), self.offset);
        while !self.ended && found.len() < keys.len() {
            let Frame { kind, body, end } = frame::decode(self.file.as_ref(), &self.path, offset)?;
            if kind != Kind::Chunk as u8 {
                break;
            }
            let chunk: SnapshotChunk = parse(&self.path, body)?;
            let wanted = chunk.records.into_iter().filter(|record| keys.contains(&record.key));
            found.extend(wanted);
            offset = end;
        }
        Ok(found)
    }

    /// Rewinds the reader and stops checking chunk digests. The caller must check them itself, as
    /// [`crate::state::Import`] does.
    #[must_use]
    pub fn danger_unchecked(self) -> Self {
        self.with_verifier(ChunkVerifier::without_state_hash().trusting_digests())
    }

    /// Rewinds the reader and checks chunks with `verifier`.
    pub(super) fn with_verifier(mut self, verifier: ChunkVerifier) -> Self {
        self.rewind(verifier);
        self
    }

    /// Reads and verifies the frames up to `end`, which must be a frame boundary.
    pub(super) fn read_to(&mut self, end: u64) -> Result<(), SnapshotError> {
        while self.offset < end {
            self.next_chunk()?;
        }
        Ok(())
    }

    /// Verifies the whole file, then rewinds.
    pub(super) fn verify(&mut self, verifier: ChunkVerifier) -> Result<(), SnapshotError> {
        self.rewind(verifier);
        while self.next_chunk()?.is_some() {}
        self.rewind(ChunkVerifier::without_state_hash());
        Ok(())
    }

    fn rewind(&mut self, verifier: ChunkVerifier) {
        self.offset = self.begin;
        self.verifier = verifier;
        self.ended = false;
    }

    fn check_end(&self, trailer: &Trailer) -> Result<(), SnapshotError> {
        if *trailer != self.verifier.trailer() {
            return Err(damaged(&self.path, "its trailer does not match its chunks"));
        }
        if self.file.len()? != self.offset {
            return Err(damaged(&self.path, "unexpected data after the trailer"));
        }
        self.verifier.finish(&self.header).map_err(|what| damaged(&self.path, what))
    }
}

fn parse<M: Message + Default>(path: &str, body: bytes::Bytes) -> Result<M, SnapshotError> {
    M::decode(body).map_err(|_| damaged(path, "a frame does not decode"))
}
