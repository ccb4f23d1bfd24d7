//! A cache of recently used records' revisions and hashes, for applying entries. A *revision* is
//! the index of the entry that last wrote a record.
//!
//! Nearly every entry requires the same few rows to be unchanged: the mount table, the caller's
//! token and its policies. That check needs only the revision, so a hit avoids reading the write
//! buffer and the disk. The cached hash avoids rehashing a record's old value when it is
//! overwritten.

use bytes::Bytes;

use super::hash::SetHash;
use super::key::slot_of;

/// A direct-mapped cache. Invariant: a cached revision is always the record's newest.
#[derive(Default)]
pub(crate) struct RevisionCache(Vec<Option<Cached>>);

#[derive(Clone)]
struct Cached {
    key: Bytes,
    /// 0 if the record is absent.
    revision: u64,
    /// The record's hash, a summand of the whole state's hash, if it has been computed.
    hash_term: Option<SetHash>,
}

impl RevisionCache {
    /// A record's revision, which is 0 if it is absent. `None` on a cache miss.
    pub(crate) fn get(&self, key: &[u8]) -> Option<u64> {
        self.cached(key).map(|cached| cached.revision)
    }

    /// The cached hash of the record at `revision`.
    pub(crate) fn hash_term(&self, key: &[u8], revision: u64) -> Option<SetHash> {
        self.cached(key).filter(|cached| cached.revision == revision)?.hash_term
    }

    /// Caches a record's revision, replacing the slot's occupant. **Call this for every change.**
    pub(crate) fn insert(&mut self, key: Bytes, revision: u64, hash_term: Option<SetHash>) {
        self.0.resize(SLOTS, None);
        let slot = slot_of(&key, SLOTS);
        self.0[slot] = Some(Cached { key, revision, hash_term });
    }

    fn cached(&self, key: &[u8]) -> Option<&Cached> {
        self.0.get(slot_of(key, SLOTS))?.as_ref().filter(|cached| cached.key == key)
    }
}

/// Each slot takes about 200 bytes.
const SLOTS: usize = 2_048;
