//! The redb tree, which maps each key to an inline value or a pointer into the *value log*, the
//! append-only files that hold large values.
//!
//! redb is a copy-on-write B-tree in one file. Its memory use is bounded by its cache size. Commits
//! are not synced, so they survive a process crash but not necessarily a power cut.

use std::fs::File;
use std::ops::Bound;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use redb::{
    BackendError, Builder, Database, ReadOnlyTable, ReadableDatabase, ReadableTable,
    ReadableTableMetadata, StorageBackend, TableDefinition,
};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use super::super::EngineError;
use super::super::page_file::PageFile;
use super::stored_value::{StoredValue, ValuePointer};
use super::{Pairs, failure, open_or_create};

/// A redb database with one table. **Writes must not be concurrent.**
pub(super) struct Tree {
    db: Database,
    /// The table as of the last commit. Opening it for each read would cost more than the read.
    pairs: RwLock<Arc<Table>>,
    pub(super) file: Arc<PageFile>,
    is_dropped: Arc<AtomicBool>,
    /// Whether commits are synced.
    pub(super) is_durable: Arc<AtomicBool>,
}

type Table = ReadOnlyTable<&'static [u8], &'static [u8]>;

/// The value pointers found in a range of keys.
pub(super) struct PointerScan {
    pub(super) pointers: Vec<(Vec<u8>, ValuePointer)>,
    /// The key at which to continue. `None` at the end of the tree.
    pub(super) next: Option<Vec<u8>>,
}

impl Tree {
    /// Opens or creates a tree's file, and locks it.
    pub(super) fn open_file(path: &Path) -> Result<PageFile, EngineError> {
        let file = open_or_create(path).map_err(failure)?;
        lock(&file)?;
        PageFile::new(file).map_err(failure)
    }

