//! Tracks the work of a backend, so that a hand-over or a replacement can wait for it.
//!
//! Work that a plugin starts from its own timer shows only in its storage calls. By the SDK's
//! convention, it writes a write-ahead log (WAL) entry before it changes an external system, and
//! deletes the entry once the result is stored. Refusing the entry therefore postpones the work.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use conclave_kernel::Error;
use conclave_kernel::outside_calls::Pass;

use crate::scope::{self, Scope};

/// The running handlers and open WAL entries of one backend.
#[derive(Default)]
pub(crate) struct Activity {
    /// Has another reference for each running handler.
    handlers: Arc<()>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The open entries by key, with the time at which each counts as abandoned.
    entries: BTreeMap<String, (Duration, Pass)>,
    is_draining: bool,
}

impl Activity {
    /// Counts a handler as running until the result is dropped.
    pub(crate) fn begin_handler(&self) -> Arc<()> {
        self.handlers.clone()
    }

    /// Opens the WAL entry at `key`. A hand-over or a drain refuses it, unless it may belong to a
    /// running handler, which must be able to finish.
    pub(crate) fn open_entry(&self, scope: &Scope, key: &str) -> Result<(), Error> {
        let (kernel, mut state) = (scope.kernel()?, self.state());
        let (calls, mount) = (&kernel.outside_calls, &scope.mount.id);
        let pass = if Arc::strong_count(&self.handlers) > 1 || state.entries.contains_key(key) {
            calls.force_pass(mount)
        } else {
            calls.try_pass(mount).filter(|_| !state.is_draining).ok_or_else(scope::read_only)?
        };
        let deadline = kernel.ports.clock.monotonic() + OPEN_TIME_MAX;
        state.entries.entry(key.to_owned()).or_insert((deadline, pass));
        Ok(())
    }

    pub(crate) fn close_entry(&self, key: &str) {
        self.state().entries.remove(key);
    }

    /// Stops waiting for old entries. Failed work leaves its entry for a later rollback.
    pub(crate) fn expire_entries(&self, now: Duration) {
        self.state().entries.retain(|_, (deadline, _)| now < *deadline);
    }

    pub(crate) fn has_open_entries(&self) -> bool {
        !self.state().entries.is_empty()
    }

    /// Keeps the backend from getting new work, permanently.
    pub(crate) fn drain(&self) {
        self.state().is_draining = true;
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.state().is_draining
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether `key` names a WAL entry.
pub(crate) fn is_entry(key: &str) -> bool {
    key.starts_with("wal/") && key.len() <= KEY_BYTES_MAX
}

/// Less than the default `hand_over_timeout`, so that an abandoned entry causes no timeout.
const OPEN_TIME_MAX: Duration = Duration::from_secs(25);

/// The SDK names an entry with a UUID.
const KEY_BYTES_MAX: usize = 128;
