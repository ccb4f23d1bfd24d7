//! Reports to Raft whether an unsealed node is fit to be leader. It is not if its disk is full or
//! its audit log is blocked.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_core::Core;
use conclave_raft::Readiness;

use crate::base::{Base, Transition};
use crate::data_dir::Space;
use crate::phase::Phase;
use crate::running::Running;

pub(crate) struct ReadinessReporter {
    base: Arc<Base>,
    space: Arc<Space>,
    reported_full: AtomicBool,
}

impl ReadinessReporter {
    pub(crate) fn new(base: &Arc<Base>, space: &Arc<Space>) -> Arc<Self> {
        Arc::new(Self { base: base.clone(), space: space.clone(), reported_full: false.into() })
    }

    pub(crate) fn report(&self, _: &Transition<'_>, running: &Running) {
        let full = self.is_full();
        self.reported_full.store(full, Ordering::Release);
        running.raft.set_readiness(if full { Readiness::Full } else { Readiness::Ready });
    }

    pub(crate) fn report_if_changed(&self, running: &Arc<Running>) {
        let full = self.is_full();
        if self.reported_full.load(Ordering::Acquire) == full {
            return;
        }
        // If a phase change holds the lock, either it or the next call reports the readiness.
        let Some(transition) = self.base.try_lock_transition() else { return };
        if matches!(self.base.phase(), Phase::Unsealed(now, _) if Arc::ptr_eq(&now, running)) {
            self.report(&transition, running);
        }
    }

    /// Whether another node should lead: the disk is full, or auditing has been blocked too long.
    fn is_full(&self) -> bool {
        self.space.is_full()
            || matches!(self.base.phase(), Phase::Unsealed(_, core) if is_audit_failing(&core))
    }
}

/// Whether the audit devices have rejected records for longer than a slow write takes.
pub(crate) fn is_audit_failing(core: &Core) -> bool {
    core.audit_blocked_for().is_some_and(|blocked| blocked >= AUDIT_BLOCKED_MAX)
}

const AUDIT_BLOCKED_MAX: Duration = Duration::from_secs(2);
