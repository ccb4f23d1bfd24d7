//! The period in which deletions can be undone. Each write to a secret that has its full number of
//! versions asks for it, so its five rows are cached.

use std::sync::{Mutex, PoisonError};

use conclave_barrier::Transaction;
use conclave_barrier::internal::uncommitted::is_fork;
use conclave_mount::internal::UndoPeriod;
use conclave_records::internal::{clock, safeguards};

use crate::Error;
use crate::trash_delay::{TrashDelay, trash_kept_ms};

/// The settings at one epoch and core revision. Nothing is cached while the period also depends on a
/// clock hold, a set-back or a delay, each of which begins with a write to a core row.
#[derive(Default)]
pub(crate) struct UndoPeriodCache(Mutex<Option<((u64, u64), Settings)>>);

#[derive(Clone, Copy)]
struct Settings {
    kept_ms: u64,
    is_enforced: bool,
}

impl UndoPeriodCache {
    /// The period at `now_ms`, or `None` if the trash is off. `tx` has no writes, unless it is a fork.
    pub(crate) fn at(
        &self,
        tx: &mut Transaction,
        now_ms: u64,
    ) -> Result<Option<UndoPeriod>, Error> {
        let slot = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let revision = (!is_fork(tx)).then(|| (tx.view().epoch(), tx.view().core_revision()));
        if let Some((_, settings)) = slot().filter(|(cached, _)| Some(*cached) == revision) {
            return Ok(settings.period(now_ms));
        }
        let limit_ms = clock::erasure_ms_at(tx, u64::MAX)?;
        let now_ms = now_ms.min(limit_ms);
        let settings =
            Settings { kept_ms: trash_kept_ms(tx, now_ms)?, is_enforced: safeguards::is_on(tx)? };
        if limit_ms == u64::MAX && TrashDelay::at(tx, now_ms)?.is_none() {
            *slot() = revision.map(|revision| (revision, settings));
        }
        Ok(settings.period(now_ms))
    }
}

impl Settings {
    fn period(self, now_ms: u64) -> Option<UndoPeriod> {
        let Self { kept_ms, is_enforced } = self;
        (kept_ms > 0).then(|| UndoPeriod { since_ms: now_ms.saturating_sub(kept_ms), is_enforced })
    }
}
