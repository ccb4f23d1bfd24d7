//! The log's single writer. It takes queued *operations* (appends, votes, truncations and purges),
//! and writes and syncs several at once as a *group*.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::group::{Group, WriteError};
use super::journal::Journal;
use super::metrics::LogEvent;
use super::shared::{CloseReason, Operation, Queued, Shared};

/// Retry interval while the disk is full.
const SPACE_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The log's single writer. In production a thread calls [`LogWriter::run`]; the simulator calls
/// [`LogWriter::drain`]. All operations fail once the writer is dropped.
pub struct LogWriter {
    shared: Arc<Shared>,
    journal: Journal,
    observer: Box<dyn Fn(LogEvent) + Send>,
    /// The group that is blocked by a full disk.
    waiting: Option<Group>,
    /// Whether the disk was last reported as full.
    full: bool,
    failed: bool,
}

impl LogWriter {
    pub(super) fn new(shared: Arc<Shared>, journal: Journal) -> Self {
        Self {
            shared,
            journal,
            observer: Box::new(|_| {}),
            waiting: None,
            full: false,
            failed: false,
        }
    }

    /// Writes and syncs up to [`super::GROUP_BYTES_MAX`] of queued operations as one group, then
    /// calls their callbacks.
    ///
    /// Returns false if the queue was empty or the disk is full. In the latter case
    /// [`Self::waits_for_space`] is true, no callback is called, and the next call retries.
    pub fn drain(&mut self) -> bool {
        let waiting = self.waiting.take();
        let mut group = waiting.unwrap_or_else(|| Group::new(self.shared.take_group()));
        if group.is_empty() {
            return false;
        }
        match self.journal.commit(&mut group, &self.observer) {
            Ok(()) => {
                self.set_disk_full(None);
                self.finish(group);
                true
            }
            Err(WriteError::Full(error)) => {
                self.set_disk_full(Some(&error));
                self.waiting = Some(group);
                false
            }
            Err(WriteError::Failed(error)) => {
                self.fail(group.queued, &error);
                true
            }
        }
    }

    /// Writes groups until the log is closed or fails, blocking while the queue is empty.
    /// Operations that are waiting for disk space when the log is closed fail.
    pub fn run(mut self) {
        if let Err(error) = self.journal.start_thread() {
            tracing::warn!(%error, "log segments are prepared by the writer itself, which is slower");
        }
        while !self.failed && self.wait() {
            self.drain();
        }
        self.journal.stop_thread();
    }

    /// Whether a group is blocked by a full disk. The [waker](Self::set_waker) is not called when
    /// space becomes free, so a caller of [`Self::drain`] must retry on a timer.
    #[must_use]
    pub fn waits_for_space(&self) -> bool {
        self.waiting.is_some()
    }

    /// Sets a function that is called whenever an operation is queued, so that a caller without a
    /// writer thread knows when to call [`Self::drain`].
    pub fn set_waker(&mut self, waker: Arc<dyn Fn() + Send + Sync>) {
        self.shared.set_waker(waker);
    }

    /// Sets a function that the writer calls with each [`LogEvent`]. It must not block.
    pub fn set_observer(&mut self, observer: Box<dyn Fn(LogEvent) + Send>) {
        self.observer = observer;
    }

    /// Whether a write or a sync has failed. If so, the process must exit.
    #[must_use]
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    fn wait(&self) -> bool {
        if self.waits_for_space() {
            self.shared.pause(SPACE_RETRY_INTERVAL)
        } else {
            self.shared.wait()
        }
    }

    fn finish(&mut self, group: Group) {
        let oldest = self.shared.complete(&group.queued, group.committed);
        let operations = group.queued.len();
        group.queued.into_iter().for_each(acknowledge);
        (self.observer)(LogEvent::GroupEnded { operations });
        self.journal.remove_before(oldest);
    }

    /// Records whether the disk is full, and logs each transition once.
    fn set_disk_full(&mut self, error: Option<&io::Error>) {
        if self.full == error.is_some() {
            return;
        }
        self.full = error.is_some();
        self.shared.set_full(self.full);
        match error {
            Some(error) => tracing::error!(
                %error,
                "the Raft log is out of disk space and writes are blocked: free space, or raise storage.raft.data_bytes_max"
            ),
            None => tracing::info!("the Raft log has disk space again; writes resume"),
        }
    }

    fn fail(&mut self, group: Vec<Queued>, error: &io::Error) {
        tracing::error!(%error, "cannot write the Raft log; the process will exit");
        self.failed = true;
        let close_reason = CloseReason::after(error);
        let rest = self.shared.fail(close_reason.clone());
        for queued in group.into_iter().chain(rest) {
            queued.callback.call(Err(close_reason.to_error()));
        }
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        if !self.failed {
            // Dropping the queued operations calls their callbacks with an error.
            drop(self.shared.fail(CloseReason::writer_stopped()));
        }
    }
}

fn acknowledge(queued: Queued) {
    queued.callback.call(match queued.operation {
        Operation::Reject(error) => Err(error),
        _ => Ok(()),
    });
}
