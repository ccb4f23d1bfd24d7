//! Tracks the newest durable entry of the log.
//!
//! An *operation* is a queued append, vote, truncation or purge. Operation IDs rise in queue order.

use std::collections::VecDeque;

use crate::v1::LogId;

/// The newest entry on disk, capped by queued truncations. Without the cap, an entry that is about
/// to be dropped would make its replacement at the same index look durable.
pub(super) struct Synced {
    on_disk: Option<LogId>,
    /// The newest completed operation.
    operation_id: u64,
    /// Each queued truncation's operation ID and last kept entry. Bounded by the queue's length.
    truncations: VecDeque<(u64, Option<LogId>)>,
}

impl Synced {
    pub(super) fn new(on_disk: Option<LogId>) -> Self {
        Self { on_disk, operation_id: 0, truncations: VecDeque::new() }
    }

    pub(super) fn operation_id(&self) -> u64 {
        self.operation_id
    }

    pub(super) fn last(&self) -> Option<LogId> {
        let truncations = self.truncations.iter().map(|(_, last)| *last);
        truncations.fold(
            self.on_disk,
            |lowest, last| if index(last) < index(lowest) { last } else { lowest },
        )
    }

    /// Records a queued truncation that keeps the entries up to `last`.
    pub(super) fn truncate(&mut self, operation_id: u64, last: Option<LogId>) {
        self.truncations.push_back((operation_id, last));
    }

    /// Records that all operations up to `operation_id` are durable.
    pub(super) fn complete(&mut self, operation_id: u64, on_disk: Option<LogId>) {
        self.operation_id = operation_id;
        self.on_disk = on_disk;
        while self.truncations.pop_front_if(|(id, _)| *id <= operation_id).is_some() {}
    }
}

fn index(id: Option<LogId>) -> Option<u64> {
    id.map(|id| id.index)
}
