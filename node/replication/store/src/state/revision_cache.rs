//! A cache of recurring records' revisions and hashes, for applying entries. A *revision* is the
//! index of the entry that last wrote a record.
//!
//! Nearly every entry requires some rows of its namespace to be unchanged: the mount table, the
//! caller's token and its policies. That check needs only the revision, so a hit avoids reading the
//! write buffer and the disk. The cached hash avoids rehashing a record's old value when it is
//! overwritten again. New records are left out, because most of them are written only once.

use bytes::Bytes;
use foldhash::HashMap;

use super::hash::SetHash;

/// Invariant: a cached revision is always the record's newest.
#[derive(Default)]
pub(crate) struct RevisionCache(HashMap<Bytes, Cached>);

struct Cached {
    /// 0 if the record is absent.
    revision: u64,
    /// The record's hash, a summand of the whole state's hash, if it has been computed.
    hash_term: Option<Box<SetHash>>,
}

impl RevisionCache {
    /// A record's revision, which is 0 if it is absent. `None` on a cache miss.
    pub(crate) fn get(&self, key: &[u8]) -> Option<u64> {
        self.0.get(key).map(|cached| cached.revision)
    }

    /// Removes a record, and returns its hash if that was cached. **Call this for every change.**
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<SetHash> {
        self.0.remove(key)?.hash_term.map(|hash_term| *hash_term)
    }

    pub(crate) fn insert(&mut self, key: Bytes, revision: u64, hash_term: Option<SetHash>) {
        if self.0.len() >= RECORDS_MAX {
            self.0.clear();
        }
        if key.len() <= KEY_BYTES_MAX {
            self.0.insert(key, Cached { revision, hash_term: hash_term.map(Box::new) });
        }
    }
}

/// Room for the rows of 10,000 active namespaces. A record takes about 200 bytes.
const RECORDS_MAX: usize = 100_000;
/// Longer keys are not cached, because they are rare.
const KEY_BYTES_MAX: usize = 192;
