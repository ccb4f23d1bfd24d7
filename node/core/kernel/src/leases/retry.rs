//! Schedules pending revocations, with one queue and one backoff per external connection.
//!
//! ```text
//! outbox of a mount ──scan──▶ due leases by connection ──▶ one task for each connection
//! ```
//!
//! - A connection's task delays no other connection, even of the same mount.
//! - A lease's first attempt never waits for a backoff. Retries stop after a batch in which all
//!   failed, and the connection then backs off.
//! - Only the backoff of a connection is held in memory. A new leader scans the outbox again.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_barrier::NamespaceId;

use super::bulk_order::BulkOrder;
use super::origin::Origin;
use super::outbox;
use super::revoke::{self, Attempts, RETRY_MS_MAX, retry_ms};
use crate::pause::{Pause, Trigger};
use crate::{Error, Kernel, errors, reserve, rows};

/// The backoff after a commit failed for lack of a leader, quorum or disk space.
const COMMIT_BACKOFF: Duration = Duration::from_secs(5);

/// The most first attempts, and the most retries, that one task takes from a scan.
const QUEUE_NAMES_MAX: usize = 65_536;

/// The pause between a mount's scans, as a multiple of the scan time. It bounds their CPU use.
const SCAN_REST_FACTOR: u32 = 4;

/// The leader's schedule for each mount with pending revocations.
#[derive(Default)]
pub struct RevocationRetries {
    mounts: Mutex<BTreeMap<[u8; 16], MountState>>,
    pub(super) bulk: Mutex<BulkOrder>,
}

impl RevocationRetries {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<[u8; 16], MountState>> {
        self.mounts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, mount: &[u8; 16], change: impl FnOnce(&mut MountState)) {
        if let Some(state) = self.lock().get_mut(mount) {
            change(state);
        }
    }
}

/// The revocation schedule of one mount. Times are on the monotonic clock.
#[derive(Default)]
struct MountState {
    /// The mount's namespace, which is known after the first scan.
    namespace: Option<NamespaceId>,
    is_scanning: bool,
    /// The earliest time of the next scan.
    rests_until: Duration,
    /// When the next scan is due, even if nothing has changed.
    next_scan: Duration,
    inputs: ScanInputs,
    /// Whether the next scan ignores backoffs.
    is_tidied: bool,
    pending: u32,
    failing: u32,
    /// Connections that have a task or a backoff.
    connections: BTreeMap<String, ConnectionState>,
}

/// The state that a scan depends on. A change to any field triggers a new scan.
#[derive(Default, Clone, Copy, PartialEq, Eq)]
struct ScanInputs {
    outbox_revision: u64,
    tidy_revision: u64,
    is_paused: bool,
}

#[derive(Default)]
struct ConnectionState {
    is_busy: bool,
    /// Consecutive tasks without a success.
    failures: u32,
    /// The end of the connection's backoff.
    retry_at: Duration,
}

impl MountState {
    /// Starts a scan if one is due, and returns whether it ignores backoffs.
    fn begin_scan(&mut self, now: Duration, inputs: ScanInputs) -> Option<bool> {
        self.is_tidied |= inputs.tidy_revision != self.inputs.tidy_revision;
        let is_due = self.is_tidied || inputs != self.inputs || now >= self.next_scan;
        if self.is_scanning || now < self.rests_until || !is_due {
            return None;
        }
        (self.is_scanning, self.inputs) = (true, inputs);
        self.next_scan = now + Duration::from_millis(RETRY_MS_MAX);
        Some(std::mem::take(&mut self.is_tidied))
    }

    /// Records a scan's results, and returns the connection queues for which to start a task.
    fn dispatch(&mut self, found: Found, is_tidied: bool, now: Duration) -> Vec<(String, Queue)> {
        (self.pending, self.failing) = (found.pending, found.failing);
        self.next_scan = self.next_scan.min(now + Duration::from_millis(found.wait_ms));
        self.connections.retain(|name, state| state.is_busy || found.queues.contains_key(name));
        let mut started = Vec::new();
        for (name, mut queue) in found.queues {
            let state = self.connections.entry(name.clone()).or_default();
            if now < state.retry_at && !is_tidied {
                self.next_scan = self.next_scan.min(state.retry_at);
                queue.retries.clear();
            }
            if !state.is_busy && queue.first.len() + queue.retries.len() > 0 {
                state.is_busy = true;
                started.push((name, queue));
            }
        }
        started
    }

