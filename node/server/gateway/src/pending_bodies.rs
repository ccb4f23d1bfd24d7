//! Tracks the request bodies that are still being received.
//!
//! A client can stall a body at no cost and without a token. When capacity runs out, the oldest
//! pending body is therefore evicted instead of the new request being rejected.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;

use crate::error::ApiError;

/// A bounded queue of pending bodies, oldest first.
pub(crate) struct PendingBodies {
    queue: Mutex<Queue>,
    entries_max: usize,
}

#[derive(Default)]
struct Queue {
    entries: BTreeMap<u64, Entry>,
    last_id: u64,
}

struct Entry {
    /// The monotonic time of registration.
    since: Duration,
    /// Dropping it evicts the body.
    _eviction: oneshot::Sender<()>,
}

/// One body's entry in the queue, removed on drop.
pub(crate) struct PendingBody<'a> {
    pending_bodies: &'a PendingBodies,
    id: u64,
    evicted: oneshot::Receiver<()>,
}

impl PendingBodies {
    pub(crate) fn new(entries_max: usize) -> Self {
        Self { queue: Mutex::default(), entries_max }
    }

    /// Registers a body, evicting the oldest one if the queue is full.
    pub(crate) fn register(&self, now: Duration) -> PendingBody<'_> {
        let (sender, evicted) = oneshot::channel();
        let mut queue = self.queue();
        if queue.entries.len() >= self.entries_max {
            queue.entries.pop_first();
        }
        queue.last_id += 1;
        let id = queue.last_id;
        queue.entries.insert(id, Entry { since: now, _eviction: sender });
        PendingBody { pending_bodies: self, id, evicted }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PendingBody<'_> {
    /// Waits for `next`, unless this body is evicted first.
    pub(crate) async fn unless_evicted<T>(
        &mut self,
        next: impl Future<Output = T>,
    ) -> Result<T, ApiError> {
        tokio::select! {
            biased;
            output = next => Ok(output),
            _ = &mut self.evicted => Err(ApiError::busy("slow bodies")),
        }
    }

    /// Evicts the bodies that were registered before both this one and `cutoff`. Returns whether
    /// there were any.
    pub(crate) fn evict_older(&self, cutoff: Duration) -> bool {
        let entries = &mut self.pending_bodies.queue().entries;
        let before = entries.len();
        entries.retain(|id, entry| *id >= self.id || entry.since >= cutoff);
        entries.len() < before
    }
}

impl Drop for PendingBody<'_> {
    fn drop(&mut self) {
        self.pending_bodies.queue().entries.remove(&self.id);
    }
}
