//! Limits the records of unauthenticated requests in a log that is near its size limit.
//!
//! A token bucket admits a twentieth of the log's capacity in each `rotate_min_age`. The requests
//! beyond it are counted in a *summary*, which is a record of the chain. Summaries become rarer as a
//! flood lasts, until they too take at most a twentieth.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::chain::{Hashing, OpenLine};
use crate::object::{Object, truncate, write_number};
use crate::{DeviceOptions, Record};

/// The budget of one device. Times are monotonic.
pub(crate) struct Throttle {
    bytes_per_second: f64,
    burst_bytes: f64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// What the bucket lacked at `charged_at`.
    used_bytes: f64,
    charged_at: Duration,
    summary: Option<Summary>,
    /// When a request was last summarized.
    summarized_at: Option<Duration>,
    /// The period of the latest summary.
    period: Duration,
}

/// What a summary keeps of a request.
pub(crate) struct Origin {
    address: String,
    /// The mount's path from the root namespace.
    mount: String,
    pub(crate) is_failed: bool,
}

/// What happens to the records of a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Write,
    /// They are counted in the current summary.
    Counted,
    /// They begin a summary, which the caller must take after this period.
    Began(Duration),
}

/// The requests whose records were not written.
#[derive(Default)]
pub(crate) struct Summary {
    since_ms: u64,
    requests: u64,
    failed: u64,
    addresses: Counts,
    mounts: Counts,
}

/// The number of requests for each of the first [`NAMES_MAX`] names.
#[derive(Default)]
struct Counts(BTreeMap<String, u64>);

impl Throttle {
    pub(crate) fn new(capacity_bytes: u64, age_min: Duration) -> Self {
        let share_bytes = capacity_bytes as f64 / 20.0;
        Self {
            bytes_per_second: share_bytes / age_min.as_secs_f64(),
            burst_bytes: share_bytes / 5.0,
            state: Mutex::default(),
        }
    }

    /// Charges `bytes` to the budget, or else counts the request in the summary.
    pub(crate) fn admit(
        &self,
        bytes: usize,
        origin: &Origin,
        now: Duration,
        now_ms: u64,
    ) -> Verdict {
        let mut state = self.state();
        let refill = now.saturating_sub(state.charged_at).as_secs_f64() * self.bytes_per_second;
        state.used_bytes = (state.used_bytes - refill).max(0.0);
        state.charged_at = state.charged_at.max(now);
        if state.used_bytes + bytes as f64 <= self.burst_bytes {
            state.used_bytes += bytes as f64;
            return Verdict::Write;
        }
        let quiet = state.summarized_at.replace(now).map(|at| now.saturating_sub(at));
        if let Some(summary) = &mut state.summary {
            summary.count(origin);
            return Verdict::Counted;
        }
        let period_max = self.period_max();
        state.period = match quiet.is_some_and(|quiet| quiet < period_max.max(ACTIVE_FOR)) {
            true => (state.period * 2).min(period_max),
            false => PERIOD_MIN,
        };
        state.summary.insert(Summary { since_ms: now_ms, ..Summary::default() }).count(origin);
        Verdict::Began(state.period)
    }

    /// Ends the current summary.
    pub(crate) fn take_summary(&self) -> Option<Summary> {
        self.state().summary.take()
    }

    /// Whether a request was summarized recently.
    pub(crate) fn is_active(&self, now: Duration) -> bool {
        self.state().summarized_at.is_some_and(|at| now.saturating_sub(at) < ACTIVE_FOR)
    }

