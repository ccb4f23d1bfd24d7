//! The cache of recent log entries. It serves replication and holds entries not yet on disk.

use std::collections::VecDeque;
use std::ops::Range;

use super::format::RECORD_HEADER_BYTES;
use crate::v1::Entry;

/// Consecutive entries, ending with the newest entry of the log.
#[derive(Default)]
pub(super) struct Cache {
    entries: VecDeque<Cached>,
    bytes: usize,
}

struct Cached {
    entry: Entry,
    index: u64,
    bytes: usize,
    /// The sequence number of the append operation that added the entry.
    operation_id: u64,
}

impl Cache {
    pub(super) fn push(&mut self, entry: Entry, index: u64, bytes: usize, operation_id: u64) {
        self.bytes += bytes;
        self.entries.push_back(Cached { entry, index, bytes, operation_id });
    }

    pub(super) fn first_index(&self) -> Option<u64> {
        self.entries.front().map(|cached| cached.index)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Drops entries from index `from` on.
    pub(super) fn truncate(&mut self, from: u64) {
        while let Some(last) = self.entries.pop_back_if(|cached| cached.index >= from) {
            self.bytes -= last.bytes;
        }
    }

    /// Drops entries below index `below`.
    pub(super) fn purge(&mut self, below: u64) {
        while let Some(first) = self.entries.pop_front_if(|cached| cached.index < below) {
            self.bytes -= first.bytes;
        }
    }

    /// Evicts the oldest entries until the cache fits `bytes_max`. Entries added after operation
    /// number `written` stay, because they are not on disk yet.
    pub(super) fn evict(&mut self, bytes_max: usize, written: u64) {
        while self.bytes > bytes_max {
            let Some(first) = self.entries.pop_front_if(|cached| cached.operation_id <= written)
            else {
                return;
            };
            self.bytes -= first.bytes;
        }
    }

    /// Returns up to `bytes_max` of the entries in `range`, which must start inside the cache. With
    /// `at_least_one`, the first entry may exceed the limit.
    pub(super) fn read(
        &self,
        range: Range<u64>,
        mut bytes_max: usize,
        at_least_one: bool,
    ) -> Vec<Entry> {
        let mut found = Vec::new();
        let skip = self.first_index().and_then(|first| range.start.checked_sub(first));
        let Some(skip) = skip.and_then(|skip| usize::try_from(skip).ok()) else { return found };
        for cached in self.entries.iter().skip(skip).take_while(|cached| cached.index < range.end) {
            if cached.bytes > bytes_max && !(at_least_one && found.is_empty()) {
                break;
            }
            bytes_max = bytes_max.saturating_sub(cached.bytes);
            found.push(cached.entry.clone());
        }
        found
    }
}

/// Size on disk of a record whose body has `encoded` bytes.
pub(super) fn record_bytes(encoded: usize) -> usize {
    encoded + RECORD_HEADER_BYTES
}
