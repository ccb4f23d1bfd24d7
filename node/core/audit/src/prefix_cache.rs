//! The running hashes of the fields with which a caller's lines begin.
//!
//! The token, its policies and the mount make up most of a request line, and are the same in the
//! caller's next request. An entry is found by that text itself, so it cannot become stale.

use std::hash::BuildHasher;
use std::sync::{Mutex, PoisonError};

use foldhash::quality::FixedState;

use crate::chain::Hashing;

const SLOTS: usize = 512;
/// Longer fields are not cached, which limits the cache to about 1 MiB.
const FIELDS_BYTES_MAX: usize = 2048;

/// A direct-mapped cache: the newest entry replaces the one in its slot.
pub(crate) struct PrefixCache(Vec<Mutex<Option<Entry>>>);

type Entry = (Vec<u8>, Hashing);

impl Default for PrefixCache {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| Mutex::default()).collect())
    }
}

impl PrefixCache {
    /// The running hash of a line that begins with `fields`.
    pub(crate) fn hash(&self, fields: &[u8]) -> Hashing {
        let slot = &self.0[FixedState::default().hash_one(fields) as usize % SLOTS];
        let lock = || slot.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, hashing)) = lock().as_ref().filter(|(known, _)| known == fields) {
            return hashing.clone();
        }
        let mut hashing = Hashing::begin();
        hashing.add(fields);
        if fields.len() <= FIELDS_BYTES_MAX {
            *lock() = Some((fields.to_vec(), hashing.clone()));
        }
        hashing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chain::{Head, Link, OpenLine};

    #[test]
    fn lines_verify_after_hits_misses_and_evictions() {
        let cache = PrefixCache::default();
        for number in (0..4 * SLOTS).flat_map(|number| [number, number, number / 2]) {
            let fields = format!(r#","auth":"{}""#, number.to_string().repeat(number % 700));
            let text = format!(r#"{{"time":1,"type":2{fields},"path":{number}"#);
            let open = OpenLine::new(text.into(), 0, cache.hash(fields.as_bytes()));
            let (line, head) = open.close(Head::START);
            assert_eq!(Link::of(line.trim_ascii_end()).map(|link| link.head), Some(head));
        }
    }
}
