//! What the cluster has stored about wrong clocks: the hold after a jump, and the set-backs.
//!
//! Requests deny what has expired by the cluster time. Whatever erases or revokes because time has
//! passed uses [`erasure_ms`] instead, so that a wrong time can be undone.
//!
//! Both rows are written by the entry that moves the time, below the barrier, and are not encrypted.

use std::sync::Arc;

use bytes::Bytes;
use conclave_barrier::Transaction;
use conclave_barrier::ledger::{Batch, Committed, Condition, Key, Ledger, LedgerView, Row, Write};
use conclave_mount::format_time;
pub use conclave_mount::internal::SetBack;
pub use conclave_ports::internal::{
    CLOCK_SPREAD_MS_MAX, ClockHold, GRACE_MS, JUMP_MS_MIN, is_future,
};
use prost::Message;

use crate::{Error, errors};

/// The feature level from which every member follows the cluster time back.
pub const FEATURE_LEVEL: u32 = 7;

/// Requests that began before a set-back have ended this long after it.
pub const RECHECK_MS: u64 = 120_000;

/// The time by which to erase or revoke what has expired: `now_ms`, unless that may be wrong.
pub fn erasure_ms(view: &dyn LedgerView, now_ms: u64) -> Result<u64, Error> {
    if let Some(hold) = hold(view)? {
        return Ok(now_ms.min(hold.trusted_ms));
    }
    // The caller may have read `now_ms` before the time was set back.
    let recent = SetBacks::load(view)?.to_recheck();
    Ok(recent.map_or(now_ms, |step| now_ms.min(step.to_ms + 2 * RECHECK_MS)))
}

/// [`erasure_ms`] in the view of a transaction.
pub fn erasure_ms_at(tx: &Transaction, now_ms: u64) -> Result<u64, Error> {
    erasure_ms(tx.view().as_ref(), now_ms)
}

/// The hold that is in force in a view.
pub fn hold(view: &dyn LedgerView) -> Result<Option<ClockHold>, Error> {
    Ok(stored_hold(view)?.filter(|hold| hold.is_on(view.stamped_ms())))
}

/// The stored hold, even if it has ended.
pub fn stored_hold(view: &dyn LedgerView) -> Result<Option<ClockHold>, Error> {
    let corrupt = || Error::internal("cannot decode the clock hold");
    get(view, &hold_key())?.map(|row| ClockHold::decode(&row.value).ok_or_else(corrupt)).transpose()
}

/// The write that stores a hold, or ends it.
pub fn hold_write(hold: Option<ClockHold>) -> Write {
    Write { key: hold_key(), value: hold.map(|hold| hold.encode().into()) }
}

/// An empty batch that requires both rows to stay as they are in `view`.
pub fn batch(view: &dyn LedgerView) -> Result<Batch, Error> {
    let mut batch = Batch::default();
    for key in [hold_key(), SetBacks::key()] {
        let revision = get(view, &key)?.map_or(0, |row| row.revision);
        batch.conditions.push(Condition::Key { key, revision });
    }
    Ok(batch)
}

/// Commits writes of the two rows, unless either has changed since `view`.
///
/// # Errors
/// `Busy` if one has.
pub async fn store(
    ledger: &dyn Ledger,
    view: &dyn LedgerView,
    writes: Vec<Write>,
) -> Result<(), Error> {
    match ledger.commit(Batch { writes, ..batch(view)? }).await.map_err(errors::from_ledger)? {
        Committed::Applied { .. } => Ok(()),
        _ => Err(errors::lost_too_many_races()),
    }
}

/// What a restore does about the time. The hold and the set-backs describe the cluster, not its data.
#[derive(Default)]
pub struct Restored {
    /// The rows to install with the backup.
    pub rows: Vec<(Key, Bytes)>,
    /// Messages for the operator.
    pub warnings: Vec<String>,
}

impl Restored {
    /// Plans the restore of a backup whose last write has the cluster time `backup_ms`, over the
    /// state `view`. Another cluster's backup keeps its own set-backs.
    pub fn plan(
        view: &dyn LedgerView,
        backup_ms: u64,
        is_own: bool,
        now_ms: u64,
        wall_ms: u64,
    ) -> Self {
        let mut warnings = Vec::new();
        // Damaged data is a reason to restore.
        let mut hold = hold(view).unwrap_or_default();
        let mut set_backs = SetBacks::load(view).ok().filter(|_| is_own).unwrap_or_default();
        if is_future(now_ms, wall_ms) {
            // The backup may have what the wrong time has already erased here.
            hold =
                hold.or((now_ms > wall_ms + JUMP_MS_MIN).then(|| ClockHold::new(wall_ms, now_ms)));
            warnings.push(format!(
                "The cluster time is {}, but the leader's clock shows {}. A restore keeps the \
                 cluster time, so what the backup holds may look expired. If the clock is right, \
                 run `conclave operator clock set-back`.",
                format_time(now_ms),
                format_time(wall_ms)
            ));
        } else if hold.is_some() {
            warnings.push(STILL_HELD.to_owned());
        }
        if is_future(backup_ms, now_ms) {
            let mut steps = set_backs.steps.iter().rev().copied();
            let step = steps.find(|it| (it.to_ms..=it.to_ms + it.by_ms).contains(&backup_ms));
            if let Some(step) = step {
                set_backs.steps.push(SetBack { to_ms: now_ms, erased_ms: now_ms, ..step });
                hold = hold.or(Some(ClockHold::new(now_ms, now_ms)));
            }
            let effect = if step.is_some() { "set back too" } else { "kept, so it expires late" };
            warnings.push(format!(
                "The backup is dated {}, after the cluster time. The dates of what was written \
                 under that time are {effect}.",
                format_time(backup_ms)
            ));
        }
        let set_backs = (!set_backs.steps.is_empty()).then(|| set_backs.write());
        let writes = set_backs.into_iter().chain([hold_write(hold)]);
        Self { rows: writes.filter_map(|it| Some((it.key, it.value?))).collect(), warnings }
    }
}

