//! The bytes of a snapshot file, produced without writing to disk.

use std::io::{self, Cursor, Read};

use bytes::Bytes;

use super::frame::{self, FILE_HEADER_BYTES, Kind};
use super::verifier::ChunkVerifier;
use super::{SnapshotError, damaged};
use crate::state::Export;
use crate::v1::SnapshotHeader;

/// Encodes an [`Export`] as it is read. The state keeps the export's old record versions until the
/// stream is dropped.
pub struct SnapshotStream {
    frames: Frames,
    unread: Cursor<Vec<u8>>,
    file_bytes: u64,
}

impl SnapshotStream {
    /// Reads the whole export once, to verify it and to measure its length.
    ///
    /// # Errors
    /// An export error, or [`SnapshotError::Damaged`] if the records do not match the state hash.
    pub fn new(export: Export, cluster_id: &[u8]) -> Result<Self, SnapshotError> {
        let id = export.header().last_log_id.unwrap_or_default();
        let header = SnapshotHeader {
            cluster_id: Bytes::copy_from_slice(cluster_id),
            snapshot_id: format!("{}-{}-{}-0", id.term, id.leader_id, id.index),
            ..export.header().clone()
        };
        let mut measured = Frames::new(export, header);
        while measured.next_frame()?.is_some() {}
        Ok(Self {
            file_bytes: measured.offset,
            frames: Frames::new(measured.export, measured.header),
            unread: Cursor::new(frame::file_header().to_vec()),
        })
    }

    /// The snapshot's header.
    #[must_use]
    pub fn header(&self) -> &SnapshotHeader {
        &self.frames.header
    }

    /// The length of the whole stream.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.file_bytes
    }
}

impl Read for SnapshotStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.position() == self.unread.get_ref().len() as u64 {
            let frame = self.frames.next_frame().map_err(io::Error::other)?;
            self.unread = Cursor::new(frame.unwrap_or_default());
        }
        self.unread.read(buffer)
    }
}

/// One verified pass over an export.
struct Frames {
    export: Export,
    header: SnapshotHeader,
    verifier: ChunkVerifier,
    offset: u64,
    has_ended: bool,
}

impl Frames {
    fn new(mut export: Export, header: SnapshotHeader) -> Self {
        export.rewind();
        let verifier = ChunkVerifier::with_state_hash().trusting_digests();
        Self { export, header, verifier, offset: FILE_HEADER_BYTES as u64, has_ended: false }
    }

    fn next_frame(&mut self) -> Result<Option<Vec<u8>>, SnapshotError> {
        if self.has_ended {
            return Ok(None);
        }
        let frame = if self.offset == FILE_HEADER_BYTES as u64 {
            frame::encode(Kind::Header, &self.header, self.offset)
        } else if let Some(chunk) = self.export.next_chunk()? {
            self.verifier.push(&chunk).map_err(|what| damaged(NAME, what))?;
            frame::encode(Kind::Chunk, &chunk, self.offset)
        } else {
            self.verifier.finish(&self.header).map_err(|what| damaged(NAME, what))?;
            self.has_ended = true;
            frame::encode(Kind::Trailer, &self.verifier.trailer(), self.offset)
        };
        let frame = frame.ok_or_else(|| damaged(NAME, "a chunk is too long"))?;
        self.offset += frame.len() as u64;
        Ok(Some(frame))
    }
}

/// Replaces the file name in errors.
const NAME: &str = "the exported state";
