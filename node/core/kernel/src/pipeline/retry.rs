//! Repeats a request until an attempt ends without a conflict.

use conclave_barrier::NamespaceId;
use conclave_mount::Access;

use super::commit::Outcome;
use super::speculation::Start;
use super::{Execution, attempt};
use crate::locks::{MountHold, PathGuard};
use crate::routing::{Location, Target};
use crate::transaction::ATTEMPTS_MAX;
use crate::{Error, ErrorCode, errors};

/// Why an attempt ended without an outcome.
pub(super) enum Interrupt {
    /// The request must run again on a newer view.
    Retry,
    Failed(Error),
}

impl Interrupt {
    /// Whether the request runs again, on this node or on the leader.
    pub(super) fn runs_again(&self) -> bool {
        match self {
            Self::Retry => true,
            Self::Failed(error) => error.code == ErrorCode::NoLeader,
        }
    }
}

impl From<Error> for Interrupt {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Runs attempts until one has an outcome: first without a read barrier (speculatively) if
/// possible, then behind one.
pub(super) async fn until_done(run: &Execution<'_>) -> Result<Outcome, Error> {
    let mut lock = WriteLock::default();
    if let Some(start) = Start::speculate(run)
        && let Some(outcome) = finished(attempt(run, start, &mut lock).await)?
    {
        return Ok(outcome);
    }
    let point = run.kernel.barrier.ledger().read_barrier().await.map_err(errors::from_ledger)?;
    for earlier in 0..ATTEMPTS_MAX {
        if let Some(MountUse::Changes(namespace)) = lock.mount_use {
            run.kernel.mount_holds.wait(namespace).await;
        }
        let was_write = run.audit.is_write();
        if let Some(outcome) = finished(attempt(run, Start::Confirmed(point), &mut lock).await)? {
            return Ok(outcome);
        }
        if !was_write && run.audit.is_write() && lock.is_concurrent {
            // A read that restarts as a write has had no conflict.
            continue;
        }
        // After a conflict, take the path lock even if the route allows concurrent writes.
        lock.acquire(run).await?;
        if earlier > 0 {
            lock.acquire_namespace(run).await?;
            lock.hold_mounts(run).await;
        }
    }
    Err(errors::lost_too_many_races())
}

/// An attempt's outcome, or `None` if the request must run again.
pub(super) fn finished<T>(result: Result<T, Interrupt>) -> Result<Option<T>, Error> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(Interrupt::Retry) => Ok(None),
        Err(Interrupt::Failed(error)) => Err(error),
    }
}

/// The lock on the request's path. Once taken, it is held across attempts.
///
/// System writes to different paths can share a row, such as the mount table. One that keeps losing
/// also takes its namespace's lock, for which every new system write waits before it starts.
#[derive(Default)]
pub(super) struct WriteLock<'a> {
    path: Option<PathGuard<'a>>,
    /// Whether the route needs the lock only after a conflict.
    is_concurrent: bool,
    /// The path of a system write's namespace.
    namespace: Option<String>,
    namespace_guard: Option<PathGuard<'a>>,
    mount_use: Option<MountUse>,
    mount_hold: Option<MountHold>,
}

/// What a request does with the mount table of its namespace.
#[derive(Clone, Copy)]
enum MountUse {
    Reads(NamespaceId),
    Changes(NamespaceId),
}

impl<'a> WriteLock<'a> {
    /// Takes the lock if `target` needs it. Waiting makes the view stale, so the attempt restarts.
    pub(super) async fn acquire_for(
        &mut self,
        run: &Execution<'a>,
        location: &Location<'_>,
        target: &Target,
    ) -> Result<(), Interrupt> {
        let operation = run.request.operation;
        let (id, mut has_waited) = (location.namespace.id()?, false);
        if !target.changes_mounts(operation) {
            self.mount_use = Some(MountUse::Reads(id));
        } else if self.mount_use.replace(MountUse::Changes(id)).is_none() {
            // Later attempts wait before they start.
            has_waited = run.kernel.mount_holds.wait(id).await;
        }
        self.is_concurrent = target.is_concurrent();
        if target.access(operation) == Access::Write && !self.is_concurrent {
            has_waited |= self.acquire(run).await?;
            let is_system = matches!(target, Target::System { .. });
            if is_system && target.writes_rows(operation) && self.namespace.is_none() {
                let namespace = self.namespace.insert(location.namespace.path.clone());
                has_waited |=
                    run.kernel.path_locks.lock_namespace(namespace).await?.was_contended();
            }
        }
        if has_waited { Err(Interrupt::Retry) } else { Ok(()) }
    }

    pub(super) fn release(&mut self) {
        *self = Self::default();
    }

    async fn acquire_namespace(&mut self, run: &Execution<'a>) -> Result<(), Error> {
        if let (Some(namespace), None) = (&self.namespace, &self.namespace_guard) {
            self.namespace_guard = Some(run.kernel.path_locks.lock_namespace(namespace).await?);
        }
        Ok(())
    }

    async fn hold_mounts(&mut self, run: &Execution<'a>) {
        if let (Some(MountUse::Reads(namespace)), None) = (self.mount_use, &self.mount_hold) {
            self.mount_hold = run.kernel.mount_holds.hold(&run.kernel.ports, namespace).await;
        }
    }

    /// Takes the lock, and returns whether it had to wait.
    async fn acquire(&mut self, run: &Execution<'a>) -> Result<bool, Error> {
        if self.path.is_some() {
            return Ok(false);
        }
        Ok(self.path.insert(run.kernel.path_locks.lock(run.path).await?).was_contended())
    }
}
