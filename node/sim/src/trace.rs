//! The event trace of a run. Its running hash compares two runs of one seed.

use std::fmt::{Display, Write};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use crate::world::lock;

/// Parameters of 64-bit FNV-1a. The hash only distinguishes runs and is not cryptographic.
const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0000_0100_0000_01b3;

/// Collects events of one run.
pub(crate) struct Trace {
    inner: Mutex<Inner>,
}

struct Inner {
    hash: u64,
    line: String,
    lines: Option<Vec<String>>,
}

impl Trace {
    /// Without `keep_lines`, only the hash is kept.
    pub(crate) fn new(keep_lines: bool) -> Self {
        let inner = Inner { hash: OFFSET, line: String::new(), lines: keep_lines.then(Vec::new) };
        Self { inner: Mutex::new(inner) }
    }

    /// Records an event. `at` is the time since the start of the run.
    pub(crate) fn event(&self, at: Duration, text: impl Display) {
        let mut inner = self.lock();
        let mut line = std::mem::take(&mut inner.line);
        line.clear();
        // Writing to a string does not fail.
        let _ = write!(line, "{:>12.6} {text}", at.as_secs_f64());
        for byte in line.as_bytes().iter().chain(b"\n") {
            inner.hash = (inner.hash ^ u64::from(*byte)).wrapping_mul(PRIME);
        }
        if let Some(lines) = &mut inner.lines {
            lines.push(line.clone());
        }
        inner.line = line;
    }

    /// The hash of all events so far.
    pub(crate) fn hash(&self) -> u64 {
        self.lock().hash
    }

    /// Takes the recorded lines, if any were kept.
    pub(crate) fn take_lines(&self) -> Vec<String> {
        self.lock().lines.take().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        lock(&self.inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_covers_time_text_and_order() {
        let hash = |events: &[(u64, &str)]| {
            let trace = Trace::new(false);
            events.iter().for_each(|(at, text)| trace.event(Duration::from_micros(*at), text));
            trace.hash()
        };
        assert_eq!(hash(&[(1, "a"), (2, "b")]), hash(&[(1, "a"), (2, "b")]));
        assert_ne!(hash(&[(1, "a"), (2, "b")]), hash(&[(1, "a"), (3, "b")]));
        assert_ne!(hash(&[(1, "a"), (2, "b")]), hash(&[(2, "b"), (1, "a")]));
        assert_ne!(hash(&[(1, "a")]), hash(&[(1, "c")]));
    }
}
