//! The summary of a journal, which is the log's records on disk: the log's bounds and the vote,
//! without the entries.

use prost::Message;

use super::LogState;
use crate::v1::{LogId, Vote};

/// A journal record, reduced to what affects the summary.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Step {
    Entry(LogId),
    Truncate(Option<LogId>),
    Purge(LogId),
    Vote(Vote),
}

/// The result of all records so far. The header of each log file (segment) stores it, so that older
/// segments can be deleted.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Summary {
    /// The newest entry that was purged.
    #[prost(message, optional, tag = "1")]
    pub(super) purged: Option<LogId>,
    /// The newest entry. Equals `purged` if the log is empty.
    #[prost(message, optional, tag = "2")]
    pub(super) last: Option<LogId>,
    /// The index of the oldest entry. `None` if the log is empty.
    #[prost(uint64, optional, tag = "3")]
    pub(super) first_index: Option<u64>,
    #[prost(message, optional, tag = "4")]
    pub(super) vote: Option<Vote>,
}

impl Summary {
    pub(super) fn state(&self) -> LogState {
        LogState { purged: self.purged, last: self.last }
    }

    /// Whether an entry with this index may be appended. A log that is empty and was never purged
    /// accepts any index except `u64::MAX`, which no half-open range can contain.
    pub(super) fn accepts(&self, index: u64) -> bool {
        index < u64::MAX && self.last.is_none_or(|last| last.index.checked_add(1) == Some(index))
    }

    pub(super) fn apply(&mut self, step: &Step) {
        match step {
            Step::Entry(id) => {
                self.first_index.get_or_insert(id.index);
                self.last = Some(*id);
            }
            Step::Truncate(last) => self.truncate(*last),
            Step::Purge(through) => self.purge(*through),
            Step::Vote(vote) => self.vote = Some(*vote),
        }
    }

    /// The indexes of the entries in the log.
    pub(super) fn range(&self) -> std::ops::Range<u64> {
        match (self.first_index, self.last) {
            (Some(first), Some(last)) => first..last.index.saturating_add(1),
            _ => 0..0,
        }
    }

    /// The index that follows the newest entry.
    pub(super) fn next_index(&self) -> u64 {
        index_after(self.last).unwrap_or(0)
    }

    /// The lowest index that is not purged.
    pub(super) fn first_unpurged(&self) -> u64 {
        index_after(self.purged).unwrap_or(0)
    }

    fn truncate(&mut self, last: Option<LogId>) {
        let kept = later(last, self.purged);
        if index_after(kept) < index_after(self.last) {
            self.last = kept;
        }
        if self.first_index.map(|first| first.saturating_add(1)) > index_after(self.last) {
            self.first_index = None;
            self.last = self.purged;
        }
    }

    fn purge(&mut self, through: LogId) {
        self.purged = later(Some(through), self.purged);
        if index_after(self.last) <= index_after(self.purged) {
            self.last = self.purged;
            self.first_index = None;
        }
        let first_unpurged = self.first_unpurged();
        self.first_index = self.first_index.map(|first| first.max(first_unpurged));
    }
}

/// The index after `id`. `None` sorts before every entry.
fn index_after(id: Option<LogId>) -> Option<u64> {
    id.map(|id| id.index.saturating_add(1))
}

fn later(left: Option<LogId>, right: Option<LogId>) -> Option<LogId> {
    if index_after(left) > index_after(right) { left } else { right }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(index: u64) -> LogId {
        LogId { term: 1, leader_id: 1, index }
    }

    fn summary(steps: &[Step]) -> Summary {
        let mut summary = Summary::default();
        steps.iter().for_each(|step| summary.apply(step));
        summary
    }

    #[test]
    fn the_range_tracks_appends_purges_and_truncations() {
        let mut steps = vec![Step::Entry(id(0)), Step::Entry(id(1)), Step::Entry(id(2))];
        assert_eq!(summary(&steps).range(), 0..3);
        steps.push(Step::Purge(id(0)));
        assert_eq!(summary(&steps).range(), 1..3);
        steps.push(Step::Truncate(Some(id(1))));
        assert_eq!(summary(&steps).range(), 1..2);
        steps.push(Step::Truncate(None));
        assert_eq!(summary(&steps).state(), LogState { purged: Some(id(0)), last: Some(id(0)) });
        assert_eq!(summary(&steps).range(), 0..0);
        assert!(summary(&steps).accepts(1) && !summary(&steps).accepts(0));
        steps.push(Step::Purge(id(9)));
        assert_eq!(summary(&steps).state(), LogState { purged: Some(id(9)), last: Some(id(9)) });
        assert!(summary(&steps).accepts(10));
    }

    #[test]
    fn a_truncation_of_everything_leaves_an_empty_log() {
        let empty = summary(&[Step::Entry(id(0)), Step::Truncate(None)]);
        assert_eq!(empty, Summary::default());
    }

    #[test]
    fn a_truncation_beyond_the_end_and_a_purge_backwards_change_nothing() {
        let before = summary(&[Step::Entry(id(5)), Step::Entry(id(6)), Step::Purge(id(5))]);
        let mut after = before;
        after.apply(&Step::Truncate(Some(id(8))));
        after.apply(&Step::Purge(id(3)));
        assert_eq!(after, before);
    }
}
