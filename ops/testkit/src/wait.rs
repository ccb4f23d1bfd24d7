//! Polling with a time limit.

use std::io;
use std::time::{Duration, Instant};

/// Polls until `probe` returns a value.
///
/// # Panics
/// After two minutes.
#[track_caller]
pub fn wait_for<T>(what: &str, probe: impl FnMut() -> Option<T>) -> T {
    match poll(what, WAIT_MAX, probe) {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

/// Polls until `condition` holds.
///
/// # Panics
/// After two minutes.
#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    wait_for(what, || condition().then_some(()));
}

/// Calls `probe` every 100 ms until it returns a value. Only the pauses count toward `limit`, so a
/// slow machine gets more time, up to five minutes.
///
/// # Errors
/// The limit is reached.
#[expect(clippy::disallowed_methods, reason = "tests with real processes run in real time")]
pub fn poll<T>(what: &str, limit: Duration, mut probe: impl FnMut() -> Option<T>) -> io::Result<T> {
    let start = Instant::now();
    for _ in 0..limit.as_millis().div_ceil(INTERVAL.as_millis()) {
        if let Some(value) = probe() {
            return Ok(value);
        }
        if start.elapsed() > limit + EXTRA_MAX {
            break;
        }
        std::thread::sleep(INTERVAL);
    }
    Err(io::Error::new(io::ErrorKind::TimedOut, format!("timed out waiting for {what}")))
}

pub(crate) const WAIT_MAX: Duration = Duration::from_secs(120);
const EXTRA_MAX: Duration = Duration::from_secs(300);
const INTERVAL: Duration = Duration::from_millis(100);
