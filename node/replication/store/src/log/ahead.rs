//! The next segment, made before it is needed.
//!
//! Zeroing a segment while writers wait stalls them for as long as the disk needs for all of it.
//! So while a thread runs the writer, a second one prepares the next file and removes old ones.
//! Drivers without threads get the same work done on the spot.
//!
//! That thread also lets go of the pages of segments that hardly anybody reads any more. The next file takes
//! their place, and not that of what the state reads.

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use super::DIRECTORY;
use super::segment::Segment;
use crate::disk::{Disk, File, Open};

/// The prepared file, until it becomes a segment.
pub(super) const NEXT_PATH: &str = "log/next";
/// Jobs that wait for the second thread; the writer waits where there are more.
const JOBS_MAX: usize = 16;
const ZEROS_BYTES: usize = 32 << 10;
/// Zeros between two syncs: the writer's own sync waits behind as many.
const SYNC_BYTES: u64 = 2 << 20;
/// Between the removals of two segments. A disk that is told at once of a gigabyte that it may discard
/// keeps the writer waiting.
const REMOVAL_PAUSE: Duration = Duration::from_millis(50);

/// Prepares segments and removes old ones.
pub(super) struct Ahead {
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
    second: Option<Second>,
}

/// The second thread.
struct Second {
    jobs: SyncSender<Job>,
    /// A file is prepared or being prepared there.
    under_way: bool,
    prepared: Receiver<io::Result<Arc<dyn File>>>,
    thread: JoinHandle<()>,
}

enum Job {
    /// With the segment that was closed a moment ago.
    Prepare(Weak<Segment>),
    Remove(Vec<String>),
}

impl Ahead {
    pub(super) fn new(disk: Arc<dyn Disk>, segment_bytes: u64) -> Self {
        Self { disk, segment_bytes, second: None }
    }

    /// Hands the work to a second thread from now on.
    pub(super) fn start_thread(&mut self) -> io::Result<()> {
        let (jobs, queue) = sync_channel(JOBS_MAX);
        let (results, prepared) = sync_channel(1);
        let (disk, segment_bytes) = (Arc::clone(&self.disk), self.segment_bytes);
        let work = move || work(disk.as_ref(), segment_bytes, &queue, &results);
        let thread = std::thread::Builder::new().name("log-ahead".to_owned()).spawn(work)?;
        jobs.send(Job::Prepare(Weak::new())).map_err(|_| gone())?;
        self.second = Some(Second { jobs, under_way: true, prepared, thread });
        Ok(())
    }

    /// Ends the second thread.
    pub(super) fn stop_thread(&mut self) {
        if let Some(Second { jobs, prepared, thread, .. }) = self.second.take() {
            drop((jobs, prepared));
            if thread.join().is_err() {
                tracing::error!("the thread that prepares log segments had panicked");
            }
        }
    }

    /// A zeroed, synced file at [`NEXT_PATH`] of at least `bytes`. Where there is no space for it
    /// ([`is_full`]) it leaves nothing, and may be called again.
    pub(super) fn take(&mut self, bytes: u64) -> io::Result<Arc<dyn File>> {
        if let Some(second) = self.second.as_mut().filter(|second| second.under_way) {
            second.under_way = false;
            match second.prepared.recv().map_err(|_| gone())? {
                Ok(file) if bytes <= self.segment_bytes => return Ok(file),
                // Too small for what comes, or there was no space then and may be some now.
                Ok(_) => {}
                Err(error) if is_full(&error) => {}
                Err(error) => return Err(error),
            }
        }
        prepare(self.disk.as_ref(), bytes.max(self.segment_bytes))
    }

    /// Begins to prepare the next file, after the last one was renamed and took the place of `closed`.
    pub(super) fn begin_next(&mut self, closed: Weak<Segment>) -> io::Result<()> {
        let Some(second) = &mut self.second else { return Ok(()) };
        second.jobs.send(Job::Prepare(closed)).map_err(|_| gone())?;
        second.under_way = true;
        Ok(())
    }

    /// Removes files that nothing needs. Where that fails they stay until the next start.
    pub(super) fn remove(&self, paths: Vec<String>) {
        let Some(second) = &self.second else { return remove_all(self.disk.as_ref(), &paths) };
        if second.jobs.send(Job::Remove(paths)).is_err() {
            tracing::warn!("old log segments stay on disk until the next start");
        }
    }
}

/// The second thread. It removes a segment with each that it prepares, and more in its spare time.
fn work(
    disk: &dyn Disk,
    segment_bytes: u64,
    jobs: &Receiver<Job>,
    prepared: &SyncSender<io::Result<Arc<dyn File>>>,
) {
    let mut old = VecDeque::new();
    // A follower that is a little behind is still sent what stands in it.
    let mut last_closed = Weak::<Segment>::new();
    loop {
        match jobs.recv_timeout(if old.is_empty() { Duration::MAX } else { REMOVAL_PAUSE }) {
            Ok(Job::Remove(paths)) => old.extend(paths),
            Ok(Job::Prepare(closed)) => {
                if let Some(before) = std::mem::replace(&mut last_closed, closed).upgrade() {
                    before.file.drop_cache();
                }
                // Nobody takes it where the writer has ended, and then the jobs end, too.
                drop(prepared.send(prepare(disk, segment_bytes)));
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return remove_all(disk, old.make_contiguous()),
        }
        remove_all(disk, old.pop_front().as_slice());
    }
}

/// Whether an error says that there is no space, and nothing else.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Makes the file at [`NEXT_PATH`], whatever stood there. Recovery does not look at that name.
fn prepare(disk: &dyn Disk, bytes: u64) -> io::Result<Arc<dyn File>> {
    let prepared = zeroed(disk, bytes);
    if prepared.as_ref().is_err_and(is_full)
        && let Err(error) = disk.remove(NEXT_PATH)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, "an incomplete log segment stays on disk until the next one is created");
    }
    prepared
}

fn zeroed(disk: &dyn Disk, bytes: u64) -> io::Result<Arc<dyn File>> {
    let file = disk.open(NEXT_PATH, Open::Any)?;
    file.set_len(0)?;
    file.allocate(bytes)?;
    // Reserved blocks still cost a metadata write on first use; zeros that were really written
    // do not.
    let zeros = vec![0; ZEROS_BYTES];
    let mut at = 0;
    while at < bytes {
        let piece = (bytes - at).min(ZEROS_BYTES as u64);
        file.write_at(at, &zeros[..usize::try_from(piece).expect("at most the piece")])?;
        at += piece;
        if at < bytes && at.is_multiple_of(SYNC_BYTES) {
            file.sync()?;
        }
    }
    file.sync()?;
    Ok(file)
}

/// Removes in the given order, oldest first.
fn remove_all(disk: &dyn Disk, paths: &[String]) {
    if paths.is_empty() {
        return;
    }
    for path in paths {
        if let Err(error) = disk.remove(path) {
            tracing::warn!(%path, %error, "an old log segment stays on disk until the next start");
        }
    }
    if let Err(error) = disk.sync_dir(DIRECTORY) {
        tracing::warn!(%error, "removed log segments may reappear after a power failure");
    }
}

fn gone() -> io::Error {
    io::Error::other("the thread that prepares log segments has stopped: restart this node")
}