    /// A minute, or longer if summaries would otherwise exceed their share of a small log.
    fn period_max(&self) -> Duration {
        Duration::from_secs_f64((SUMMARY_BYTES / self.bytes_per_second).clamp(60.0, 86_400.0))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Origin {
    pub(crate) fn of(record: &Record<'_>) -> Self {
        let request = &record.request;
        let mount = [request.namespace.path, request.mount.point].concat();
        Self {
            address: truncate(request.remote_address, NAME_BYTES_MAX).to_owned(),
            mount: truncate(&mount, NAME_BYTES_MAX).to_owned(),
            is_failed: !record.error.is_empty(),
        }
    }
}

impl Summary {
    fn count(&mut self, origin: &Origin) {
        self.requests += 1;
        self.failed += u64::from(origin.is_failed);
        self.addresses.add(&origin.address);
        self.mounts.add(&origin.mount);
    }

    /// Formats it as a record of the type `device`.
    pub(crate) fn line(&self, options: &DeviceOptions, time_ms: u64) -> OpenLine {
        let mut line = options.prefix.clone().into_bytes();
        let mut record = Object::begin(&mut line);
        record.time("time", time_ms);
        record.string("type", "device");
        record.object("device", |device| {
            device.string("path", &options.path);
            device.string("event", "summarized");
            device.object("summary", |summary| {
                summary.time("since", self.since_ms);
                summary.number("requests", self.requests);
                summary.number("failed", self.failed);
                summary.object("addresses", |out| self.addresses.write(out));
                if !options.hash_paths {
                    summary.object("mounts", |out| self.mounts.write(out));
                }
            });
        });
        // Parsers for Vault expect these strings in every record.
        line.extend_from_slice(br#","request":{"operation":"","path":""}"#);
        OpenLine::new(line, options.prefix.len(), Hashing::begin())
    }
}

impl Counts {
    fn add(&mut self, name: &str) {
        if let Some(count) = self.0.get_mut(name) {
            *count += 1;
        } else if !name.is_empty() && self.0.len() < NAMES_MAX {
            self.0.insert(name.to_owned(), 1);
        }
    }

    /// Writes the most frequent names.
    fn write(&self, out: &mut Object<'_>) {
        let mut counts = Vec::from_iter(&self.0);
        counts.sort_by_key(|(_, count)| Reverse(**count));
        for (name, count) in counts.into_iter().take(NAMES_WRITTEN_MAX) {
            write_number(*count, out.escaped_field(name));
        }
    }
}

const PERIOD_MIN: Duration = Duration::from_secs(1);
/// A flood has ended when no request was summarized for this long.
const ACTIVE_FOR: Duration = Duration::from_secs(3600);
/// About the size of the longest summary.
const SUMMARY_BYTES: f64 = 1536.0;
const NAMES_MAX: usize = 1024;
const NAMES_WRITTEN_MAX: usize = 8;
const NAME_BYTES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Head;

    fn origin(address: &str, is_failed: bool) -> Origin {
        Origin { address: address.into(), mount: "auth/userpass/".into(), is_failed }
    }

    #[test]
    fn a_flood_for_the_whole_minimum_age_takes_about_a_tenth_of_the_log() {
        for (capacity, age_s) in [(900_000_000, 604_800), (1_000_000, 86_400)] {
            let throttle = Throttle::new(capacity, Duration::from_secs(age_s));
            let (mut bytes, mut due, mut accounted) = (0, None, 0);
            for now in (0..age_s).map(Duration::from_secs) {
                if due.take_if(|due| *due <= now).is_some() {
                    accounted += throttle.take_summary().unwrap().requests;
                    bytes += SUMMARY_BYTES as u64;
                }
                match throttle.admit(2000, &origin("10.0.0.1", true), now, 1) {
                    Verdict::Write => (bytes, accounted) = (bytes + 2000, accounted + 1),
                    Verdict::Counted => assert!(due.is_some()),
                    Verdict::Began(period) => due = Some(now + period),
                }
            }
            accounted += throttle.take_summary().map_or(0, |summary| summary.requests);
            assert_eq!(accounted, age_s, "every request is written or counted");
            assert!((capacity / 20..capacity / 7).contains(&bytes), "{bytes} of {capacity}");
        }
    }

    #[test]
    fn a_summary_stays_small_however_many_addresses_it_sees() {
        let mut summary = Summary::default();
        (0..5000).for_each(|n| summary.count(&origin(&format!("2001:db8::{n:x}"), true)));
        assert_eq!(summary.addresses.0.len(), NAMES_MAX);
        assert!(summary.line(&DeviceOptions::default(), 1).bytes() < SUMMARY_BYTES as usize);
    }

    #[test]
    fn golden_record_of_a_summary() {
        let mut summary = Summary { since_ms: 1_521_685_465_945, ..Summary::default() };
        for (address, is_failed) in [("10.0.0.1", true), ("10.0.0.2", false), ("10.0.0.2", true)] {
            summary.count(&origin(address, is_failed));
        }
        let text = |hash_paths| {
            let options = DeviceOptions { path: "f/".into(), hash_paths, ..Default::default() };
            let (line, _) = summary.line(&options, 1_521_685_466_945).close(Head::START);
            String::from_utf8(line).unwrap()
        };
        let expected = r#"{"time":"2018-03-22T02:24:26.945Z","type":"device","device":{"path":"f/","event":"summarized","summary":{"since":"2018-03-22T02:24:25.945Z","requests":3,"failed":2,"addresses":{"10.0.0.2":2,"10.0.0.1":1},"mounts":{"auth/userpass/":3}}},"request":{"operation":"","path":""},"#;
        assert!(text(false).starts_with(expected), "{}", text(false));
        assert!(!text(true).contains("userpass"));
    }
}