    /// Records the end of a task. `None` means that its outcome could not be committed, so calling
    /// the engine again immediately would be wasted.
    fn end_task(&mut self, connection: &str, attempts: Option<&Attempts>, now: Duration) {
        self.next_scan = now;
        let Some(state) = self.connections.get_mut(connection) else { return };
        state.is_busy = false;
        match attempts {
            None => self.rests_until = now + COMMIT_BACKOFF,
            // A single failing lease has its own backoff. Several indicate a failing connection.
            Some(attempts) if attempts.revoked == 0 && attempts.failed > 1 => {
                state.failures = state.failures.saturating_add(1);
                state.retry_at = now + Duration::from_millis(retry_ms(state.failures));
            }
            Some(attempts) if attempts.revoked > 0 => *state = ConnectionState::default(),
            Some(_) => {}
        }
    }
}

/// Starts a scan for each mount that needs one, and publishes the gauges.
pub(super) fn begin(kernel: &Arc<Kernel>, retries: &Arc<RevocationRetries>) -> Result<(), Error> {
    let mut tx = kernel.transaction();
    let mounts = outbox::mounts(&mut tx)?;
    let tidy_revision = tx.revision_of(&rows::lease_tidy()).map_err(errors::from_barrier)?;
    let is_paused = Pause::at(&tx)?.is_paused();
    let tidied = kernel.jobs.take_tidied();
    let now = kernel.ports.clock.monotonic();
    let (mut due, mut pending, mut failing) = (Vec::new(), 0.0, 0.0);
    {
        let mut states = retries.lock();
        states.retain(|mount, state| {
            mounts.binary_search(mount).is_ok()
                || state.is_scanning
                || state.connections.values().any(|connection| connection.is_busy)
        });
        for mount in mounts {
            let changed = tx.changed_at(&rows::lease_outbox_of(&mount));
            let outbox_revision = changed.map_err(errors::from_barrier)?;
            let state = states.entry(mount).or_default();
            state.is_tidied |= state.namespace.is_some_and(|id| tidied.contains(&id));
            pending += f64::from(state.pending);
            failing += f64::from(state.failing);
            let inputs = ScanInputs { outbox_revision, tidy_revision, is_paused };
            if let Some(is_tidied) = state.begin_scan(now, inputs) {
                due.push((mount, is_tidied));
            }
        }
    }
    metrics::gauge!("conclave_lease_revocations_pending").set(pending);
    metrics::gauge!("conclave_lease_revocations_failing").set(failing);
    for (mount, is_tidied) in due {
        let (kernel, retries) = (kernel.clone(), retries.clone());
        let (spawn, rest) = (kernel.ports.spawn.clone(), COMMIT_BACKOFF);
        let scan = Scan { kernel, retries, mount, is_tidied, rest };
        spawn.spawn_contained("lease-outbox", Box::pin(scan.run()));
    }
    Ok(())
}

/// The task that scans a mount's pending revocations. Dropping it allows the next scan to start.
struct Scan {
    kernel: Arc<Kernel>,
    retries: Arc<RevocationRetries>,
    mount: [u8; 16],
    is_tidied: bool,
    /// The time until the next scan may start.
    rest: Duration,
}

struct Found {
    /// Has an entry for every connection with pending revocations, even if none is due.
    queues: BTreeMap<String, Queue>,
    pending: u32,
    failing: u32,
    /// The time until another lease is due.
    wait_ms: u64,
}

/// The due revocations of a connection, by row name.
#[derive(Default)]
struct Queue {
    first: Vec<String>,
    /// Failure counts and row names. Those with the fewest failures are retried first.
    retries: Vec<(u32, String)>,
}

impl Scan {
    async fn run(mut self) {
        let began = self.kernel.ports.clock.monotonic();
        let (origin, found) = match self.read().await {
            Ok(Some(read)) => read,
            Ok(None) => {
                self.rest = Duration::ZERO;
                return;
            }
            Err(error) => {
                self.retries.change(&self.mount, |state| state.next_scan = began);
                return tracing::info!(%error, "lease revocation is postponed");
            }
        };
        let now = self.kernel.ports.clock.monotonic();
        self.rest = (now.saturating_sub(began) * SCAN_REST_FACTOR).min(COMMIT_BACKOFF);
        let (origin, mut started) = (Arc::new(origin), Vec::new());
        self.retries.change(&self.mount, |state| {
            state.namespace = Some(origin.namespace);
            started = state.dispatch(found, self.is_tidied, now);
        });
        for (connection, queue) in started {
            let (kernel, retries) = (self.kernel.clone(), self.retries.clone());
            let task = Task { kernel, retries, origin: origin.clone(), connection, attempts: None };
            let claim = reserve::background_claim(&self.kernel, origin.namespace);
            let task = reserve::scope(claim, Box::pin(task.run(queue)));
            self.kernel.ports.spawn.spawn_contained("lease-revocation", Box::pin(task));
        }
    }

