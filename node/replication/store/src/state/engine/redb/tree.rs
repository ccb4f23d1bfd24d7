//! The keys in order, each with what is held of its value.
//!
//! redb is a copy-on-write B-tree in one file. It keeps as much in memory as it is told to, however
//! much there is. No commit waits for the disk, and a process that ends loses none.

use std::fs::File;
use std::path::Path;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use redb::{
    BackendError, Builder, Database, ReadOnlyTable, ReadableDatabase, ReadableTable,
    StorageBackend, TableDefinition,
};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use super::super::EngineError;
use super::super::page_file::PageFile;
use super::held::{Held, Place};
use super::{Pairs, failure, open_or_make};

/// A database of one table. **One at a time writes.**
pub(super) struct Tree {
    db: Database,
    /// As the last write left it: to find the table anew for each reader costs more than the reading.
    pairs: RwLock<Arc<Table>>,
    pub(super) file: Arc<PageFile>,
}

type Table = ReadOnlyTable<&'static [u8], &'static [u8]>;

/// The long values among some pairs.
pub(super) struct Stretch {
    pub(super) places: Vec<(Vec<u8>, Place)>,
    /// The key of the next pair; none after the last.
    pub(super) next: Option<Vec<u8>>,
}

impl Tree {
    /// Opens or makes the database in `directory`, which is there. It keeps up to `cache_bytes` of it in memory.
    pub(super) fn open(directory: &Path, cache_bytes: u64) -> Result<Self, EngineError> {
        let file = open_or_make(&directory.join(FILE)).map_err(failure)?;
        lock(&file)?;
        let file = Arc::new(PageFile::new(file).map_err(failure)?);
        let mut builder = Builder::new();
        builder.set_cache_size(usize::try_from(cache_bytes).unwrap_or(usize::MAX));
        // Also where it was closed: what was damaged since would be taken for good.
        builder.set_check_integrity_on_open(true);
        let db = builder.create_with_backend(Unsynced(Arc::clone(&file))).map_err(failure)?;
        let transaction = db.begin_write().map_err(failure)?;
        transaction.open_table(PAIRS).map_err(failure)?;
        if transaction.list_tables().map_err(failure)?.count() > 1 {
            return Err(failure("the state has the layout of another version"));
        }
        transaction.commit().map_err(failure)?;
        let pairs = RwLock::new(Arc::new(newest(&db)?));
        Ok(Self { db, pairs, file })
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Held>, EngineError> {
        self.pairs().get(key).map_err(failure)?.map(|held| Held::decode(held.value())).transpose()
    }

    /// At most `limit` pairs with `from <= key < to`, ascending.
    pub(super) fn range(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Held)>, EngineError> {
        let (pairs, mut found) = (self.pairs(), Vec::new());
        for pair in pairs.range(from..to).map_err(failure)?.take(limit) {
            let (key, held) = pair.map_err(failure)?;
            found.push((key.value().to_vec(), Held::decode(held.value())?));
        }
        Ok(found)
    }

    /// Looks at [`STRETCH_PAIRS`] from `from` on.
    pub(super) fn stretch(&self, from: &[u8]) -> Result<Stretch, EngineError> {
        let (pairs, mut places) = (self.pairs(), Vec::new());
        for (number, pair) in pairs.range(from..).map_err(failure)?.enumerate() {
            let (key, held) = pair.map_err(failure)?;
            if number == STRETCH_PAIRS {
                return Ok(Stretch { places, next: Some(key.value().to_vec()) });
            }
            places.extend(Place::decode(held.value()).map(|place| (key.value().to_vec(), place)));
        }
        Ok(Stretch { places, next: None })
    }

    /// Writes all or nothing; none deletes. Returns the places that it no longer holds.
    pub(super) fn write(&self, writes: &Pairs) -> Result<Vec<Place>, EngineError> {
        let transaction = self.db.begin_write().map_err(failure)?;
        let mut pairs = transaction.open_table(PAIRS).map_err(failure)?;
        let mut replaced = Vec::new();
        for (key, held) in writes {
            let encoded = held.as_ref().map(Held::encode);
            let before = match &encoded {
                Some(encoded) => pairs.insert(&key[..], &encoded[..]),
                None => pairs.remove(&key[..]),
            };
            let before = before.map_err(failure)?.map(|before| Place::decode(before.value()));
            let was_short = before.is_some_and(|place| place.is_none());
            // A place is shorter, and redb joins pages that are nearly empty only when it removes a pair.
            if let (true, Some(Held::Long(_)), Some(encoded)) = (was_short, held, &encoded) {
                pairs.remove(&key[..]).map_err(failure)?;
                pairs.insert(&key[..], &encoded[..]).map_err(failure)?;
            }
            replaced.extend(before.flatten());
        }
        drop(pairs);
        transaction.commit().map_err(failure)?;
        self.show_newest()?;
        Ok(replaced)
    }

    pub(super) fn clear(&self) -> Result<(), EngineError> {
        let transaction = self.db.begin_write().map_err(failure)?;
        transaction.delete_table(PAIRS).map_err(failure)?;
        transaction.open_table(PAIRS).map_err(failure)?;
        transaction.commit().map_err(failure)?;
        self.show_newest()
    }

    fn pairs(&self) -> Arc<Table> {
        Arc::clone(&self.pairs.read().expect("nothing panics while it replaces the table"))
    }

    fn show_newest(&self) -> Result<(), EngineError> {
        let newest = Arc::new(newest(&self.db)?);
        *self.pairs.write().expect("nothing panics while it replaces the table") = newest;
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

fn newest(db: &Database) -> Result<Table, EngineError> {
    db.begin_read().map_err(failure)?.open_table(PAIRS).map_err(failure)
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

const PAIRS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("held");
pub(in super::super) const FILE: &str = "pairs.redb";
/// Bounds how long a walk holds one state of the tree, and the places that it has in memory.
const STRETCH_PAIRS: usize = 8_192;
const LOCK_TRIES_MAX: u32 = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use redb::ReadableTableMetadata;

    use super::*;

    #[test]
    fn places_that_follow_short_values_come_to_share_their_pages() {
        let directory = tempfile::tempdir().unwrap();
        let tree = Tree::open(directory.path(), 1 << 20).unwrap();
        let pages_with = |held: Held| {
            let pair = |number: u32| (number.to_be_bytes().to_vec(), Some(held.clone()));
            assert_eq!(tree.write(&(0..2_000).map(pair).collect()).unwrap(), []);
            tree.pairs().stats().unwrap().leaf_pages()
        };
        let before = pages_with(Held::Short(vec![0; 500].into()));
        let after = pages_with(Held::Long(Place { segment: 0, offset: 0, bytes: 900, crc: 0 }));
        assert!(5 * after < before, "{before} pages, then {after}");
    }
}