const STILL_HELD: &str = "The clock hold continues after the restore; see `conclave status`.";

/// Every time that the cluster time was set back. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SetBacks {
    /// The steps, oldest first. A batch token stores how many preceded it.
    #[prost(message, repeated, tag = "1")]
    pub steps: Vec<SetBack>,
    /// The number of steps for which the stored times have been corrected.
    #[prost(uint64, tag = "2")]
    pub corrected: u64,
    /// Whether the last step awaits a second pass, for the requests that were in flight.
    #[prost(bool, tag = "3")]
    pub rechecks: bool,
}

impl SetBacks {
    /// Reads them from a view.
    pub fn load(view: &dyn LedgerView) -> Result<Self, Error> {
        Self::decode(get(view, &Self::key())?.map(|row| row.value).unwrap_or_default())
            .map_err(|error| Error::internal(format!("cannot decode the set-backs: {error}")))
    }

    /// The revision at which they last changed.
    pub fn revision(view: &dyn LedgerView) -> Result<u64, Error> {
        Ok(get(view, &Self::key())?.map_or(0, |row| row.revision))
    }

    /// The write that stores them.
    pub fn write(&self) -> Write {
        Write { key: Self::key(), value: Some(self.encode_to_vec().into()) }
    }

    /// The steps after the first `count`.
    pub fn after(&self, count: u64) -> &[SetBack] {
        usize::try_from(count).ok().and_then(|count| self.steps.get(count..)).unwrap_or_default()
    }

    /// The steps for which stored times are still being corrected.
    pub fn pending(&self) -> &[SetBack] {
        self.after(self.corrected)
    }

    /// The step that awaits its second pass.
    pub fn to_recheck(&self) -> Option<SetBack> {
        self.steps.last().copied().filter(|_| self.rechecks)
    }

    /// The latest right time of a past event whose record no pass corrects. Once the time has
    /// passed a date again, either clock may have given it. So this corrects only a future date.
    pub fn event(&self, event_ms: u64, now_ms: u64) -> u64 {
        let step = self.steps.last().filter(|_| is_future(event_ms, now_ms));
        step.map_or(event_ms, |step| step.event(event_ms))
    }

    /// The earliest right time of such an event. It corrects every date that a wrong clock may
    /// have given.
    pub fn earliest(&self, event_ms: u64) -> u64 {
        self.steps.iter().fold(event_ms, |ms, step| {
            if ms <= step.to_ms + step.by_ms { step.event(ms) } else { ms }
        })
    }

    /// The storage key.
    pub fn key() -> Key {
        let [namespace, mount, directory, _] = ClockHold::KEY;
        key([namespace, mount, directory, b"set-backs"])
    }
}

fn hold_key() -> Key {
    key(ClockHold::KEY)
}

fn key(segments: [&'static [u8]; 4]) -> Key {
    Key { segments: Arc::new(segments.map(Bytes::from_static)), flat: true }
}

fn get(view: &dyn LedgerView, key: &Key) -> Result<Option<Row>, Error> {
    view.get(key).map_err(errors::from_ledger)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pause::Pause;

    #[test]
    fn a_date_that_either_clock_may_have_given_has_two_bounds() {
        const DAY: u64 = 86_400_000;
        let step = SetBack { to_ms: 10 * DAY, by_ms: 5 * DAY, ..SetBack::default() };
        let set_backs = SetBacks { steps: vec![step], ..SetBacks::default() };
        let bounds = |day, today| {
            [set_backs.earliest(day * DAY), set_backs.event(day * DAY, today * DAY)]
                .map(|it| it / DAY)
        };
        assert_eq!([bounds(9, 11), bounds(14, 11)], [[9, 9], [9, 9]]);
        assert_eq!([bounds(14, 20), bounds(16, 20)], [[9, 14], [16, 16]]);
    }

    #[test]
    fn golden_layout() {
        let hold = ClockHold { trusted_ms: 1, jumped_ms: 2, ends_ms: 3 };
        let bytes = hold.encode();
        assert_eq!(hex::encode(&bytes), "000000000000000100000000000000020000000000000003");
        assert_eq!([&bytes[..], &bytes[1..]].map(ClockHold::decode), [Some(hold), None]);
        let step = SetBack { to_ms: 1, by_ms: 2, floor_ms: 3, jumped_ms: 4, erased_ms: 5 };
        let stored = SetBacks { steps: vec![step], corrected: 6, rechecks: true };
        assert_eq!(hex::encode(stored.encode_to_vec()), "0a0a0801100218032004280510061801");
        for (key, name) in [(hold_key(), "clock-hold"), (SetBacks::key(), "set-backs")] {
            assert_eq!(key.segments[..3], Pause::key().segments[..3]);
            assert_eq!(key.segments[3], name);
        }
    }
}
