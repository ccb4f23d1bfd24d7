//! Writes a snapshot file and verifies it by reading it back.

use std::sync::Arc;

use prost::Message;

use super::frame::{self, FILE_HEADER_BYTES, Kind};
use super::reader::SnapshotReader;
use super::verifier::ChunkVerifier;
use super::{DIRECTORY, Name, SnapshotError, SnapshotStore, damaged};
use crate::disk::{File, Open};
use crate::v1::{SnapshotChunk, SnapshotHeader};

pub(super) const SUFFIX: &str = ".tmp";
/// Bytes written between two syncs. Syncing a large snapshot at once would fill the page cache and
/// stall other disk users, above all the log writer.
const SYNC_BYTES: u64 = 4 << 20;

/// A snapshot under a temporary name. Dropping it unfinished deletes the file.
pub(super) struct SnapshotWriter {
    store: SnapshotStore,
    path: String,
    name: Name,
    file: Arc<dyn File>,
    offset: u64,
    /// The file is synced and verified up to this offset.
    synced: u64,
    /// Verifies the synced part. `None` before the first sync.
    read_back: Option<SnapshotReader>,
    header: SnapshotHeader,
    verifier: ChunkVerifier,
    finished: bool,
}

impl SnapshotWriter {
    /// Creates the file. Reading it back checks the hash of all records (the state hash), so
    /// `verifier` need not.
    pub(super) fn begin(
        store: &SnapshotStore,
        header: SnapshotHeader,
        sequence: u64,
        verifier: ChunkVerifier,
    ) -> Result<Self, SnapshotError> {
        let path = format!("{DIRECTORY}/{sequence:020}{SUFFIX}");
        let index = header.last_log_id.map_or(0, |id| id.index);
        let file = store.disk.open(&path, Open::New)?;
        let mut writer = Self {
            store: store.clone(),
            path,
            name: Name { index, sequence },
            file,
            offset: FILE_HEADER_BYTES as u64,
            synced: 0,
            read_back: None,
            header,
            verifier,
            finished: false,
        };
        writer.file.write_at(0, &frame::file_header())?;
        let header = writer.header.clone();
        writer.put(Kind::Header, &header)?;
        Ok(writer)
    }

    pub(super) fn push(&mut self, chunk: &SnapshotChunk) -> Result<(), SnapshotError> {
        self.verifier.push(chunk).map_err(|what| damaged(&self.path, what))?;
        self.put(Kind::Chunk, chunk)
    }

    pub(super) fn finish(mut self) -> Result<SnapshotReader, SnapshotError> {
        self.verifier.finish(&self.header).map_err(|what| damaged(&self.path, what))?;
        let trailer = self.verifier.trailer();
        self.put(Kind::Trailer, &trailer)?;
        self.sync()?;
        self.store.install(&self.path, self.name)?;
        self.finished = true;
        SnapshotReader::open(Arc::clone(&self.file), &self.name.path())
    }

    fn put(&mut self, kind: Kind, message: &impl Message) -> Result<(), SnapshotError> {
        let bytes = frame::encode(kind, message, self.offset)
            .ok_or_else(|| damaged(&self.path, "a chunk is too long"))?;
        self.file.write_at(self.offset, &bytes)?;
        self.offset += bytes.len() as u64;
        if self.offset - self.synced >= SYNC_BYTES {
            self.sync()?;
        }
        Ok(())
    }

    /// Syncs the new data and reads it back from disk. Verifying it all at the end would cause a
    /// burst of CPU and disk load.
    fn sync(&mut self) -> Result<(), SnapshotError> {
        self.file.sync()?;
        self.file.drop_cache();
        let mut reader = match self.read_back.take() {
            Some(reader) => reader,
            None => SnapshotReader::open(Arc::clone(&self.file), &self.path)?
                .with_verifier(ChunkVerifier::with_state_hash().trusting_digests()),
        };
        reader.read_to(self.offset)?;
        self.read_back = Some(reader);
        self.synced = self.offset;
        Ok(())
    }
}

impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        if !self.finished {
            self.store.remove(&self.path);
        }
    }
}

/// Stores a snapshot received from a peer. Dropping it unfinished deletes the partial file.
pub struct SnapshotReceiver {
    writer: SnapshotWriter,
}

impl SnapshotReceiver {
    pub(super) fn new(writer: SnapshotWriter) -> Self {
        Self { writer }
    }

    /// Appends the next chunk.
    ///
    /// # Errors
    /// [`SnapshotError::Damaged`] if the chunk does not follow the previous one, or any I/O error.
    pub fn push(&mut self, chunk: SnapshotChunk) -> Result<(), SnapshotError> {
        self.writer.push(&chunk)
    }

    /// Syncs the file, verifies its record count and the hash of its records, and adds it to the
    /// store. It becomes the newest snapshot unless another has a higher index.
    ///
    /// # Errors
    /// [`SnapshotError::Damaged`] if it is incomplete or corrupt, or any I/O error. The existing
    /// snapshots are then unchanged.
    pub fn finish(self) -> Result<SnapshotReader, SnapshotError> {
        self.writer.finish()
    }
}