    /// Opens the database with a cache of up to `cache_bytes`. redb walks and checks the whole
    /// tree, unless the caller has verified the file.
    pub(super) fn open(
        file: PageFile,
        cache_bytes: u64,
        is_verified: bool,
    ) -> Result<Self, EngineError> {
        let (file, is_dropped) = (Arc::new(file), Arc::new(AtomicBool::new(false)));
        let mut builder = Builder::new();
        builder.set_cache_size(usize::try_from(cache_bytes).unwrap_or(usize::MAX));
        builder.set_check_integrity_on_open(!is_verified);
        let is_durable = Arc::<AtomicBool>::default();
        let backend = Unsynced {
            file: Arc::clone(&file),
            is_dropped: Arc::clone(&is_dropped),
            is_durable: Arc::clone(&is_durable),
        };
        let db = builder.create_with_backend(backend).map_err(failure)?;
        let transaction = db.begin_write().map_err(failure)?;
        transaction.open_table(PAIRS).map_err(failure)?;
        if transaction.list_tables().map_err(failure)?.count() > 1 {
            return Err(failure("the state has the layout of another version"));
        }
        transaction.commit().map_err(failure)?;
        let pairs = RwLock::new(Arc::new(newest(&db)?));
        Ok(Self { db, pairs, file, is_dropped, is_durable })
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<StoredValue>, EngineError> {
        self.pairs()
            .get(key)
            .map_err(failure)?
            .map(|stored| StoredValue::decode(stored.value()))
            .transpose()
    }

    pub(super) fn pair_count(&self) -> Result<u64, EngineError> {
        self.pairs().len().map_err(failure)
    }

    /// The first `limit` pairs with `from <= key`, and `key < to` if that is given.
    pub(super) fn range(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        limit: usize,
    ) -> Result<Pairs, EngineError> {
        let (pairs, mut found) = (self.pairs(), Vec::new());
        let range = to.map_or_else(|| pairs.range(from..), |to| pairs.range(from..to));
        for pair in range.map_err(failure)?.take(limit) {
            let (key, stored) = pair.map_err(failure)?;
            found.push((key.value().to_vec(), Some(StoredValue::decode(stored.value())?)));
        }
        Ok(Pairs::from_iter(found))
    }

    /// Collects the value pointers among the next [`SCAN_PAIRS`] pairs, starting at `from`.
    pub(super) fn scan(&self, from: &[u8]) -> Result<PointerScan, EngineError> {
        let (pairs, mut pointers) = (self.pairs(), Vec::new());
        for (number, pair) in pairs.range(from..).map_err(failure)?.enumerate() {
            let (key, stored) = pair.map_err(failure)?;
            if number == SCAN_PAIRS {
                return Ok(PointerScan { pointers, next: Some(key.value().to_vec()) });
            }
            pointers.extend(
                ValuePointer::decode(stored.value()).map(|pointer| (key.value().to_vec(), pointer)),
            );
        }
        Ok(PointerScan { pointers, next: None })
    }

    /// Commits the pairs atomically. Returns the pointers that were overwritten or deleted.
    pub(super) fn write(&self, writes: &Pairs) -> Result<Vec<ValuePointer>, EngineError> {
        let transaction = self.db.begin_write().map_err(failure)?;
        let mut pairs = transaction.open_table(PAIRS).map_err(failure)?;
        let mut replaced = Vec::new();
        let inserted = insert_into_gap(&mut pairs, writes)?;
        for (key, stored) in writes.iter().skip(inserted) {
            let encoded = stored.as_ref().map(StoredValue::encode);
            let before = match &encoded {
                Some(encoded) => pairs.insert(&key[..], &encoded[..]),
                None => pairs.remove(&key[..]),
            };
            let before =
                before.map_err(failure)?.map(|before| ValuePointer::decode(before.value()));
            let was_inline = before.is_some_and(|pointer| pointer.is_none());
            // A pointer is shorter than the inline value that it replaces, but redb merges nearly
            // empty pages only on removal.
            if let (true, Some(StoredValue::Pointer(_)), Some(encoded)) =
                (was_inline, stored, &encoded)
            {
                pairs.remove(&key[..]).map_err(failure)?;
                pairs.insert(&key[..], &encoded[..]).map_err(failure)?;
            }
            replaced.extend(before.flatten());
        }
        drop(pairs);
        transaction.commit().map_err(failure)?;
        self.refresh_table()?;
        Ok(replaced)
    }

    pub(super) fn clear(&self) -> Result<(), EngineError> {
        let transaction = self.db.begin_write().map_err(failure)?;
        transaction.delete_table(PAIRS).map_err(failure)?;
        transaction.open_table(PAIRS).map_err(failure)?;
        transaction.commit().map_err(failure)?;
        self.refresh_table()
    }

    /// Stores which pages are free. Otherwise the next start must walk the tree to find out.
    pub(super) fn save_allocator(&self) -> Result<(), EngineError> {
        let mut transaction = self.db.begin_write().map_err(failure)?;
        transaction.set_quick_repair(true);
        transaction.commit().map_err(failure)
    }

    fn pairs(&self) -> Arc<Table> {
        Arc::clone(&self.pairs.read().expect("the lock is not poisoned"))
    }

    fn refresh_table(&self) -> Result<(), EngineError> {
        let newest = Arc::new(newest(&self.db)?);
        *self.pairs.write().expect("the lock is not poisoned") = newest;
        Ok(())
    }
}

/// redb writes to its file when it is dropped, which would outdate the close record. Everything is
/// committed, so the backend refuses those writes.
impl Drop for Tree {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::Release);
    }
}

/// Inserts the first of `writes`, as long as no stored key lies among them, and returns their
/// number. An import consists of such runs. A cursor needs no search for each key, and fills pages
/// that `insert` would split in half.
fn insert_into_gap(
    pairs: &mut redb::Table<'_, &'static [u8], &'static [u8]>,
    writes: &Pairs,
) -> Result<usize, EngineError> {
    let Some(first) = writes.keys().next() else { return Ok(0) };
    let mut cursor = pairs.lower_bound_mut(Bound::Included(&first[..])).map_err(failure)?;
    let end = cursor.peek_next().map_err(failure)?.map(|(key, _)| key.value().to_vec());
    let mut inserted = 0;
    for (key, stored) in writes {
        let is_in_gap = end.as_ref().is_none_or(|end| key < end);
        let (true, Some(stored)) = (is_in_gap, stored) else { break };
        cursor.insert_before(&key[..], &stored.encode()[..]).map_err(failure)?;
        inserted += 1;
    }
    cursor.close().map_err(failure)?;
    Ok(inserted)
}

