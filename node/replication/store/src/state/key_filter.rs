//! A Bloom filter over the state's keys, at two bytes per key.
//!
//! Many writes create new rows, and searching the storage engine for an absent key costs as much as
//! finding one. The filter has no false negatives, so it avoids most of those searches. Keys cannot
//! be removed from it, so each snapshot export builds a fresh filter. The scrub, a background check
//! of all records, builds one if there is none.

use std::sync::atomic::{AtomicU64, Ordering};

/// A blocked Bloom filter: all bits of a key are in one 64-bit word.
pub(crate) struct KeyFilter {
    words: Vec<AtomicU64>,
}

impl KeyFilter {
    /// An empty filter with room for `keys` keys, and for as many again that are added later.
    pub(crate) fn with_capacity(keys: u64) -> Self {
        let words = (keys / KEYS_PER_WORD).clamp(WORDS_MIN, WORDS_MAX);
        Self { words: (0..words).map(|_| AtomicU64::new(0)).collect() }
    }

    pub(crate) fn add(&self, key: &[u8]) {
        let (word, bits) = self.locate(key);
        word.fetch_or(bits, Ordering::Relaxed);
    }

    /// False only if the key was never added.
    pub(crate) fn may_contain(&self, key: &[u8]) -> bool {
        let (word, bits) = self.locate(key);
        word.load(Ordering::Relaxed) & bits == bits
    }

    /// The word for a key, and the mask of its four bits.
    fn locate(&self, key: &[u8]) -> (&AtomicU64, u64) {
        let mixed = u64::from(crc32fast::hash(key)).wrapping_mul(MIXER);
        let word = ((mixed >> 32) * self.words.len() as u64) >> 32;
        let bit = |shift: u32| 1_u64 << ((mixed >> shift) & 63);
        (&self.words[word as usize], bit(0) | bit(6) | bit(12) | bit(18))
    }
}

const KEYS_PER_WORD: u64 = 4;
/// 512 KiB, which leaves room for a small state to grow between two snapshots.
const WORDS_MIN: u64 = 1 << 16;
/// 32 MiB. With more keys, false positives increase until the filter costs more than it saves.
const WORDS_MAX: u64 = 1 << 22;
/// 2^64 divided by the golden ratio: spreads a checksum's bits.
const MIXER: u64 = 0x9e37_79b9_7f4a_7c15;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_are_no_false_negatives_and_few_false_positives() {
        let keys = 2 * KEYS_PER_WORD * WORDS_MIN;
        let filter = KeyFilter::with_capacity(keys / 2);
        let (added, others) = (0..keys, keys..keys + 10_000);
        added.clone().for_each(|key| filter.add(&key.to_be_bytes()));
        assert!(added.into_iter().all(|key| filter.may_contain(&key.to_be_bytes())));
        let wrong = others.filter(|key| filter.may_contain(&key.to_be_bytes())).count();
        assert!(wrong < 1_000, "{wrong} of 10,000");
    }
}
