//! Retries failed revocations with backoff, in one task for each mount.
//!
//! If all revocations of a mount fail, the whole mount backs off. A lease that fails repeatedly is
//! reported as irrevocable and is still retried.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::outbox;
use super::revoke::{CONCURRENT_MAX, RETRY_MS_MAX, retry_ms, revoke_batch};
use crate::{Error, Kernel, errors, rows, transaction};

/// The longest backoff of a mount whose revocations all fail.
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The backoff after a commit failed for lack of a leader, quorum or disk space.
const COMMIT_BACKOFF: Duration = Duration::from_secs(5);

/// The leader's backoff state for each mount with pending revocations.
#[derive(Default)]
pub struct RevocationRetries {
    targets: Mutex<BTreeMap<[u8; 16], MountState>>,
}

impl RevocationRetries {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<[u8; 16], MountState>> {
        self.targets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
struct MountState {
    busy: bool,
    /// The time of the next scheduled round.
    next: Duration,
    /// Consecutive rounds without a success.
    failures: u32,
    /// The directory's revision when the last round began.
    seen: u64,
    /// The revision of the last tidy request that a round has seen.
    tidied: u64,
}

impl MountState {
    /// Whether a round should start. New leases do not interrupt a backoff.
    fn is_due(&self, now: Duration, changed: u64, tidied: u64) -> bool {
        let is_new = changed > self.seen && self.failures == 0;
        !self.busy && (is_new || now >= self.next || tidied > self.tidied)
    }

    /// Schedules the next round. `None` means that the outcome could not be committed, so calling
    /// the engine again immediately would be wasted.
    fn reschedule(&mut self, round: Option<&Round>, now: Duration) {
        let Some(round) = round else {
            self.next = now + COMMIT_BACKOFF;
            return;
        };
        // A single failing lease has its own backoff. Several indicate a problem with the mount.
        if round.failed > 1 && round.failed == round.tried {
            self.failures = self.failures.saturating_add(1);
            self.next = now + Duration::from_secs(1 << self.failures.min(6)).min(BACKOFF_MAX);
        } else {
            self.failures = 0;
            self.next = now + Duration::from_millis(round.wait_ms).min(BACKOFF_MAX);
        }
    }
}

/// Starts a background task for each mount with due revocations.
pub(super) fn begin(kernel: &Arc<Kernel>, rounds: &Arc<RevocationRetries>) -> Result<(), Error> {
    let mut tx = kernel.transaction();
    let mounts = outbox::mounts(&mut tx)?;
    let tidied = tx.get(&rows::lease_tidy()).map_err(errors::from_barrier)?;
    let tidied = tidied.map_or(0, |row| row.revision);
    let now = kernel.ports.clock.monotonic();
    let mut due = Vec::new();
    {
        let mut targets = rounds.lock();
        targets.retain(|mount, target| target.busy || mounts.contains(mount));
        for mount in mounts {
            let changed = tx.changed_at(&rows::lease_outbox_of(&mount));
            let changed = changed.map_err(errors::from_barrier)?;
            let target = targets.entry(mount).or_default();
            if target.is_due(now, changed, tidied) {
                (target.busy, target.seen, target.tidied) = (true, changed, tidied);
                due.push(mount);
            }
        }
    }
    for mount in due {
        let work = Work { kernel: kernel.clone(), rounds: rounds.clone(), mount };
        kernel.ports.spawn.spawn("lease-outbox", Box::pin(work.run()));
    }
    Ok(())
}

/// The task of one mount. Dropping it allows the next to start.
struct Work {
    kernel: Arc<Kernel>,
    rounds: Arc<RevocationRetries>,
    mount: [u8; 16],
}

impl Work {
    async fn run(self) {
        let outcome = round(&self.kernel, &self.mount).await;
        if let Err(error) = &outcome {
            // Leadership, quorum or disk space was lost.
            tracing::info!(%error, "lease revocation is postponed");
        }
        let now = self.kernel.ports.clock.monotonic();
        if let Some(target) = self.rounds.lock().get_mut(&self.mount) {
            target.reschedule(outcome.as_ref().ok(), now);
        }
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        if let Some(target) = self.rounds.lock().get_mut(&self.mount) {
            target.busy = false;
        }
    }
}

struct Round {
    tried: usize,
    failed: usize,
    /// The time until the next retry is due.
    wait_ms: u64,
}

/// Attempts a mount's due revocations, and stops early if all fail.
async fn round(kernel: &Kernel, mount: &[u8; 16]) -> Result<Round, Error> {
    let mut round = Round { tried: 0, failed: 0, wait_ms: RETRY_MS_MAX };
    let (mut after, mut batch_size) = (None, CONCURRENT_MAX);
    loop {
        let (mut tx, now_ms) = transaction::begin(&kernel.barrier).await?;
        let tidied_ms = outbox::tidied_ms(&mut tx)?;
        let (found, end) = outbox::piece(&mut tx, mount, after.as_ref())?;
        drop(tx);
        let mut due = Vec::new();
        for (name, outgoing) in found {
            let is_tidied = outgoing.failures > 0 && outgoing.failed_ms < tidied_ms;
            if outgoing.next_ms <= now_ms || is_tidied {
                due.push(name);
            } else {
                round.wait_ms = round.wait_ms.min(outgoing.next_ms - now_ms);
            }
        }
        let mut rest = &due[..];
        while !rest.is_empty() {
            let (names, others) = rest.split_at(batch_size.min(rest.len()));
            let failed = revoke_batch(kernel, mount, names).await?.len();
            round.tried += names.len();
            round.failed += failed;
            if failed > 0 {
                round.wait_ms = round.wait_ms.min(retry_ms(1));
            }
            if failed > 1 && failed == names.len() {
                return Ok(round);
            }
            // Keep batches small until the engine succeeds.
            batch_size = if failed == 0 { usize::MAX } else { CONCURRENT_MAX };
            rest = others;
        }
        match end {
            Some(end) => after = Some(end),
            None => return Ok(round),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A full disk: engines would be asked again and again for what cannot be noted.
    #[test]
    fn a_mount_rests_where_nothing_can_be_written() {
        let (mut target, now) = (MountState::default(), Duration::from_secs(1));
        assert!(target.is_due(now, 0, 0));
        target.reschedule(None, now);
        assert!(!target.is_due(now + Duration::from_secs(4), 0, 0));
        assert!(target.is_due(now + Duration::from_secs(5), 0, 0));
        assert!(target.is_due(now, 1, 0), "what is new could be written");
    }
}
