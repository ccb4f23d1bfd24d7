//! A monotonic counter that tasks can wait on.
//!
//! It uses `Notify`, which wakes waiters in FIFO order. tokio's `watch` channel orders them
//! randomly, which would make simulations nondeterministic.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// A counter that never decreases.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    value: AtomicU64,
    risen: Notify,
}

impl Progress {
    pub(crate) fn at(value: u64) -> Self {
        Self { value: AtomicU64::new(value), risen: Notify::new() }
    }

    pub(crate) fn get(&self) -> u64 {
        self.value.load(Ordering::Acquire)
    }

    /// Raises the counter to `value`, unless it is already that high.
    pub(crate) fn raise(&self, value: u64) {
        if self.value.fetch_max(value, Ordering::AcqRel) < value {
            self.risen.notify_waiters();
        }
    }

    /// Increments the counter.
    pub(crate) fn bump(&self) {
        self.value.fetch_add(1, Ordering::AcqRel);
        self.risen.notify_waiters();
    }

    /// Waits until the counter is at least `value`.
    pub(crate) async fn reached(&self, value: u64) {
        while self.get() < value {
            let mut risen = std::pin::pin!(self.risen.notified());
            // Register before checking, so that an increase in between is not missed.
            risen.as_mut().enable();
            if self.get() >= value {
                return;
            }
            risen.await;
        }
    }
}
