//! Allows one incoming snapshot transfer at a time, and gives the newest leader priority.
//!
//! A deposed leader may keep sending for minutes, or hang. A leader that reconnects may find its
//! broken stream still open. A sender with an equal or higher vote therefore preempts the transfer
//! in progress.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use crate::types::Vote;

/// The exclusive right to send this node a snapshot.
pub(crate) struct SnapshotSlot {
    permits: Semaphore,
    /// The highest vote among the senders that hold the slot or wait for it.
    newest: Mutex<Option<Arc<Vote>>>,
    preempted: Notify,
}

/// Holds the slot while a snapshot is being received.
pub(crate) struct SlotGuard<'a> {
    claim: Claim<'a>,
    _permit: SemaphorePermit<'a>,
}

struct Claim<'a> {
    snapshot_slot: &'a SnapshotSlot,
    /// The allocation identifies the claim among those with the same vote.
    vote: Arc<Vote>,
}

impl SnapshotSlot {
    pub(crate) fn new() -> Self {
        Self { permits: Semaphore::new(1), newest: Mutex::default(), preempted: Notify::new() }
    }

    /// Preempts the current sender and waits for it to release the slot. Returns `None` if another
    /// sender has a higher vote.
    pub(crate) async fn acquire(&self, vote: Vote) -> Option<SlotGuard<'_>> {
        let claim = self.claim(vote)?;
        let permit = self.permits.acquire().await.ok()?;
        // Another sender may have arrived during the wait.
        claim.is_newest().then_some(SlotGuard { claim, _permit: permit })
    }

    fn claim(&self, vote: Vote) -> Option<Claim<'_>> {
        let vote = Arc::new(vote);
        {
            let mut newest = self.newest();
            if newest.as_ref().is_some_and(|newest| *newest > vote) {
                return None;
            }
            *newest = Some(vote.clone());
        }
        self.preempted.notify_waiters();
        Some(Claim { snapshot_slot: self, vote })
    }

    fn newest(&self) -> MutexGuard<'_, Option<Arc<Vote>>> {
        // Poisoning is harmless: the value is replaced in a single write.
        self.newest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SlotGuard<'_> {
    /// Waits until another sender claims the slot.
    pub(crate) async fn preempted(&self) {
        loop {
            let mut preempted = std::pin::pin!(self.claim.snapshot_slot.preempted.notified());
            // Register before checking, so that a notification in between is not missed.
            preempted.as_mut().enable();
            if !self.claim.is_newest() {
                return;
            }
            preempted.await;
        }
    }
}

impl Claim<'_> {
    fn is_newest(&self) -> bool {
        self.snapshot_slot.newest().as_ref().is_some_and(|newest| Arc::ptr_eq(newest, &self.vote))
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.snapshot_slot.newest().take_if(|newest| Arc::ptr_eq(newest, &self.vote));
    }
}
