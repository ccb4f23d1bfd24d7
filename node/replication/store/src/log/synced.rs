//! Tracks the newest durable entry of the log.

use std::collections::VecDeque;

use crate::v1::LogId;

/// The newest entry on disk, capped by queued truncations. Without the cap, an entry that is about
/// to be dropped would make its replacement at the same index look durable.
pub(super) struct Synced {
    on_disk: Option<LogId>,
    /// The newest completed operation.
    ticket: u64,
    /// Each queued truncation's operation ID and last kept entry. Bounded by the queue's length.
    cuts: VecDeque<(u64, Option<LogId>)>,
}

impl Synced {
    pub(super) fn new(on_disk: Option<LogId>) -> Self {
        Self { on_disk, ticket: 0, cuts: VecDeque::new() }
    }

    pub(super) fn ticket(&self) -> u64 {
        self.ticket
    }

    pub(super) fn last(&self) -> Option<LogId> {
        let cuts = self.cuts.iter().map(|(_, last)| *last);
        cuts.fold(
            self.on_disk,
            |lowest, last| if index(last) < index(lowest) { last } else { lowest },
        )
    }

    /// Records a queued truncation that keeps the entries up to `last`.
    pub(super) fn cut(&mut self, ticket: u64, last: Option<LogId>) {
        self.cuts.push_back((ticket, last));
    }

    /// Records that all operations up to `operation_id` are durable.
    pub(super) fn settle(&mut self, ticket: u64, on_disk: Option<LogId>) {
        self.ticket = ticket;
        self.on_disk = on_disk;
        while self.cuts.pop_front_if(|(cut, _)| *cut <= ticket).is_some() {}
    }
}

fn index(id: Option<LogId>) -> Option<u64> {
    id.map(|id| id.index)
}
