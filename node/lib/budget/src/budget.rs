//! The accounts of all consumers, and the choice of the one to evict.

use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::lock;

/// The memory that child processes and reports may use together.
pub struct Budget(Mutex<State>);

/// One consumer's use of a [`Budget`]. Dropping it returns the memory.
pub struct Account {
    budget: &'static Budget,
    id: u64,
}

struct State {
    bytes_max: u64,
    /// The sum of `consumers`.
    bytes: u64,
    last_id: u64,
    /// An evicted consumer leaves at once, so that one excess does not end several.
    consumers: BTreeMap<u64, Consumer>,
}

struct Consumer {
    kind: &'static str,
    bytes: u64,
    evict: Box<dyn FnOnce() + Send>,
}

impl Budget {
    /// The budget of this process. It has no limit until [`Self::set_bytes_max`] is called.
    pub fn global() -> &'static Self {
        static GLOBAL: Budget = Budget::new(u64::MAX);
        &GLOBAL
    }

    pub(crate) const fn new(bytes_max: u64) -> Self {
        Self(Mutex::new(State { bytes_max, bytes: 0, last_id: 0, consumers: BTreeMap::new() }))
    }

    /// Sets the limit, and evicts consumers until the others fit.
    pub fn set_bytes_max(&self, bytes_max: u64) {
        metrics::gauge!("conclave_memory_budget_bytes").set(bytes_max as f64);
        let mut state = lock(&self.0);
        state.bytes_max = bytes_max;
        state.enforce();
    }

    /// The limit.
    pub fn bytes_max(&self) -> u64 {
        lock(&self.0).bytes_max
    }

    /// The part that no consumer uses.
    pub fn free_bytes(&self) -> u64 {
        let state = lock(&self.0);
        state.bytes_max - state.bytes
    }

    /// Adds a consumer. `kind` appears in metrics. `evict` never runs after the account is dropped.
    /// **It must neither block nor use the budget.**
    pub fn open(
        &'static self,
        kind: &'static str,
        evict: impl FnOnce() + Send + 'static,
    ) -> Account {
        let mut state = lock(&self.0);
        state.last_id += 1;
        let id = state.last_id;
        state.consumers.insert(id, Consumer { kind, bytes: 0, evict: Box::new(evict) });
        Account { budget: self, id }
    }
}

impl Account {
    /// Records the consumer's size, which may evict it or a larger one.
    pub fn set(&self, bytes: u64) {
        let mut state = lock(&self.budget.0);
        state.resize(self.id, bytes.min(CONSUMER_BYTES_MAX));
        state.enforce();
    }

    /// The budget's limit, if the consumer was evicted.
    pub fn eviction(&self) -> Option<u64> {
        let state = lock(&self.budget.0);
        (!state.consumers.contains_key(&self.id)).then_some(state.bytes_max)
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        lock(&self.budget.0).remove(self.id);
    }
}

impl State {
    fn enforce(&mut self) {
        while self.bytes > self.bytes_max
            && let Some((&id, _)) = self.consumers.iter().max_by_key(|(_, it)| it.bytes)
            && let Some(Consumer { kind, evict, .. }) = self.remove(id)
        {
            metrics::counter!("conclave_memory_budget_evictions_total", "kind" => kind)
                .increment(1);
            evict();
        }
    }

    fn remove(&mut self, id: u64) -> Option<Consumer> {
        self.resize(id, 0);
        self.consumers.remove(&id)
    }

    fn resize(&mut self, id: u64, bytes: u64) {
        if let Some(consumer) = self.consumers.get_mut(&id).filter(|it| it.bytes != bytes) {
            let before = std::mem::replace(&mut consumer.bytes, bytes);
            self.bytes = self.bytes - before + bytes;
            metrics::gauge!("conclave_memory_budget_used_bytes", "kind" => consumer.kind)
                .increment(bytes as f64 - before as f64);
        }
    }
}

/// A child reports its own size, which must not overflow the sum.
const CONSUMER_BYTES_MAX: u64 = 1 << 46;

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_excess_evicts_only_the_largest(steps in vec((0..6_usize, 0..120_u64), 0..60)) {
            static BUDGET: Budget = Budget::new(200);
            let (sender, evictions) = std::sync::mpsc::channel();
            let open = |index: usize| {
                let sender = sender.clone();
                BUDGET.open("test", move || sender.send(index).unwrap())
            };
            let (mut accounts, mut sizes) = (Vec::from_iter((0..6).map(open)), [0; 6]);
            for (index, bytes) in steps {
                sizes[index] = bytes;
                accounts[index].set(bytes);
                if sizes.iter().sum::<u64>() > 200 {
                    let victim = evictions.try_recv().unwrap();
                    prop_assert_eq!(Some(&sizes[victim]), sizes.iter().max());
                    prop_assert_eq!(accounts[victim].eviction(), Some(200));
                    accounts[victim].set(u64::MAX);
                    (accounts[victim], sizes[victim]) = (open(victim), 0);
                }
                prop_assert!(evictions.try_recv().is_err());
                prop_assert_eq!(BUDGET.free_bytes(), 200 - sizes.iter().sum::<u64>());
            }
            drop(accounts);
            prop_assert_eq!(BUDGET.free_bytes(), 200);
        }
    }
}
