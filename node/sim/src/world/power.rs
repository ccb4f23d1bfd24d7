//! Cluster-wide power cuts at chosen crash points.
//!
//! A fault injector arms a crash point. A matching disk operation on any machine then kills every
//! process, just before or just after it takes effect. The injector then cuts each machine's power,
//! so that its disk loses unsynced data.

use std::sync::{Mutex, MutexGuard};

use tokio::sync::Notify;

use crate::world::lock;

/// A kind of disk operation at which the power can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CrashPoint {
    /// Writing or syncing log entries, or updating the mark file after them.
    Append,
    /// Writing or syncing a vote.
    Vote,
    /// Truncating the log's tail.
    Truncate,
    /// Purging the log's head, or deleting its segments.
    Purge,
    /// Preparing or activating the next log segment.
    SegmentRoll,
    /// Writing a snapshot under its temporary name.
    SnapshotWrite,
    /// Renaming a snapshot, or deleting older ones.
    SnapshotRename,
    /// Flushing applied entries to the state engine.
    EngineFlush,
    /// Writing the node's identity or peer progress files.
    SmallFile,
    /// Opening the files at start-up, which includes repairing the log's tail.
    Start,
}

impl CrashPoint {
    pub(crate) const ALL: [Self; 10] = [
        Self::Append,
        Self::Vote,
        Self::Truncate,
        Self::Purge,
        Self::SegmentRoll,
        Self::SnapshotWrite,
        Self::SnapshotRename,
        Self::EngineFlush,
        Self::SmallFile,
        Self::Start,
    ];
}

/// A power cut that waits for its crash point.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PowerCut {
    pub(crate) point: CrashPoint,
    /// How many matching operations complete before the cut.
    pub(crate) skip: u64,
    /// Whether the operation itself still takes effect.
    pub(crate) after: bool,
}

/// The power supply that all machines share.
#[derive(Default)]
pub(crate) struct Power {
    inner: Mutex<Inner>,
    failed: Notify,
}

#[derive(Default)]
struct Inner {
    armed: Option<PowerCut>,
    failed: Option<CrashPoint>,
}

impl Power {
    /// Arms `cut`, replacing any other.
    pub(crate) fn arm(&self, cut: PowerCut) {
        *self.lock() = Inner { armed: Some(cut), failed: None };
    }

    /// Disarms the cut. Returns its crash point if it was triggered.
    pub(crate) fn disarm(&self) -> Option<CrashPoint> {
        std::mem::take(&mut *self.lock()).failed
    }

    /// Completes once the power has failed.
    pub(crate) async fn failed(&self) {
        while self.lock().failed.is_none() {
            self.failed.notified().await;
        }
    }

    /// Reports an operation that matches `points`. Returns the cut if the power fails at it.
    pub(super) fn trigger(&self, points: &[CrashPoint]) -> Option<PowerCut> {
        let mut inner = self.lock();
        let cut = inner.armed.as_mut().filter(|cut| points.contains(&cut.point))?;
        if cut.skip > 0 {
            cut.skip -= 1;
            return None;
        }
        let cut = *cut;
        *inner = Inner { armed: None, failed: Some(cut.point) };
        drop(inner);
        self.failed.notify_one();
        Some(cut)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        lock(&self.inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cut_triggers_once_at_the_chosen_operation() {
        let power = Power::default();
        power.arm(PowerCut { point: CrashPoint::Vote, skip: 1, after: true });
        assert!(power.trigger(&[CrashPoint::Append]).is_none());
        assert!(power.trigger(&[CrashPoint::Append, CrashPoint::Vote]).is_none());
        assert!(power.trigger(&[CrashPoint::Vote]).is_some_and(|cut| cut.after));
        assert!(power.trigger(&[CrashPoint::Vote]).is_none());
        assert_eq!(power.disarm(), Some(CrashPoint::Vote));
        assert_eq!(power.disarm(), None);
    }
}
