//! Detects a disk that is too slow for a leader.
//!
//! A leader with a slow or hung disk stays in office: heartbeats need no disk, and the followers'
//! disks form a quorum. But whatever needs the leader's disk is delayed, and if a follower fails,
//! every write is. This task measures the log's sync latency and flags a slow disk, so that
//! [`crate::election_priority`] moves leadership to another node.

use std::sync::Arc;
use std::time::Duration;

use openraft::AsyncRuntime;

use crate::RaftConfig;
use crate::node::Node;

/// How often the log's progress is sampled per heartbeat interval.
const SAMPLES_PER_HEARTBEAT: u32 = 4;
/// Consecutive slow syncs after which a disk counts as slow. A single one may be an outlier.
const SLOW_SYNCS: u32 = 3;
/// Election timeouts without a slow sync after which a disk counts as healthy again. The period is
/// long so that leadership does not flap between two slow nodes.
const RECOVERY_ELECTIONS: u32 = 20;

/// Samples the log writer and updates the slow-disk flag until the node stops.
pub(crate) async fn run<R: AsyncRuntime>(node: Arc<Node<R>>) {
    let mut watch = DiskWatch::new(&node.config);
    while !node.flags.stopping() {
        node.pause(node.config.heartbeat / SAMPLES_PER_HEARTBEAT).await;
        let log = node.log.progress();
        let slow = watch.sample(node.ports.clock.monotonic(), log.asked, log.answered);
        if node.flags.set_slow_disk(slow) {
            if slow {
                let waiting = log.asked - log.answered;
                tracing::warn!(
                    waiting,
                    log.full,
                    "the disk is too slow; this node avoids leadership"
                );
            } else {
                tracing::info!("disk latency has recovered; this node is eligible for leadership");
            }
            node.update_fitness();
        }
    }
}

/// Classifies a disk as slow or healthy by the latency of log syncs.
#[derive(Debug)]
pub(crate) struct DiskWatch {
    /// A sync that takes longer than this is slow.
    slow_above: Duration,
    /// A sync that is pending for longer than this is hung, and marks the disk slow at once.
    hung_above: Duration,
    recover_after: Duration,
    /// A longer gap between samples means that this task was suspended, so the measurement is void.
    gap_max: Duration,
    sampled_at: Option<Duration>,
    /// The number of the pending log operation being timed, and when timing began.
    waiting: Option<(u64, Duration)>,
    consecutive_slow: u32,
    /// While the disk counts as slow, the time of its latest slow sync.
    slow_since: Option<Duration>,
}

impl DiskWatch {
    pub(crate) fn new(config: &RaftConfig) -> Self {
        Self {
            slow_above: config.heartbeat * 3 / 2,
            hung_above: config.election_timeout_max,
            recover_after: config.election_timeout_max * RECOVERY_ELECTIONS,
            gap_max: config.heartbeat,
            sampled_at: None,
            waiting: None,
            consecutive_slow: 0,
            slow_since: None,
        }
    }

    /// Takes a sample and returns whether the disk is slow. `submitted` and `completed` count the
    /// log's operations since it was opened.
    pub(crate) fn sample(&mut self, now: Duration, submitted: u64, completed: u64) -> bool {
        let was_suspended = self.sampled_at.is_some_and(|at| now.saturating_sub(at) > self.gap_max);
        self.sampled_at = Some(now);
        if was_suspended {
            self.waiting = None;
        }
        if let Some((operation, since)) = self.waiting {
            let took = now.saturating_sub(since);
            if completed >= operation {
                self.record_sync(took, now);
                self.waiting = None;
            } else if took > self.hung_above {
                self.consecutive_slow = SLOW_SYNCS;
                self.slow_since = Some(now);
            }
        }
        if self.waiting.is_none() && submitted > completed {
            self.waiting = Some((submitted, now));
        }
        if self.slow_since.is_some_and(|since| now.saturating_sub(since) > self.recover_after) {
            self.slow_since = None;
        }
        self.slow_since.is_some()
    }

    /// Records the latency of a completed sync.
    fn record_sync(&mut self, took: Duration, now: Duration) {
        if took <= self.slow_above {
            self.consecutive_slow = 0;
            return;
        }
        self.consecutive_slow += 1;
        if self.consecutive_slow >= SLOW_SYNCS {
            self.slow_since = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = Duration::from_millis(25);

    fn watch() -> DiskWatch {
        DiskWatch {
            slow_above: STEP * 6,
            hung_above: STEP * 32,
            recover_after: STEP * 640,
            gap_max: STEP * 4,
            sampled_at: None,
            waiting: None,
            consecutive_slow: 0,
            slow_since: None,
        }
    }

    /// Simulates one append per step on a disk whose syncs take `sync` steps. Returns the first
    /// step at which the disk counts as slow.
    fn first_slow(sync: u32, steps: u32) -> Option<u32> {
        let mut watch = watch();
        (0..steps).find(|step| {
            let synced = step / sync * sync;
            watch.sample(STEP * *step, u64::from(*step), u64::from(synced))
        })
    }

    #[test]
    fn a_fast_disk_is_never_slow() {
        assert_eq!(first_slow(1, 10_000), None);
        assert_eq!(first_slow(3, 10_000), None);
    }

    #[test]
    fn repeated_slow_syncs_mark_the_disk_slow() {
        let step = first_slow(8, 10_000).expect("200 ms are slow");
        assert!((17..=64).contains(&step), "after {step} steps");
    }

    #[test]
    fn one_slow_sync_is_tolerated() {
        let mut watch = watch();
        assert!(!watch.sample(Duration::ZERO, 1, 0));
        for step in 1..30 {
            assert!(!watch.sample(STEP * step, 1, 0));
        }
        assert!(!watch.sample(STEP * 30, 1, 1));
    }

    #[test]
    fn a_hung_sync_is_detected_after_one_election_timeout_and_recovery_is_delayed() {
        let mut watch = watch();
        let slow = (0..100).find(|step| watch.sample(STEP * *step, 1, 0));
        assert_eq!(slow, Some(33));
        let again = (34..10_000).find(|step| !watch.sample(STEP * *step, 1, 1));
        assert_eq!(again, Some(34 + 641));
    }

    #[test]
    fn a_hung_sync_stays_slow_for_as_long_as_it_hangs() {
        let mut watch = watch();
        assert!((0..5_000).map(|step| watch.sample(STEP * step, 1, 0)).last() == Some(true));
    }

    #[test]
    fn a_suspended_machine_does_not_count_as_a_slow_disk() {
        let mut watch = watch();
        assert!(!watch.sample(Duration::ZERO, 1, 0));
        assert!(!watch.sample(Duration::from_secs(3_600), 1, 0));
        assert!(!watch.sample(Duration::from_secs(3_600) + STEP, 1, 1));
    }
}
