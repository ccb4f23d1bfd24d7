//! The port to an ordered map that keeps the state on disk.

#[cfg(test)]
pub(super) mod interrupted;
#[cfg(any(test, feature = "testing"))]
pub(super) mod memory;
mod page_file;
pub(super) mod recent;
pub(super) mod redb;
pub(super) mod sled;
mod sled_files;
mod sled_watch;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use self::redb::RedbEngine;
use self::sled::SledEngine;

/// Pairs to write; a value of none deletes.
pub type Writes = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// The port to an ordered map that may lose, tear or roll back what was not flushed.
///
/// Implementations: [`RedbEngine`] and [`SledEngine`], and `MemoryEngine` for
/// simulation.
pub trait StateEngine: Send + Sync + 'static {
    /// The value of a key.
    ///
    /// # Errors
    /// Where the engine cannot read.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;

    /// At most `limit` pairs with `from <= key < to`, ascending.
    ///
    /// # Errors
    /// Where the engine cannot read.
    #[expect(clippy::type_complexity, reason = "pairs of key and value")]
    fn range(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>, EngineError>;

    /// Applies all of `writes` (None deletes) as one batch: a crash leaves all of it or none, and a reader may see
    /// some of it until this returns.
    ///
    /// # Errors
    /// Where the engine cannot write; what it holds then is unknown.
    fn write(&self, writes: Writes) -> Result<(), EngineError>;

    /// How much one batch is meant to write. More costs less for each pair, and whoever waits for the
    /// batch waits longer.
    fn batch_bytes(&self) -> usize {
        BATCH_BYTES
    }

    /// As [`StateEngine::write`] for many pairs of which nothing counts before metadata names it:
    /// in several batches.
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

    /// Lets the disk catch up where it is far behind: the log has to get through to it, too. Promises
    /// nothing of what is there after a power cut.
    ///
    /// # Errors
    /// Where the engine cannot write.
    fn pace(&self) -> Result<(), EngineError> {
        Ok(())
    }

    /// Asks for what was written to reach the disk.
    ///
    /// # Errors
    /// Where the engine cannot write.
    fn flush(&self) -> Result<(), EngineError>;

    /// Checks the next part of what lies on the disk, and not of what is cached of it: about
    /// `bytes_max`, going on where the last call ended. An engine without files has nothing to
    /// check.
    ///
    /// # Errors
    /// Where the engine cannot read.
    fn verify(&self, bytes_max: usize) -> Result<Verified, EngineError> {
        let _ = bytes_max;
        Ok(Verified::Whole)
    }

    /// Whether anything that was read since it was opened turned out not to be what was written, by
    /// the engine's own checks. Then nothing that it holds is to be trusted at the next start.
    fn is_corrupted(&self) -> bool {
        false
    }

    /// Forgets everything.
    ///
    /// # Errors
    /// Where the engine cannot write.
    fn clear(&self) -> Result<(), EngineError>;

    /// What it takes on disk.
    fn size_bytes(&self) -> u64;
}

/// The library that keeps a node's state on disk. Nodes of one cluster may have different ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum EngineKind {
    /// A B-tree that keeps to the memory it is given.
    #[default]
    Redb,
    /// Its memory grows with the state.
    Sled,
}

impl EngineKind {
    /// Whose files a state's directory holds.
    #[must_use]
    pub fn found_in(directory: &Path) -> Option<Self> {
        [Self::Redb, Self::Sled].into_iter().find(|kind| directory.join(kind.file()).exists())
    }

    /// Where it keeps what it is given.
    pub(super) fn file(self) -> &'static str {
        match self {
            Self::Redb => redb::FILE,
            Self::Sled => sled::FILE,
        }
    }

    /// Opens or makes a database in `directory`, which keeps up to `cache_bytes` of its pages in memory.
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

/// Little enough for every engine.
const BATCH_BYTES: usize = 128 << 10;
/// What a pair counts for at least: a deletion takes few bytes, and time all the same.
const PAIR_BYTES: usize = 512;

/// What [`StateEngine::verify`] came to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verified {
    /// Nothing wrong yet; there is more.
    More,
    /// Everything was checked once.
    Whole,
    /// This is not what was written.
    Damaged(String),
}

/// An engine's failure, as text: no caller can tell engines apart.
#[derive(Debug, thiserror::Error)]
#[error("state engine: {0}; free disk space or rebuild the state")]
pub struct EngineError(pub String);
