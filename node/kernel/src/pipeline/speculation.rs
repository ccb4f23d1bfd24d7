//! Where an attempt begins: behind the read barrier, or before it.
//!
//! A write to a mount is tried without the barrier first where this node leads as far as it knows:
//! the conditions confirm what was read when the entry is applied. Only an entry comes of that
//! attempt. Anything else it comes to, a refusal above all, is forgotten, and the request runs again
//! behind the barrier.

use conclave_barrier::ledger::ReadPoint;

use super::Run;
use crate::authority::Permit;
use crate::mounts::Target;
use crate::{Access, Core, Operation, Request, routes};

/// What is known about the view that an attempt begins with.
pub(super) enum Start {
    /// It holds all that was acknowledged before the request came.
    Confirmed(ReadPoint),
    /// Another node may lead and have acknowledged more.
    Unconfirmed(ReadPoint),
}

impl Start {
    pub(super) fn point(&self) -> &ReadPoint {
        let (Self::Confirmed(point) | Self::Unconfirmed(point)) = self;
        point
    }

    pub(super) fn is_unconfirmed(&self) -> bool {
        matches!(self, Self::Unconfirmed(_))
    }
}

impl Core {
    /// Where a write to a mount may begin before any barrier: the commit finds everything unchanged
    /// that was read, or nothing happens. Whether it may be tried so is known once it is decided: see
    /// [`may_be_tried`]. A read is not looked at: hardly any makes an entry.
    pub(super) fn write_point(&self, run: &Run<'_>) -> Option<ReadPoint> {
        let Request { operation, token, .. } = run.request;
        if token.is_none() || operation.reads() || routes::is_own(run.path.as_str()) {
            return None;
        }
        self.barrier.ledger().write_point()
    }
}

/// Whether a request may run before the barrier, and again if it commits nothing. That holds only for
/// writes to engines that use nothing but storage. A failed login counts, so it never runs twice.
pub(super) fn may_be_tried(operation: Operation, target: &Target, permit: &Permit) -> bool {
    matches!(target, Target::Mount { engine, .. } if engine.is_storage_only())
        && target.access(operation) == Access::Write
        && permit.caller.is_some()
}
