//! A read cache in front of the *engine*, the state machine's key-value database.
//!
//! Every request reads the same few records: the mount table, its token and its policies. Every
//! node reads them again when it applies the request's entry, to check that they are unchanged. The
//! cache saves a tree search for each.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

use super::super::key::slot_of;
use super::super::record;
use super::{EngineError, StateEngine, Verified, Writes};

/// An engine wrapper that caches small records, and also the absence of a record.
///
/// Invariant: once a write has returned, no read returns the previous value. A large value is
/// stored in several parts. The later ones are never cached, because the background check for
/// corruption (the scrub) reads them here and must see the stored bytes.
pub(crate) struct CachedEngine {
    engine: Arc<dyn StateEngine>,
    /// Direct-mapped: a key's hash selects its slot, and the latest read replaces the occupant.
    slots: Vec<Mutex<Option<Cached>>>,
    /// Incremented by each write, so that a value read before a write is not cached after it.
    writes: AtomicU64,
}

struct Cached {
    key: Vec<u8>,
    value: Option<Bytes>,
}

impl CachedEngine {
    pub(crate) fn new(engine: Arc<dyn StateEngine>) -> Self {
        let slots = (0..SLOTS).map(|_| Mutex::default()).collect();
        Self { engine, slots, writes: AtomicU64::new(0) }
    }

    fn lock_slot(&self, slot: usize) -> MutexGuard<'_, Option<Cached>> {
        self.slots[slot].lock().expect("the lock is not poisoned")
    }

    fn insert(&self, key: &[u8], value: Option<&Bytes>, writes: u64) {
        if value.is_some_and(|value| value.len() > VALUE_BYTES_MAX) {
            return;
        }
        let cached = Cached { key: key.to_vec(), value: value.cloned() };
        let mut slot = self.lock_slot(slot_of(key, SLOTS));
        // A concurrent write increments the counter before it clears the slot, so a stale value is
        // either rejected here or cleared there.
        if self.writes.load(Ordering::Acquire) == writes {
            *slot = Some(cached);
        }
    }

    fn invalidate_all(&self) {
        self.writes.fetch_add(1, Ordering::AcqRel);
        (0..SLOTS).for_each(|slot| *self.lock_slot(slot) = None);
    }
}

impl StateEngine for CachedEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if !record::is_head(key) {
            return self.engine.get(key);
        }
        if let Some(cached) =
            self.lock_slot(slot_of(key, SLOTS)).as_ref().filter(|cached| cached.key == key)
        {
            return Ok(cached.value.clone());
        }
        let writes = self.writes.load(Ordering::Acquire);
        let value = self.engine.get(key)?;
        self.insert(key, value.as_ref(), writes);
        Ok(value)
    }

    fn range(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>, EngineError> {
        self.engine.range(from, to, limit)
    }

    fn write(&self, writes: Writes) -> Result<(), EngineError> {
        let heads = writes.iter().filter(|(key, _)| record::is_head(key));
        let slots: Vec<_> = heads.map(|(key, _)| slot_of(key, SLOTS)).collect();
        let written = self.engine.write(writes);
        self.writes.fetch_add(1, Ordering::AcqRel);
        slots.into_iter().for_each(|slot| *self.lock_slot(slot) = None);
        written
    }

    fn batch_bytes(&self) -> usize {
        self.engine.batch_bytes()
    }

    fn pace(&self) -> Result<(), EngineError> {
        self.engine.pace()
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.engine.flush()
    }

    fn reclaim(&self, live_bytes: u64, room_bytes: u64) -> Result<bool, EngineError> {
        self.engine.reclaim(live_bytes, room_bytes)
    }

    fn set_durable(&self, is_durable: bool) -> Result<bool, EngineError> {
        self.engine.set_durable(is_durable)
    }

    fn close(&self) -> Result<(), EngineError> {
        self.engine.close()
    }

    fn was_closed(&self) -> bool {
        self.engine.was_closed()
    }

    fn was_verified(&self) -> bool {
        self.engine.was_verified()
    }

    fn verify(&self, bytes_max: usize) -> Result<Verified, EngineError> {
        self.engine.verify(bytes_max)
    }

    fn is_corrupted(&self) -> bool {
        self.engine.is_corrupted()
    }

    fn clear(&self) -> Result<(), EngineError> {
        let cleared = self.engine.clear();
        self.invalidate_all();
        cleared
    }

    fn size_bytes(&self) -> u64 {
        self.engine.size_bytes()
    }
}

/// With [`VALUE_BYTES_MAX`], this bounds the cache to 8 MiB.
const SLOTS: usize = 2048;
/// Admits every record stored as a single part, such as a small secret with all its versions. The
/// first part of a multi-part record is larger, and rarely hot.
const VALUE_BYTES_MAX: usize = record::PART_BYTES - 1;

#[cfg(test)]
mod tests {
    use super::super::interrupted::InterruptedEngine;
    use super::super::memory::MemoryEngine;
    use super::*;
    use crate::state::record::Generation;

    fn put(key: &[u8], value: &str) -> Writes {
        vec![(key.to_vec(), Some(value.as_bytes().to_vec()))]
    }

    #[test]
    fn reads_after_a_write_return_the_new_value() {
        let raw = Arc::new(InterruptedEngine::default());
        let cache = Arc::new(CachedEngine::new(raw.clone()));
        let key = Generation(1).head(b"key");
        assert_eq!(cache.get(&key).unwrap(), None);
        cache.write(put(&key, "one")).unwrap();
        assert_eq!(cache.get(&key).unwrap().as_deref(), Some(&b"one"[..]));
        cache.write(put(&key, "two")).unwrap();
        assert_eq!(cache.get(&key).unwrap().as_deref(), Some(&b"two"[..]));

        let cache = Arc::new(CachedEngine::new(raw.clone()));
        let (overtaking, raced_key) = (cache.clone(), key.clone());
        raw.interrupt(move || overtaking.write(put(&raced_key, "three")));
        // This read began before the write, so it may return the old value. Later reads may not.
        assert_eq!(cache.get(&key).unwrap().as_deref(), Some(&b"two"[..]));
        assert_eq!(cache.get(&key).unwrap().as_deref(), Some(&b"three"[..]));
        cache.clear().unwrap();
        assert_eq!(cache.get(&key).unwrap(), None);
    }

    #[test]
    fn heads_are_cached_but_later_parts_are_not() {
        let raw = Arc::new(MemoryEngine::new());
        let cache = CachedEngine::new(raw.clone());
        let (head, part) = (Generation(1).head(b"key"), [&[1, 2][..], b"key"].concat());
        raw.write([put(&head, "one"), put(&part, "one")].concat()).unwrap();
        for key in [&head, &part] {
            cache.get(key).unwrap();
        }
        raw.write([put(&head, "two"), put(&part, "two")].concat()).unwrap();
        assert_eq!(cache.get(&head).unwrap().as_deref(), Some(&b"one"[..]));
        assert_eq!(cache.get(&part).unwrap().as_deref(), Some(&b"two"[..]));
    }
}
