//! Owns the maps that a template changes.
//!
//! Only a change can make a map contain itself, or deepen a value after it was measured. Holding
//! every changed map until the evaluation ends therefore keeps each drop shallow, and emptying them
//! then frees all cycles.

use super::OUTPUT_BYTES_MAX;
use super::budget::own_size;
use super::value::{Map, Value};

#[derive(Default)]
pub(super) struct Heap {
    maps: Vec<Map>,
    /// The size of their entries.
    bytes: usize,
}

impl Heap {
    /// Sets an entry, or with `None` removes it.
    pub(super) fn store(
        &mut self,
        map: &Map,
        key: &str,
        value: Option<Value>,
    ) -> Result<(), String> {
        if !map.is_on_heap.get() {
            self.bytes += own_size(&Value::Map(map.clone()))? + MAP_BYTES;
            map.is_on_heap.set(true);
            self.maps.push(map.clone());
        }
        let entry_size = |value: Option<&Value>| {
            value.map_or(Ok(0), |it| own_size(it).map(|size| size + key.len()))
        };
        self.bytes += entry_size(value.as_ref())?;
        let old = match value {
            Some(value) => map.entries.borrow_mut().insert(key.to_owned(), value),
            None => map.entries.borrow_mut().remove(key),
        };
        self.bytes = self.bytes.saturating_sub(entry_size(old.as_ref())?);
        if self.bytes > HEAP_BYTES_MAX {
            return Err(format!("the changed maps exceed {HEAP_BYTES_MAX} bytes"));
        }
        Ok(())
    }
}

impl Drop for Heap {
    fn drop(&mut self) {
        self.maps.iter().for_each(|map| drop(map.entries.take()));
    }
}

const HEAP_BYTES_MAX: usize = 4 * OUTPUT_BYTES_MAX;

/// About what the first node of a B-tree takes.
const MAP_BYTES: usize = 1024;

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    #[test]
    fn cycles_and_long_chains_are_freed() {
        let (mut heap, first) = (Heap::default(), Map::default());
        let (weak, mut last) = (Rc::downgrade(&first), first.clone());
        for _ in 0..100_000 {
            let next = Map::default();
            heap.store(&last, "next", Some(Value::Map(next.clone()))).unwrap();
            last = next;
        }
        heap.store(&last, "next", Some(Value::Map(first))).unwrap();
        drop((last, heap));
        assert!(weak.upgrade().is_none());
    }
}
