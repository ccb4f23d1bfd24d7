//! Decides what is wrong with the schedules, the copies and the seal. It reads only replicated state,
//! so the result does not depend on which node leads.

use std::time::Duration;

use conclave_barrier::SealRecord;
use conclave_core::format_time;
use conclave_routes::problems::{Finding, Kind, Remedy};
use conclave_seal::internal::has_static_recipient;
use conclave_seal::share_recipient;

use crate::backup::ScheduleStatus;
use crate::backup::internal::{checks, failure};

/// What the cluster knows about one schedule.
pub(super) struct ScheduleFacts {
    pub(super) name: String,
    pub(super) interval: Duration,
    pub(super) status: ScheduleStatus,
    /// When the newest backup of which an operator has proven a copy was taken.
    pub(super) proven_ms: Option<u64>,
}

/// The problems of the schedules. `serving_for` is how long this node has been unsealed and
/// unpaused.
pub(super) fn of_schedules(
    schedules: &[ScheduleFacts],
    is_paused: bool,
    serving_for: Duration,
    now_ms: u64,
) -> Vec<Finding> {
    let is_recent = |ms: u64| now_ms.saturating_sub(ms) < COPY_AGE_MS_MAX;
    let (mut found, mut has_copy) = (Vec::new(), schedules.is_empty());
    for facts in schedules {
        let (name, checks) = (&facts.name, checks(&facts.status));
        let is_proven = facts.proven_ms.is_some_and(is_recent);
        has_copy |= is_proven || (checks.is_off_machine && is_recent(checks.verified_ms));
        // A pause is a problem of its own, and no backup can be taken until it ends.
        if !is_paused {
            found.extend(facts.lateness(serving_for, now_ms));
        }
        if !checks.verify_error.is_empty() && !is_proven {
            let remedy = Remedy::AllowReadingBackups { schedule: name.clone() };
            found.push(Finding::new(Kind::BackupUnverified, name, checks.verify_error, remedy));
        }
        if !checks.multipart_error.is_empty() {
            let detail = format!("a multipart upload failed: {}", checks.multipart_error);
            let remedy = Remedy::AllowMultipartUploads { schedule: name.clone() };
            found.push(Finding::new(Kind::BackupMultipartFailing, name, detail, remedy));
        }
    }
    if !has_copy {
        let detail = "no backup of the last 90 days is known to be intact on another machine";
        found.push(Finding::new(Kind::NoOffsiteBackup, "", detail, Remedy::ProveBackup));
    }
    found
}

impl ScheduleFacts {
    /// Reports a failure, or else a missed backup.
    fn lateness(&self, serving_for: Duration, now_ms: u64) -> Option<Finding> {
        let Self { name, interval, status, .. } = self;
        let remedy = Remedy::RunBackup { schedule: name.clone() };
        if let Some(error) = failure(status) {
            let since_ms = Some(checks(status).failing_since_ms).filter(|ms| *ms > 0);
            let finding = Finding::new(Kind::BackupFailing, name, error, remedy);
            return Some(Finding { since_ms, ..finding });
        }
        let (last_ms, grace) = (status.aging_since_ms()?, GRACE_MIN.max(*interval));
        let due_ms = last_ms.saturating_add(interval.as_millis() as u64);
        let late = Duration::from_millis(now_ms.saturating_sub(due_ms));
        // A cluster that was down needs time to catch up.
        if late <= grace || serving_for <= grace.min(CATCH_UP_MAX) {
            return None;
        }
        let cause = match status.is_in_progress() {
            true => "an attempt has not finished",
            false => "the leader is sealed or does not have this schedule",
        };
        let detail = format!("no backup since {}: {cause}", format_time(last_ms));
        Some(Finding::new(Kind::BackupOverdue, name, detail, remedy).since(due_ms))
    }
}

/// The problems of the seal, given the fingerprints of the proven record and of this one.
pub(super) fn of_seal(seal: &SealRecord, proven: &[u8], current: &[u8]) -> Vec<Finding> {
    let mut found = Vec::new();
    let has_shares = share_recipient(seal).is_some();
    if !has_shares {
        let detail = "the cluster has no recovery shares";
        found.push(Finding::new(Kind::NoRecoveryShares, "", detail, Remedy::CreateRecoveryShares));
    }
    let what = match (has_static_recipient(seal), has_shares) {
        (true, true) => "the seal key or the recovery shares",
        (true, false) => "the seal key",
        (false, true) => "the shares",
        // Nobody can present the key of a key service.
        (false, false) => return found,
    };
    if proven != current {
        let when = if proven.is_empty() { "" } else { " since the last rekey or change of seal" };
        let detail = format!("nobody has presented a copy of {what}{when}");
        found.push(Finding::new(Kind::KeyUnproven, "", detail, Remedy::ProveKey));
    }
    found
}

/// How long a backup on another machine counts, from when it was taken.
pub(super) const COPY_AGE_MS_MAX: u64 = 90 * 86_400_000;
/// How late a backup may be if its interval is shorter. It covers an election.
const GRACE_MIN: Duration = Duration::from_secs(10);
const CATCH_UP_MAX: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::internal::checks_mut;

    const HOUR: Duration = Duration::from_secs(3600);

    /// The IDs for an hourly schedule whose last backup was taken and verified at time 1.
    fn ids(is_off_machine: bool, is_proven: bool, serving: Duration, now: Duration) -> String {
        let mut status = ScheduleStatus::default();
        status.start(1);
        status.record_backup(String::new(), 1);
        status.end(None, 1);
        let checks = checks_mut(&mut status);
        (checks.verified_ms, checks.is_off_machine) = (1, is_off_machine);
        let proven_ms = is_proven.then_some(1);
        let facts = [ScheduleFacts { name: "a".into(), interval: HOUR, status, proven_ms }];
        let found = of_schedules(&facts, false, serving, now.as_millis() as u64);
        Vec::from_iter(found.iter().map(|it| it.kind.id())).join(" ")
    }

    #[test]
    fn a_backup_is_overdue_after_two_intervals_but_not_right_after_a_start() {
        assert_eq!(ids(true, false, HOUR, 2 * HOUR), "");
        assert_eq!(ids(true, false, HOUR, 3 * HOUR), "backup_overdue");
        assert_eq!(ids(true, false, Duration::from_secs(60), 3 * HOUR), "");
    }

    #[test]
    fn a_copy_on_another_machine_counts_for_90_days() {
        assert_eq!(ids(false, false, Duration::ZERO, HOUR), "no_offsite_backup");
        for (is_off_machine, is_proven) in [(true, false), (false, true)] {
            let after =
                |days: u32| ids(is_off_machine, is_proven, Duration::ZERO, days * 24 * HOUR);
            assert_eq!([after(90), after(91)], ["", "no_offsite_backup"]);
        }
    }
}
