//! Writes that start before the read barrier.
//!
//! A node that believes it is the leader first tries a write without the barrier: the conditions of
//! the log entry validate what was read. Any other result of that attempt, above all a denial, is
//! discarded, and the request runs again behind the barrier.

use conclave_barrier::Transaction;
use conclave_barrier::ledger::ReadPoint;
use conclave_mount::Access;

use super::Execution;
use super::retry::Interrupt;
use crate::authorization::Permit;
use crate::routing::{Location, Target};
use crate::{Error, Request, Response, system_route};

/// How fresh an attempt's view is.
pub(super) enum Start {
    /// The view has every write that was acknowledged before the request arrived.
    Confirmed(ReadPoint),
    /// The view may be stale: another node may have become the leader and acknowledged writes.
    Speculative(ReadPoint),
}

impl Start {
    /// Skips the read barrier if this is the leader and the request is a mount write with a token.
    pub(super) fn speculate(run: &Execution<'_>) -> Option<Self> {
        let Request { operation, token, .. } = run.request;
        if token.is_none() || operation.reads() || system_route::is_system_path(run.path.as_str()) {
            return None;
        }
        run.kernel.barrier.ledger().write_point().map(Self::Speculative)
    }

    pub(super) fn point(&self) -> &ReadPoint {
        let (Self::Confirmed(point) | Self::Speculative(point)) = self;
        point
    }

    /// Whether the attempt may serve `target`. A speculative one must be safe to repeat: a write to
    /// an engine that uses only storage.
    pub(super) fn suits(&self, request: &Request, target: &Target) -> bool {
        matches!(self, Self::Confirmed(_))
            || matches!(target, Target::Mount { engine, .. } if engine.is_storage_only())
                && target.access(request.operation) == Access::Write
    }

    /// Aborts a speculative attempt unless a token authorizes it. A repeated login would count its
    /// failure twice.
    pub(super) fn check_decision<'a>(
        &self,
        request: &Request,
        decision: Result<(Location<'a>, Target, Permit), Error>,
    ) -> Result<(Location<'a>, Target, Permit), Interrupt> {
        self.require(|| {
            decision.as_ref().is_ok_and(|(_, target, permit)| {
                self.suits(request, target) && permit.caller.is_some()
            })
        })?;
        Ok(decision?)
    }

    /// Aborts a speculative attempt that has no writes, because only a commit validates its reads.
    pub(super) fn check_commit(
        &self,
        result: &Result<Response, Error>,
        tx: &Transaction,
    ) -> Result<(), Interrupt> {
        self.require(|| result.is_ok() && !tx.is_empty())
    }

    fn require(&self, condition: impl FnOnce() -> bool) -> Result<(), Interrupt> {
        match self {
            Self::Speculative(_) if !condition() => Err(Interrupt::Retry),
            _ => Ok(()),
        }
    }
}
