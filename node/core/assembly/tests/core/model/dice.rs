//! Random choices that survive shrinking.

use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};

/// A seeded random number generator. Each step has its own, so it is independent of other steps.
pub(super) struct Dice(Cell<u64>);

impl Dice {
    pub(super) fn new(seed: impl Hash) -> Self {
        Self(Cell::new(hash(seed)))
    }

    pub(super) fn roll(&self) -> u64 {
        hash(self.0.replace(self.0.get().wrapping_add(1)))
    }

    pub(super) fn one_in(&self, times: u64) -> bool {
        self.roll().is_multiple_of(times)
    }

    /// Chooses from a fixed list.
    pub(super) fn pick<T: Clone>(&self, options: &[T]) -> T {
        options[self.roll() as usize % options.len()].clone()
    }

    /// Chooses from candidates that depend on earlier steps. It uses rendezvous hashing, so the
    /// choice stays the same when shrinking removes other candidates.
    pub(super) fn among<T: Hash>(&self, candidates: impl IntoIterator<Item = T>) -> Option<T> {
        let salt = self.roll();
        candidates.into_iter().max_by_key(|candidate| hash((salt, candidate)))
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
