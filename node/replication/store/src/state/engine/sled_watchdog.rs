//! A watchdog that exits the process if a sled write hangs.
//!
//! sled 0.34 can deadlock. A writer that needs a new segment holds the segment accountant's lock
//! while it waits for sled's pool of seven threads to truncate the file. If all seven are waiting
//! for that lock on behalf of earlier segments, none is left to truncate. The pool does not grow,
//! because its count of idle threads underflows.
//!
//! Small batches ([`BATCH_BYTES`](super::BATCH_BYTES)) and a flush after each keep the number of
//! segments in flight low. The watchdog covers the remaining risk. The next start reopens or
//! rebuilds the state.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

/// Watches the writes of one database.
pub(super) struct SledWatchdog {
    writes: Arc<Writes>,
    /// Dropping this stops the watchdog thread.
    _alive: Sender<()>,
}

/// Counts of started and finished writes. If they differ and neither advances, a write is stuck.
#[derive(Default)]
struct Writes {
    begun: AtomicU64,
    ended: AtomicU64,
}

/// A guard for a write in progress.
pub(super) struct Writing<'a>(&'a Writes);

impl SledWatchdog {
    /// Starts the watchdog. It calls `stuck` once, when a write has taken between one and two times
    /// `timeout`.
    pub(super) fn start(
        timeout: Duration,
        stuck: impl FnOnce() + Send + 'static,
    ) -> io::Result<Self> {
        let writes = Arc::new(Writes::default());
        let (alive, dropped) = mpsc::channel::<()>();
        let watched = Arc::clone(&writes);
        std::thread::Builder::new().name("sled-watch".to_owned()).spawn(move || {
            let mut before = (0, 0);
            while dropped.recv_timeout(timeout) == Err(RecvTimeoutError::Timeout) {
                let now = watched.now();
                if now == before && now.0 != now.1 {
                    return stuck();
                }
                before = now;
            }
        })?;
        Ok(Self { writes, _alive: alive })
    }

    /// Returns a guard that must be held while sled writes.
    pub(super) fn writing(&self) -> Writing<'_> {
        self.writes.begun.fetch_add(1, Ordering::AcqRel);
        Writing(&self.writes)
    }
}

impl Writes {
    fn now(&self) -> (u64, u64) {
        (self.begun.load(Ordering::Acquire), self.ended.load(Ordering::Acquire))
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Ordering::AcqRel);
    }
}

/// Logs the stuck write and exits the process.
pub(super) fn exit_process() {
    tracing::error!(
        "a write to the state engine timed out and the process will exit; restart it to reopen or rebuild the state"
    );
    std::process::exit(1);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stuck_write_triggers_the_watchdog() {
        let (sender, receiver) = mpsc::channel();
        let watchdog = SledWatchdog::start(Duration::from_millis(20), move || {
            sender.send(()).expect("the test waits");
        });
        let watchdog = watchdog.unwrap();
        for _ in 0..50 {
            drop(watchdog.writing());
        }
        assert_eq!(
            receiver.recv_timeout(Duration::from_millis(100)),
            Err(RecvTimeoutError::Timeout)
        );
        let _stuck = watchdog.writing();
        receiver.recv_timeout(Duration::from_secs(30)).unwrap();
    }
}
