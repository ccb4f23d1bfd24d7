//! Atomic status flags that a node's tasks share.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use crate::Readiness;
use crate::progress::Progress;

/// A node's health and life cycle flags. Each has one writer and many readers.
#[derive(Debug)]
pub(crate) struct Flags {
    /// The [`Readiness`], which the server sets on seal, on unseal and when disk space changes.
    readiness: AtomicU8,
    /// The log's syncs are too slow for a leader.
    slow_disk: AtomicBool,
    /// This node is never unsealed. Never cleared.
    tiebreaker: AtomicBool,
    /// The hash of this node's state machine differs from the majority's. Never cleared.
    quarantined: AtomicBool,
    /// A peer reported that this node is no longer a member. Never cleared.
    fenced: AtomicBool,
    /// This node's disk has lost votes, entries or starts that a peer saw. Never cleared.
    rolled_back: AtomicBool,
    /// openraft's core task exited although no shutdown was requested.
    died: AtomicBool,
    /// Rises from 0 to 1 when the node stops: on shutdown, or because it is `quarantined`, `fenced`
    /// or `rolled_back`.
    stopped: Progress,
    /// The monotonic time, in milliseconds, of the last message from a leader or vote granted.
    last_contact_ms: AtomicU64,
    /// The monotonic time, in milliseconds, of the last append request; 0 before the first.
    last_append_ms: AtomicU64,
}

impl Flags {
    pub(crate) fn new(now: Duration) -> Self {
        let flags = Self {
            readiness: AtomicU8::new(SEALED),
            slow_disk: AtomicBool::new(false),
            quarantined: AtomicBool::new(false),
            tiebreaker: AtomicBool::new(false),
            died: AtomicBool::new(false),
            fenced: AtomicBool::new(false),
            rolled_back: AtomicBool::new(false),
            stopped: Progress::default(),
            last_contact_ms: AtomicU64::new(0),
            last_append_ms: AtomicU64::new(0),
        };
        flags.record_contact(now);
        flags
    }

    pub(crate) fn readiness(&self) -> Readiness {
        match self.readiness.load(Ordering::Acquire) {
            READY => Readiness::Ready,
            FULL => Readiness::Full,
            _ => Readiness::Sealed,
        }
    }

    pub(crate) fn set_readiness(&self, readiness: Readiness) {
        let number = match readiness {
            Readiness::Sealed => SEALED,
            Readiness::Full => FULL,
            Readiness::Ready => READY,
        };
        self.readiness.store(number, Ordering::Release);
    }

    pub(crate) fn sealed(&self) -> bool {
        self.readiness() == Readiness::Sealed
    }

    /// Whether the disk is full or slow. This is not `!fit()`: a sealed node with a healthy disk is
    /// neither.
    pub(crate) fn unfit(&self) -> bool {
        self.slow_disk.load(Ordering::Acquire) || self.readiness() == Readiness::Full
    }

    /// Whether this node has normal election priority: it is unsealed and its disk is healthy.
    pub(crate) fn fit(&self) -> bool {
        self.readiness() == Readiness::Ready && !self.slow_disk.load(Ordering::Acquire)
    }

    pub(crate) fn slow_disk(&self) -> bool {
        self.slow_disk.load(Ordering::Acquire)
    }

    /// Sets the slow-disk flag, and returns whether it changed.
    pub(crate) fn set_slow_disk(&self, slow: bool) -> bool {
        self.slow_disk.swap(slow, Ordering::AcqRel) != slow
    }

    pub(crate) fn tiebreaker(&self) -> bool {
        self.tiebreaker.load(Ordering::Acquire)
    }

    pub(crate) fn set_tiebreaker(&self) {
        self.tiebreaker.store(true, Ordering::Release);
    }

    pub(crate) fn quarantined(&self) -> bool {
        self.quarantined.load(Ordering::Acquire)
    }

    pub(crate) fn quarantine(&self) {
        self.quarantined.store(true, Ordering::Release);
    }

    pub(crate) fn fenced(&self) -> bool {
        self.fenced.load(Ordering::Acquire)
    }

    pub(crate) fn fence(&self) {
        self.fenced.store(true, Ordering::Release);
    }

    pub(crate) fn rolled_back(&self) -> bool {
        self.rolled_back.load(Ordering::Acquire)
    }

    pub(crate) fn roll_back(&self) {
        self.rolled_back.store(true, Ordering::Release);
    }

    pub(crate) fn died(&self) -> bool {
        self.died.load(Ordering::Acquire)
    }

    pub(crate) fn die(&self) {
        self.died.store(true, Ordering::Release);
    }

    pub(crate) fn stopping(&self) -> bool {
        self.stopped.get() > 0
    }

    pub(crate) fn stop(&self) {
        self.stopped.raise(1);
    }

    /// Waits until the node stops.
    pub(crate) async fn stopped(&self) {
        self.stopped.reached(1).await;
    }

    pub(crate) fn last_contact(&self) -> Duration {
        Duration::from_millis(self.last_contact_ms.load(Ordering::Acquire))
    }

    pub(crate) fn record_contact(&self, now: Duration) {
        self.last_contact_ms.fetch_max(millis(now), Ordering::AcqRel);
    }

    pub(crate) fn last_append(&self) -> Option<Duration> {
        let at_ms = self.last_append_ms.load(Ordering::Acquire);
        (at_ms > 0).then(|| Duration::from_millis(at_ms))
    }

    /// Records an append request, which is also a contact.
    pub(crate) fn record_append(&self, now: Duration) {
        self.record_contact(now);
        self.last_append_ms.fetch_max(millis(now), Ordering::AcqRel);
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

const SEALED: u8 = 0;
const FULL: u8 = 1;
const READY: u8 = 2;
