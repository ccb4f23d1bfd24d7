//! Detects an HTTP/2 connection whose node has stopped responding.
//!
//! HTTP/2's own keep-alive closes the connection, which also fails the requests that cannot be
//! retried. Here it only sends the pings, and each request decides what to do about silence.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::runtime;

/// How long a connection has been silent. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct Liveness(Arc<Mutex<State>>);

#[derive(Clone, Copy, Default)]
enum State {
    /// Connecting has its own time limit.
    #[default]
    Connecting,
    Responsive,
    /// Nothing has arrived since a request was pending at this time.
    SilentSince(Instant),
}

impl Liveness {
    pub(crate) fn set_connected(&self, is_connected: bool) {
        *self.lock() = if is_connected { State::Responsive } else { State::Connecting };
    }

    pub(crate) fn record_read(&self) {
        let mut state = self.lock();
        if let State::SilentSince(_) = *state {
            *state = State::Responsive;
        }
    }

    /// Records that a request is pending, and returns whether the connection is stalled.
    pub(crate) fn check_stalled(&self) -> bool {
        let (mut state, now) = (self.lock(), runtime::now());
        if let State::Responsive = *state {
            *state = State::SilentSince(now);
        }
        matches!(*state, State::SilentSince(since) if now - since >= SILENCE_MAX)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection with pending requests is pinged after this much silence.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(3);
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(6);
