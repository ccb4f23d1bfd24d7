//! When a scheduled backup is due, what it is called, and which older ones expire.

use std::time::Duration;

use conclave_mount::format_time;
use prost::Message;
use serde_json::{Value, json};

use crate::checks::Checks;
use crate::order::Retention;
use crate::store::PARTIAL_SUFFIX;

/// The replicated status of a schedule. Times are Unix milliseconds, or 0. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ScheduleStatus {
    #[prost(uint64, tag = "1")]
    first_start_ms: u64,
    #[prost(uint64, tag = "2")]
    start_ms: u64,
    #[prost(uint64, tag = "3")]
    end_ms: u64,
    /// When the latest good backup started.
    #[prost(uint64, tag = "4")]
    success_ms: u64,
    #[prost(string, tag = "5")]
    url: String,
    /// The size of the latest good backup.
    #[prost(uint64, tag = "6")]
    pub size_bytes: u64,
    #[prost(uint32, tag = "7")]
    consecutive_errors: u32,
    #[prost(string, tag = "8")]
    error: String,
    #[prost(bool, tag = "9")]
    is_abandoned: bool,
    #[prost(message, optional, tag = "10")]
    pub(crate) retention: Option<Retention>,
    #[prost(message, optional, tag = "11")]
    checks: Option<Checks>,
}

/// Returns what a schedule has checked.
pub fn checks(status: &ScheduleStatus) -> Checks {
    status.checks.clone().unwrap_or_default()
}

/// Gives access to what a schedule has checked.
pub fn checks_mut(status: &mut ScheduleStatus) -> &mut Checks {
    status.checks.get_or_insert_default()
}

/// The error of a schedule's latest finished attempt, if that failed.
pub fn failure(status: &ScheduleStatus) -> Option<&str> {
    (status.consecutive_errors > 0).then_some(&status.error)
}

impl ScheduleStatus {
    /// Whether a backup should start. An attempt that is dated in the future came from a wrong
    /// clock, and does not suspend the schedule.
    pub fn is_due(&self, interval: Duration, now_ms: u64) -> bool {
        let skew_ms_max = CLOCK_SKEW_MS_MAX.min(interval.as_millis() as u64);
        now_ms >= self.next_start_ms(interval)
            || self.start_ms.max(self.end_ms) > now_ms + skew_ms_max
    }

    /// Records the start of an attempt.
    pub fn start(&mut self, now_ms: u64) {
        if self.first_start_ms == 0 {
            self.first_start_ms = now_ms;
        }
        // A time in the future would keep the age at zero while backups fail.
        for ms in [&mut self.first_start_ms, &mut self.success_ms] {
            if *ms > now_ms + CLOCK_SKEW_MS_MAX {
                *ms = now_ms.saturating_sub(1);
            }
        }
        (self.start_ms, self.end_ms, self.is_abandoned) = (now_ms, 0, false);
    }

    /// Whether the latest attempt has neither ended nor been abandoned.
    pub fn is_in_progress(&self) -> bool {
        self.start_ms > 0 && self.end_ms == 0 && !self.is_abandoned
    }

    /// Records that no node runs the latest attempt. It may have succeeded, so this is no error.
    pub fn abandon(&mut self) {
        self.is_abandoned = true;
    }

    /// Records a good backup. Deleting expired ones can still fail afterwards.
    pub fn record_backup(&mut self, url: String, size_bytes: u64) {
        (self.success_ms, self.url, self.size_bytes) = (self.start_ms, url, size_bytes);
    }

    /// Records the outcome of an attempt.
    pub fn end(&mut self, error: Option<String>, now_ms: u64) {
        self.consecutive_errors =
            if error.is_some() { self.consecutive_errors.saturating_add(1) } else { 0 };
        (self.end_ms, self.error) = (now_ms, error.unwrap_or_default());
    }

    /// When the latest good backup started. Without one, the first attempt counts, so that a
    /// schedule that has never worked also ages.
    pub fn aging_since_ms(&self) -> Option<u64> {
        [self.success_ms, self.first_start_ms].into_iter().find(|ms| *ms > 0)
    }

    /// The status as the API returns it.
    pub fn render(&self, interval: Duration) -> Value {
        let checks = checks(self);
        json!({
            "consecutive_errors": self.consecutive_errors,
            "last_snapshot_start": format_time(self.start_ms),
            "last_snapshot_end": format_time(self.end_ms),
            "in_progress": self.is_in_progress(),
            "last_snapshot_error": self.error,
            "last_snapshot_url": self.url,
            "last_success": format_time(self.success_ms),
            "size_bytes": self.size_bytes,
            "last_verified": format_time(checks.verified_ms),
            "last_verify_error": checks.verify_error,
            "off_machine": checks.is_off_machine,
            "multipart_error": checks.multipart_error,
            "last_thinned": format_time(checks.thinned_ms),
            "next_snapshot_start": format_time(self.next_start_ms(interval)),
        })
    }

    /// The time from the latest good backup to the start of the latest attempt, or 0 without one.
    pub(crate) fn since_success_ms(&self) -> u64 {
        if self.success_ms == 0 { 0 } else { self.start_ms.saturating_sub(self.success_ms) }
    }