    async fn read(&self) -> Result<Option<(Origin, Found)>, Error> {
        let kernel = &*self.kernel;
        let mut tx = kernel.transaction();
        let Some((id, lease)) = outbox::any(&mut tx, &self.mount)? else { return Ok(None) };
        let origin = Origin::of(kernel, &mut tx, &id, &lease)?;
        let is_held = revoke::is_held(&tx, origin.issuer.as_ref(), &lease, Trigger::Background)?;
        drop(tx);
        let mut found =
            Found { queues: BTreeMap::new(), pending: 0, failing: 0, wait_ms: RETRY_MS_MAX };
        outbox::visit(kernel, &self.mount, |name, outgoing, now_ms| {
            found.pending += u32::from(outgoing.is_outstanding());
            found.failing += u32::from(outgoing.failures > 0);
            if is_held {
                return;
            }
            let connection = origin.credential(kernel, &outgoing).connection;
            let Queue { first, retries } = found.queues.entry(connection).or_default();
            let is_retry = outgoing.failures > 0 && !outgoing.forced;
            // A lease whose last attempt may have crashed the leader keeps its backoff.
            let is_tidied = self.is_tidied && is_retry && outgoing.claims == 0;
            // A longer wait was set before the cluster time was set back.
            let waits =
                (1..=revoke::CLAIM_MS_MAX).contains(&outgoing.next_ms.saturating_sub(now_ms));
            if waits && !is_tidied {
                found.wait_ms = found.wait_ms.min(outgoing.next_ms - now_ms);
            } else if is_retry && retries.len() < QUEUE_NAMES_MAX {
                retries.push((outgoing.failures, name));
            } else if !is_retry && first.len() < QUEUE_NAMES_MAX {
                first.push(name);
            }
        })
        .await?;
        Ok(Some((origin, found)))
    }
}

impl Drop for Scan {
    fn drop(&mut self) {
        let rests_until = self.kernel.ports.clock.monotonic() + self.rest;
        self.retries.change(&self.mount, |state| {
            state.is_scanning = false;
            state.rests_until = state.rests_until.max(rests_until);
        });
    }
}

/// The task that revokes the leases of one connection. Dropping it allows the next to start.
struct Task {
    kernel: Arc<Kernel>,
    retries: Arc<RevocationRetries>,
    origin: Arc<Origin>,
    connection: String,
    attempts: Option<Attempts>,
}

impl Task {
    async fn run(mut self, mut queue: Queue) {
        queue.retries.sort_unstable();
        let (mut names, origin) = (queue.first, &*self.origin);
        let first = names.len();
        names.extend(queue.retries.into_iter().map(|(_, name)| name));
        match revoke::revoke_all(&self.kernel, origin, &names, first, Trigger::Background).await {
            Ok(attempts) => self.attempts = Some(attempts),
            // Leadership, quorum or disk space was lost.
            Err(error) => tracing::info!(%error, "lease revocation is postponed"),
        }
        if let Some(Attempts { failed, last_error: Some(error), .. }) = &self.attempts {
            tracing::warn!(
                namespace = origin.namespace_path(),
                mount = origin.mount_path(),
                connection = self.connection,
                failed,
                error = error.message,
                detail = error.internal,
                "lease revocations are failing; see `conclave lease failing`"
            );
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        let now = self.kernel.ports.clock.monotonic();
        self.retries.change(&self.origin.id, |state| {
            state.end_task(&self.connection, self.attempts.as_ref(), now);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise a full disk would cause repeated engine calls whose results cannot be stored.
    #[test]
    fn a_mount_backs_off_after_a_failed_commit() {
        let (mut state, now) = (MountState::default(), Duration::from_secs(1));
        state.connections.insert("db".into(), ConnectionState::default());
        state.end_task("db", None, now);
        assert_eq!(state.begin_scan(now + Duration::from_secs(4), ScanInputs::default()), None);
        assert_eq!(
            state.begin_scan(now + Duration::from_secs(5), ScanInputs::default()),
            Some(false)
        );
    }
}
