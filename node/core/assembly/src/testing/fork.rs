//! Splits a test cluster as a forced promotion does, and repairs one half from the other.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_barrier::ledger::{Ledger as _, ReadPoint};
use conclave_kernel::Error;
use conclave_kernel::testing::finish;
use conclave_lost_writes::{Report, Returned, Wait, receive};
use serde_json::Value;

use super::Bench;

impl Bench {
    /// Promotes a copy of this cluster. Both halves then work independently.
    pub fn fork(&self) -> Self {
        let (mut promoted, view) = (self.freeze(), self.ledger.view());
        promoted.forks.push(ReadPoint { revision: view.revision(), leader_ms: view.stamped_ms() });
        promoted.ledger.promote();
        let view = promoted.ledger.view();
        promoted.promotions.extend(view.recovery().unwrap().map(|began| (view.epoch(), began)));
        promoted
    }

    /// Lets a node of `old` return, repairs its lost writes, and returns the report.
    pub fn repair_from(&self, old: &Self) -> Value {
        self.upload_from(old, usize::MAX).unwrap();
        self.lost_writes()
    }

    /// Lets a node of `old` upload its lost writes. Its link fails after `messages`.
    pub fn upload_from(&self, old: &Self, mut messages: usize) -> Result<Option<Wait>, Error> {
        self.ledger.now_ms.fetch_max(old.now_ms(), Ordering::Relaxed);
        let (fork, view) = (self.forks[old.forks.len()], old.ledger.view());
        let (mut node, last) = (Returned::default(), view.revision());
        node.report = Report::new(&format!("old-{last}"), view.epoch() + 1, last - fork.revision);
        (node.shared, node.fork_ms) = (fork.revision, fork.leader_ms);
        (node.node_id, node.now_ms) = (last, self.now_ms());
        let (current, engines) = (&Arc::downgrade(&self.barrier), &self.kernel().engines);
        node.upload(&old.barrier, current, engines, &mut |message| {
            messages = messages.checked_sub(1).ok_or_else(|| Error::invalid("the link is cut"))?;
            finish(receive(self.kernel(), last, &message))
        })
    }

    /// Runs the repairs that are due, and returns the report.
    pub fn lost_writes(&self) -> Value {
        let has_ended = (0..10_000).any(|_| !finish(self.core.repair_lost_writes()).unwrap());
        assert!(has_ended, "the repair does not finish");
        self.read("sys/storage/raft/region/lost-writes").unwrap()
    }
}
