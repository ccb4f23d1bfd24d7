//! Results that a report may need again.

use std::collections::BTreeMap;

use conclave_budget::Charge;
use conclave_kernel::Error;

use crate::reader::Reader;

/// A map that is charged to its report, and is cleared when it is full.
pub(crate) struct Cache<K, V> {
    entries: BTreeMap<K, V>,
    memory: Charge,
}

impl<K: Ord, V: Clone> Cache<K, V> {
    pub(crate) fn new(reader: &Reader<'_>) -> Result<Self, Error> {
        Ok(Self { entries: BTreeMap::new(), memory: reader.memory.part(0)? })
    }

    /// Returns a copy of the cached value. On a miss, it clears a full cache, so that the memory is
    /// free before the caller computes the value.
    pub(crate) fn get(&mut self, key: &K) -> Result<Option<V>, Error> {
        let found = self.entries.get(key).cloned();
        if found.is_none() && self.memory.bytes() > BYTES_MAX {
            self.entries.clear();
            self.memory.set(0)?;
        }
        Ok(found)
    }

    /// Caches a copy of `value`, and returns it. `bytes` is the heap memory of the key and the
    /// value.
    pub(crate) fn insert(&mut self, key: K, value: V, bytes: usize) -> Result<V, Error> {
        self.memory.add(2 * size_of::<(K, V)>() + bytes)?;
        self.entries.insert(key, value.clone());
        Ok(value)
    }
}

const BYTES_MAX: usize = 8 << 20;
