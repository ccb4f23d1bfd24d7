//! The cluster time, which the leader stamps into commands so that expiry is deterministic.
//!
//! A node stores the latest cluster time that it received, and advances it with its monotonic
//! clock. Wall clocks count only when a majority of them agrees (see [`crate::clock_agreement`]).
//!
//! The times here and in peer messages are the store's *stamps*, which keep rising when the cluster
//! time is set back. `time_of` gives their plain time.
//!
//! A timestamp in the log has an unknown age. It is a lower bound, and never establishes the time.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_ports::Clock;

use crate::progress::Progress;

/// A peer's time above this limit is invalid and ignored.
const TIME_MS_MAX: u64 = 1 << 62;

/// This node's view of the cluster time.
pub(crate) struct ClusterTime {
    clock: Arc<dyn Clock>,
    estimate: Mutex<Estimate>,
    /// Rises from 0 to 1 when the cluster time becomes known.
    known: Progress,
}

impl ClusterTime {
    /// Starts with an unknown time. `stamped_ms` is the latest timestamp in the state machine.
    pub(crate) fn new(clock: Arc<dyn Clock>, stamped_ms: u64) -> Self {
        let estimate = Estimate { received: None, floor_ms: stamped_ms };
        Self { clock, estimate: Mutex::new(estimate), known: Progress::default() }
    }

    /// The stamp of the current cluster time, or `None` if none was received since start-up.
    pub(crate) fn now(&self) -> Option<u64> {
        let estimate = self.lock();
        estimate.now(self.clock.monotonic())
    }

    /// Records the current cluster time, from a leader's message or from agreeing wall clocks.
    pub(crate) fn observe(&self, cluster_ms: u64) {
        if cluster_ms == 0 || cluster_ms > TIME_MS_MAX {
            return;
        }
        {
            let mut estimate = self.lock();
            estimate.observe(cluster_ms, self.clock.monotonic());
        }
        self.known.raise(1);
    }

    /// Records the timestamp of an applied entry as a lower bound of the cluster time.
    pub(crate) fn observe_applied(&self, stamped_ms: u64) {
        let mut estimate = self.lock();
        estimate.observe_applied(stamped_ms, self.clock.monotonic());
    }

    /// Waits until the cluster time is known.
    pub(crate) async fn known(&self) {
        self.known.reached(1).await;
    }

    fn lock(&self) -> MutexGuard<'_, Estimate> {
        // Poisoning is harmless: no update leaves the estimate inconsistent.
        self.estimate.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The data from which the current cluster time is computed.
#[derive(Debug, Clone, Copy)]
struct Estimate {
    /// The latest cluster time received, and the local monotonic time of its arrival.
    received: Option<(u64, Duration)>,
    /// The highest timestamp of any applied entry.
    floor_ms: u64,
}

impl Estimate {
    fn now(&self, monotonic: Duration) -> Option<u64> {
        let (cluster_ms, at) = self.received?;
        let elapsed = monotonic.saturating_sub(at).as_millis();
        Some(cluster_ms.saturating_add(u64::try_from(elapsed).unwrap_or(u64::MAX)))
    }

    /// Moves the estimate forward only, so a delayed message with an older time has no effect.
    fn observe(&mut self, cluster_ms: u64, monotonic: Duration) {
        let cluster_ms = cluster_ms.max(self.floor_ms);
        if self.now(monotonic).is_none_or(|now| now < cluster_ms) {
            self.received = Some((cluster_ms, monotonic));
        }
    }

    fn observe_applied(&mut self, stamped_ms: u64, monotonic: Duration) {
        self.floor_ms = self.floor_ms.max(stamped_ms);
        // An entry's age is unknown, so it can advance a known time but cannot establish one.
        if self.received.is_some() {
            self.observe(stamped_ms, monotonic);
        }
    }
}

#[cfg(test)]
mod tests;