    fn next_start_ms(&self, interval: Duration) -> u64 {
        let interval_ms = interval.as_millis() as u64;
        let retry_ms = RETRY_MS_MIN << self.consecutive_errors.min(RETRY_DOUBLINGS_MAX);
        match self.start_ms {
            0 => 0,
            start_ms if start_ms == self.success_ms => start_ms.saturating_add(interval_ms),
            start_ms => start_ms.max(self.end_ms).saturating_add(retry_ms.min(interval_ms)),
        }
    }
}

/// The files of one schedule of one cluster. The names contain the cluster ID, so that a new,
/// empty cluster never expires the backups of the cluster that it replaces.
pub struct Series {
    /// The start of every file name.
    pub prefix: String,
}

impl Series {
    /// The series of a schedule in a cluster.
    pub fn new(schedule: &str, cluster_id: &[u8; 16]) -> Self {
        Self { prefix: format!("conclave-{schedule}-{}-", hex::encode(&cluster_id[..4])) }
    }

    /// The start of this schedule's file names in every cluster.
    pub fn schedule_prefix(&self) -> &str {
        self.prefix.trim_end_matches('-').trim_end_matches(|c| c != '-')
    }

    /// Whether `names` has backups of this schedule, but only from other clusters.
    pub fn has_only_others<'a>(&self, names: impl Iterator<Item = &'a str>) -> bool {
        let length = self.name(0).len();
        let (own, others): (Vec<_>, Vec<_>) = names
            .filter(|name| name.len() == length && name.starts_with(self.schedule_prefix()))
            .partition(|name| name.starts_with(&self.prefix));
        own.is_empty() && !others.is_empty()
    }

    /// The file name of a backup started at `now_ms`. Names sort by time.
    pub fn name(&self, now_ms: u64) -> String {
        let time = jiff::Timestamp::from_millisecond(now_ms as i64).unwrap_or_default();
        format!("{}{}{:03}Z.snap", self.prefix, time.strftime("%Y%m%dT%H%M%S."), now_ms % 1000)
    }

    /// Of `names`, oldest first, the incomplete copies and the backups beyond `retain`. `latest` is
    /// kept whatever its timestamp, and so is every file that this series did not name.
    pub fn expired<'a>(&self, names: &[&'a str], latest: &str, retain: usize) -> Vec<&'a str> {
        let shape = |name: &str| name.replace(|c: char| c.is_ascii_digit(), "0");
        let is_older = |name: &&str| {
            *name != latest
                && name.starts_with(&self.prefix)
                && shape(name).starts_with(&shape(latest))
        };
        let older = names.iter().rev().copied().filter(is_older);
        let partial = older.clone().filter(|name| name.ends_with(PARTIAL_SUFFIX));
        let complete = older.filter(|name| name.len() == latest.len());
        complete.skip(retain.saturating_sub(1)).chain(partial).collect()
    }
}

const RETRY_MS_MIN: u64 = 10_000;
const RETRY_DOUBLINGS_MAX: u32 = 6;
const CLOCK_SKEW_MS_MAX: u64 = 300_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_spares_the_latest_backup_and_foreign_files() {
        let series = Series::new("daily", &[1; 16]);
        let [latest, old, newer] = [1000, 2000, 3000].map(|ms| series.name(ms));
        assert_eq!(latest, "conclave-daily-01010101-19700101T000001.000Z.snap");
        let foreign = Series::new("daily", &[0; 16]).name(0);
        let (kept, partial) = (format!("{old}.keep"), format!("{old}.x.part"));
        let names = [&foreign, &latest, &old, &kept, &partial, &newer].map(String::as_str);
        assert_eq!(series.expired(&names, &latest, 2), [&old, &partial]);
        assert_eq!(series.expired(&names, &latest, 1), [&newer, &old, &partial]);
    }

    #[test]
    fn failures_are_retried_before_the_interval_ends() {
        let (hour, mut status) = (Duration::from_secs(3600), ScheduleStatus::default());
        status.start(1_000_000);
        assert_eq!(status.next_start_ms(hour), 1_010_000, "the leader may have died");
        status.end(Some("no space".into()), 1_001_000);
        assert_eq!(status.next_start_ms(hour), 1_021_000);
        status.start(2_000_000);
        assert_eq!(status.aging_since_ms(), Some(1_000_000));
        status.record_backup("url".into(), 1);
        assert!(!status.is_due(hour, 5_599_999) && status.is_due(hour, 5_600_000));
        assert!(status.is_due(hour, 1), "the clock was corrected");
    }

    #[test]
    fn an_abandoned_attempt_is_not_in_progress_and_is_retried() {
        let mut status = ScheduleStatus::default();
        status.start(1);
        status.abandon();
        assert_eq!(hex::encode(status.encode_to_vec()), "080110014801");
        assert!(!status.is_in_progress() && status.is_due(Duration::from_secs(3600), 10_001));
        status.start(10_001);
        assert!(status.is_in_progress());
    }

    #[test]
    fn the_stored_format_is_stable() {
        let mut status = ScheduleStatus::default();
        status.start(1);
        status.start(4);
        status.record_backup("u".into(), 6);
        status.start(2);
        status.end(Some("e".into()), 3);
        assert_eq!(hex::encode(status.encode_to_vec()), "08011002180320042a017530063801420165");
    }
}
