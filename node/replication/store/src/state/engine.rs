//! The interface to the *engine*: the ordered key-value database that holds the state machine on
//! disk. A *batch* is the key-value *pairs* of one atomic write.

pub(super) mod cache;
#[cfg(test)]
pub(super) mod interrupted;
#[cfg(any(test, feature = "testing"))]
pub(super) mod memory;
mod page_file;
pub(super) mod redb;
pub(super) mod sled;
mod sled_files;
mod sled_watchdog;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use self::redb::RedbEngine;
use self::sled::SledEngine;

/// Key-value pairs to write. A value of `None` deletes the key.
pub type Writes = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// An ordered key-value store that may lose, tear or roll back unflushed writes.
///
/// It is implemented by [`RedbEngine`], [`SledEngine`] and, for the simulator, `MemoryEngine`.
pub trait StateEngine: Send + Sync + 'static {
    /// The value of a key.
    ///
    /// # Errors
    /// If the engine cannot read.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// At most `limit` pairs with `from <= key < to`, ascending.
    ///
    /// # Errors
    /// If the engine cannot read.
    #[expect(clippy::type_complexity, reason = "pairs of key and value")]
    fn range(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>, EngineError>;

    /// Applies `writes` as one batch, which is atomic across a process crash. Concurrent readers
    /// may see part of it until this returns.
    ///
    /// # Errors
    /// If the engine cannot write. Its contents are then unknown.
    fn write(&self, writes: Writes) -> Result<(), EngineError>;

    /// The target size of a batch. Larger batches cost less per pair, but block waiters longer.
    fn batch_bytes(&self) -> usize {
        BATCH_BYTES
    }

    /// Like [`StateEngine::write`], but in several batches and so not atomic. Use it for bulk data
    /// that is not yet part of the live state.
    ///
    /// # Errors
    /// As [`StateEngine::write`].
    fn write_in_parts(&self, writes: Writes) -> Result<(), EngineError> {
        let (mut part, mut bytes) = (Writes::new(), 0);
        for (key, value) in writes {
            bytes += key.len() + value.as_ref().map_or(0, Vec::len);
            part.push((key, value));
            if bytes >= self.batch_bytes() || part.len() >= self.batch_bytes() / PAIR_BYTES {
                self.write(std::mem::take(&mut part))?;
                self.pace()?;
                bytes = 0;
            }
        }
        if !part.is_empty() {
            self.write(part)?;
        }
        self.pace()
    }

    /// Throttles the writer until the disk has caught up, so that a backlog does not delay the Raft
    /// log's syncs. It guarantees no durability.
    ///
    /// # Errors
    /// If the engine cannot write.
    fn pace(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Requests that earlier writes reach the disk.
    ///
    /// # Errors
    /// If the engine cannot write.
    fn flush(&self) -> Result<(), EngineError>;

    /// Runs one step of returning unused space to the file system, and returns false if there was
    /// nothing to do. The stored data is about `live_bytes`, and copies may take `room_bytes`.
    ///
    /// # Errors
    /// If the engine cannot read or write.
    fn reclaim(&self, live_bytes: u64, room_bytes: u64) -> Result<bool, EngineError> {
        let _ = (live_bytes, room_bytes);
        Ok(false)
    }

    /// While set, a power cut loses no earlier write and tears no later one, which makes writes
    /// slow. Returns false if the engine cannot guarantee that.
    ///
    /// # Errors
    /// If the engine cannot write.
    fn set_durable(&self, is_durable: bool) -> Result<bool, EngineError> {
        let _ = is_durable;
        Ok(false)
    }

    /// Records the files' checksums for the next start. A later write only outdates that record.
    ///
    /// # Errors
    /// If the engine cannot write.
    fn close(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Whether opening the engine proved that its files were as [`StateEngine::close`] left them.
    fn was_closed(&self) -> bool {
        false
    }

    /// Whether opening the engine verified all its data against checksums. After a process crash,
    /// it then holds exactly what it held after some batch.
    fn was_verified(&self) -> bool {
        false
    }

    /// Verifies about `bytes_max` of the engine's files, bypassing caches. Each call continues
    /// where the last one ended. An engine without files has nothing to verify.
    ///
    /// # Errors
    /// If the engine cannot read.
    fn verify(&self, bytes_max: usize) -> Result<Verified, EngineError> {
        let _ = bytes_max;
        Ok(Verified::Whole)
    }

    /// Whether the engine's own checks have detected corruption since it was opened. If so, the
    /// next start must not trust its contents.
    fn is_corrupted(&self) -> bool {
        false
    }

    /// Deletes all data.
    ///
    /// # Errors
    /// If the engine cannot write.
    fn clear(&self) -> Result<(), EngineError>;

    /// The engine's size on disk.
    fn size_bytes(&self) -> u64;
}

/// The storage engine for a node's state. Nodes of one cluster may use different engines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum EngineKind {
    /// redb, a B-tree whose memory use is bounded by its cache size.
    #[default]
    Redb,
    /// sled, whose memory use grows with the state.
    Sled,
}

impl EngineKind {
    /// The engine whose files are in `directory`, if any.
    #[must_use]
    pub fn found_in(directory: &Path) -> Option<Self> {
        [Self::Redb, Self::Sled].into_iter().find(|kind| directory.join(kind.file()).exists())
    }

    /// The name of the engine's main file.
    pub(super) fn file(self) -> &'static str {
        match self {
            Self::Redb => redb::FILE,
            Self::Sled => sled::FILE,
        }
    }

    /// Opens or creates a database in `directory`, with a page cache of up to `cache_bytes`.
    pub(super) fn open(
        self,
        directory: &Path,
        cache_bytes: u64,
    ) -> Result<Arc<dyn StateEngine>, EngineError> {
        if Self::found_in(directory).is_some_and(|kind| kind != self) {
            return Err(EngineError("the state was written by another storage engine".to_owned()));
        }
        Ok(match self {
            Self::Redb => Arc::new(RedbEngine::open(directory, cache_bytes)?),
            Self::Sled => Arc::new(SledEngine::open(directory, cache_bytes)?),
        })
    }
}

/// The default batch size, which is small enough for every engine.
const BATCH_BYTES: usize = 128 << 10;
/// A pair counts as at least this many bytes of a batch. A deletion has few bytes, but still takes
/// time.
const PAIR_BYTES: usize = 512;

/// The result of one [`StateEngine::verify`] step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verified {
    /// No corruption so far, and more remains to be verified.
    More,
    /// A full pass has completed without finding corruption.
    Whole,
    /// Corruption was found, as described.
    Damaged(String),
}

/// An engine failure. It is only a message, so callers do not depend on a specific engine.
#[derive(Debug, thiserror::Error)]
#[error("state engine: {0}; free disk space or rebuild the state")]
pub struct EngineError(pub String);
