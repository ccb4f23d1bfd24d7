//! A cache of recently used records' revisions and hashes, for applying entries.
//!
//! Nearly every entry has conditions on the same few rows: the mount table, the caller's token and
//! its policies. A condition needs only the revision, so a hit avoids reading the overlay and the
//! engine. The cached hash avoids rehashing a record's old value when it is overwritten.

use bytes::Bytes;

use super::hash::SetHash;
use super::key::place_of;

/// A direct-mapped cache. Invariant: a cached revision is always the record's newest.
#[derive(Default)]
pub(crate) struct Revisions(Vec<Option<Newest>>);

#[derive(Clone)]
struct Newest {
    key: Bytes,
    /// 0 if the record is absent.
    revision: u64,
    /// The record's contribution to the state hash, if it has been computed.
    share: Option<SetHash>,
}

impl Revisions {
    /// A record's revision, which is 0 if it is absent. `None` on a cache miss.
    pub(crate) fn get(&self, key: &[u8]) -> Option<u64> {
        self.newest(key).map(|newest| newest.revision)
    }

    /// The cached contribution to the state hash of the record at `revision`.
    pub(crate) fn share(&self, key: &[u8], revision: u64) -> Option<SetHash> {
        self.newest(key).filter(|newest| newest.revision == revision)?.share
    }

    /// Caches a record's revision, replacing the slot's occupant. **Call this for every change.**
    pub(crate) fn remember(&mut self, key: Bytes, revision: u64, share: Option<SetHash>) {
        self.0.resize(PLACES, None);
        let place = place_of(&key, PLACES);
        self.0[place] = Some(Newest { key, revision, share });
    }

    fn newest(&self, key: &[u8]) -> Option<&Newest> {
        self.0.get(place_of(key, PLACES))?.as_ref().filter(|newest| newest.key == key)
    }
}

/// Each slot takes about 200 bytes.
const PLACES: usize = 2_048;