/// Locks the file, with retries. Its previous owner, or a child that the owner has just forked, may
/// briefly still hold the lock. Exclusive access is already guaranteed by the data directory's
/// lock.
fn lock(file: &File) -> Result<(), EngineError> {
    for _ in 0..LOCK_TRIES_MAX {
        match flock(file, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => std::thread::sleep(LOCK_RETRY_INTERVAL),
            locked => return locked.map_err(failure),
        }
    }
    Err(EngineError("its file is still in use".to_owned()))
}

fn newest(db: &Database) -> Result<Table, EngineError> {
    db.begin_read().map_err(failure)?.open_table(PAIRS).map_err(failure)
}

/// A redb backend that normally ignores syncs and leaves writeback to the kernel.
#[derive(Debug)]
struct Unsynced {
    file: Arc<PageFile>,
    is_dropped: Arc<AtomicBool>,
    is_durable: Arc<AtomicBool>,
}

impl Unsynced {
    fn writable(&self) -> std::io::Result<&PageFile> {
        if self.is_dropped.load(Ordering::Acquire) {
            return Err(std::io::Error::other("the tree is closed"));
        }
        Ok(&self.file)
    }
}

impl StorageBackend for Unsynced {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file.read(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.writable()?.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        if self.is_durable.load(Ordering::Acquire) {
            self.file.sync()?;
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.writable()?.write(offset, data)?)
    }
}

const PAIRS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("held");
pub(in super::super) const FILE: &str = "pairs.redb";
/// Pairs per scan step. This bounds how long a scan pins a version of the tree, and its memory use.
const SCAN_PAIRS: usize = 8_192;
const LOCK_TRIES_MAX: u32 = 100;
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use redb::ReadableTableMetadata;

    use super::*;

    #[test]
    fn ascending_batches_fill_their_pages_even_before_other_keys() {
        let directory = tempfile::tempdir().unwrap();
        let tree =
            Tree::open(Tree::open_file(&directory.path().join(FILE)).unwrap(), 1 << 20, false)
                .unwrap();
        let stored = StoredValue::Inline(vec![0; 200].into());
        let pair = |number: u32| (number.to_be_bytes().to_vec(), Some(stored.clone()));
        for first in (0..5_000).step_by(500) {
            tree.write(&(first..first + 500).chain([u32::MAX]).map(pair).collect()).unwrap();
        }
        assert_eq!(tree.pairs().len().unwrap(), 5_001);
        let stats = tree.pairs().stats().unwrap();
        assert!(4 * stats.fragmented_bytes() < stats.stored_bytes(), "{stats:?}");
    }

    #[test]
    fn pages_merge_when_pointers_replace_inline_values() {
        let directory = tempfile::tempdir().unwrap();
        let tree =
            Tree::open(Tree::open_file(&directory.path().join(FILE)).unwrap(), 1 << 20, false)
                .unwrap();
        let pages_with = |stored: StoredValue| {
            let pair = |number: u32| (number.to_be_bytes().to_vec(), Some(stored.clone()));
            assert_eq!(tree.write(&(0..2_000).map(pair).collect()).unwrap(), []);
            tree.pairs().stats().unwrap().leaf_pages()
        };
        let before = pages_with(StoredValue::Inline(vec![0; 500].into()));
        let after = pages_with(StoredValue::Pointer(ValuePointer {
            segment: 0,
            offset: 0,
            bytes: 900,
            crc: 0,
        }));
        assert!(5 * after < before, "{before} pages, then {after}");
    }
}
