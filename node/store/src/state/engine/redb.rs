//! The engine that nodes have by default.
//!
//! redb is a copy-on-write B-tree in one file. It keeps as much in memory as it is told to, however
//! much there is. What it holds is derived state, so no commit waits for the disk: a process that
//! ends loses nothing that was written, and after a machine that did, whoever opens the state checks all
//! of it against the set hash.

use std::fs::{File, OpenOptions};
use std::path::Path;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use bytes::Bytes;
use redb::{
    AccessGuard, BackendError, Builder, Database, ReadOnlyTable, ReadableDatabase, ReadableTable,
    StorageBackend, StorageError, TableDefinition,
};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use super::page_file::PageFile;
use super::{EngineError, StateEngine, Verified, Writes};

/// redb in a directory of its own.
pub(crate) struct RedbEngine {
    db: Database,
    /// As the last write left it: to find the table anew for each reader costs more than the reading.
    pairs: RwLock<Arc<Pairs>>,
    file: Arc<PageFile>,
}

type Pairs = ReadOnlyTable<&'static [u8], &'static [u8]>;

impl RedbEngine {
    /// Opens or makes the database in `directory`, which is there. It keeps up to `cache_bytes` of it in memory.
    ///
    /// # Errors
    /// Where redb refuses. Damaged files may make it panic: the owner watches a crash marker.
    pub(crate) fn open(directory: &Path, cache_bytes: u64) -> Result<Self, EngineError> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let file = options.open(directory.join(FILE)).map_err(failure)?;
        lock(&file)?;
        let file = Arc::new(PageFile::new(file).map_err(failure)?);
        let mut builder = Builder::new();
        builder.set_cache_size(usize::try_from(cache_bytes).unwrap_or(usize::MAX));
        // Also where it was closed: what was damaged since would be taken for good.
        builder.set_check_integrity_on_open(true);
        let db = builder.create_with_backend(Unsynced(Arc::clone(&file))).map_err(failure)?;
        let transaction = db.begin_write().map_err(failure)?;
        transaction.open_table(PAIRS).map_err(failure)?;
        transaction.commit().map_err(failure)?;
        let pairs = RwLock::new(Arc::new(newest(&db)?));
        Ok(Self { db, pairs, file })
    }

    fn pairs(&self) -> Arc<Pairs> {
        Arc::clone(&self.pairs.read().expect("nothing panics while it replaces the table"))
    }

    fn show_newest(&self) -> Result<(), EngineError> {
        // Locked first: of two that write at a time the later one shows its table last.
        let mut pairs = self.pairs.write().expect("nothing panics while it replaces the table");
        *pairs = Arc::new(newest(&self.db)?);
        Ok(())
    }
}

/// Whoever held the files a moment ago, or a child it is just starting, may still have the lock. That the
/// directory is ours the data directory's own lock says.
fn lock(file: &File) -> Result<(), EngineError> {
    for _ in 0..LOCK_TRIES_MAX {
        match flock(file, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => std::thread::sleep(LOCK_PAUSE),
            locked => return locked.map_err(failure),
        }
    }
    Err(EngineError("its file is still in use".to_owned()))
}

fn newest(db: &Database) -> Result<Pairs, EngineError> {
    db.begin_read().map_err(failure)?.open_table(PAIRS).map_err(failure)
}

type Pair<'a> = (AccessGuard<'a, &'static [u8]>, AccessGuard<'a, &'static [u8]>);

fn copy(pair: Result<Pair<'_>, StorageError>) -> Result<(Vec<u8>, Vec<u8>), EngineError> {
    let (key, value) = pair.map_err(failure)?;
    Ok((key.value().to_vec(), value.value().to_vec()))
}

impl StateEngine for RedbEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let pairs = self.pairs();
        let found = pairs.get(key).map_err(failure)?;
        Ok(found.map(|value| Bytes::copy_from_slice(value.value())))
    }

    fn range(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>, EngineError> {
        if from >= to {
            return Ok(Vec::new());
        }
        self.pairs().range(from..to).map_err(failure)?.take(limit).map(copy).collect()
    }

    fn write(&self, writes: Writes) -> Result<(), EngineError> {
        let transaction = self.db.begin_write().map_err(failure)?;
        {
            let mut pairs = transaction.open_table(PAIRS).map_err(failure)?;
            for (key, value) in writes {
                match value {
                    Some(value) => pairs.insert(&key[..], &value[..]).map(drop),
                    None => pairs.remove(&key[..]).map(drop),
                }
                .map_err(failure)?;
            }
        }
        transaction.commit().map_err(failure)?;
        self.show_newest()?;
        if self.file.allocated_bytes().map_err(failure)? > SMALL_FILE_BYTES {
            self.pace()?;
        }
        Ok(())
    }

    fn pace(&self) -> Result<(), EngineError> {
        self.file.sync_above(UNSYNCED_BYTES_MAX).map_err(failure)
    }

    fn batch_bytes(&self) -> usize {
        BATCH_BYTES
    }

    fn flush(&self) -> Result<(), EngineError> {
        Ok(())
    }

    fn verify(&self, bytes_max: usize) -> Result<Verified, EngineError> {
        self.file.verify(bytes_max).map_err(failure)
    }

    fn is_corrupted(&self) -> bool {
        self.file.is_damaged()
    }

    fn clear(&self) -> Result<(), EngineError> {
        let transaction = self.db.begin_write().map_err(failure)?;
        transaction.delete_table(PAIRS).map_err(failure)?;
        transaction.open_table(PAIRS).map_err(failure)?;
        transaction.commit().map_err(failure)?;
        self.show_newest()
    }

    fn size_bytes(&self) -> u64 {
        self.file.allocated_bytes().unwrap_or(0)
    }
}

/// The file as redb writes it, but for the waiting: what is asked to reach the disk gets there when the
/// operating system writes it.
#[derive(Debug)]
struct Unsynced(Arc<PageFile>);

impl StorageBackend for Unsynced {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write(offset, data)?)
    }
}

fn failure(error: impl std::fmt::Display) -> EngineError {
    EngineError(error.to_string())
}

const PAIRS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("pairs");
pub(super) const FILE: &str = "pairs.redb";
/// Neighbours share the copy of a page, and what is written often goes down once.
const BATCH_BYTES: usize = 1 << 20;
/// The operating system would gather half a minute's writes, and then keep the disk from the log.
const UNSYNCED_BYTES_MAX: u64 = 2 << 20;
/// Of such a file little can be gathered: the same pages are written over and over, and go down once.
const SMALL_FILE_BYTES: u64 = 256 << 20;
const LOCK_TRIES_MAX: u32 = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(20);
