//! The revisions that entries rely on, and what stands at them.
//!
//! Nearly every entry has conditions about the same few rows: the mount table, its caller's token, what
//! that may do. All it asks of them is whether they have changed, so the applier has their revisions at
//! hand and searches neither overlay nor engine for the records. And what is written often need not be
//! hashed again each time to be taken out of the state hash.

use bytes::Bytes;

use super::hash::SetHash;
use super::key::place_of;

/// What entries were about lately. The invariant: a revision that stands here is the newest one.
#[derive(Default)]
pub(crate) struct Revisions(Vec<Option<Newest>>);

#[derive(Clone)]
struct Newest {
    key: Bytes,
    /// 0 where the record is absent.
    revision: u64,
    /// What the record adds to the state hash, where that was worked out.
    share: Option<SetHash>,
}

impl Revisions {
    /// When a record was written, 0 where it is absent; none where that is not known here.
    pub(crate) fn get(&self, key: &[u8]) -> Option<u64> {
        self.newest(key).map(|newest| newest.revision)
    }

    /// What a record adds to the state hash at this revision.
    pub(crate) fn share(&self, key: &[u8], revision: u64) -> Option<SetHash> {
        self.newest(key).filter(|newest| newest.revision == revision)?.share
    }

    /// Whoever was asked about or written last has the place. **To be told of every change.**
    pub(crate) fn remember(&mut self, key: Bytes, revision: u64, share: Option<SetHash>) {
        self.0.resize(PLACES, None);
        let place = place_of(&key, PLACES);
        self.0[place] = Some(Newest { key, revision, share });
    }

    fn newest(&self, key: &[u8]) -> Option<&Newest> {
        self.0.get(place_of(key, PLACES))?.as_ref().filter(|newest| newest.key == key)
    }
}

/// Two hundred bytes each.
const PLACES: usize = 2_048;
