//! Preallocates the next *segment* (a file of the log) and deletes old ones.
//!
//! Zero-filling a segment on demand would stall all writes, so a background thread does it in
//! advance. Without that thread, as in the simulator, the writer does the same work inline.
//!
//! Segments get smaller as the disk fills, so that a new one cannot take the space that is reserved
//! for deletions and for the next snapshot.
//!
//! The thread also evicts old segments from the page cache, so that new segments do not displace
//! the state machine's pages.

use std::collections::VecDeque;
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use super::DIRECTORY;
use super::segment::Segment;
use crate::disk::{Disk, File, Open};

/// Path of the preallocated file until it becomes a segment.
pub(super) const NEXT_PATH: &str = "log/next";
/// Capacity of the background thread's queue. The writer blocks when it is full.
const JOBS_MAX: usize = 16;
const ZEROS_BYTES: usize = 32 << 10;
/// Zeros written between two syncs. This bounds how long they delay the log writer's own sync.
const SYNC_BYTES: u64 = 2 << 20;
/// A segment takes at most the free space divided by this.
const FREE_SPACE_DIVISOR: u64 = 16;
/// Lack of space does not shrink a segment below this size.
const SHRUNK_BYTES_MIN: u64 = 1 << 20;
/// Delay between two segment deletions. Discarding a gigabyte at once stalls the disk, and with it
/// the log writer.
const REMOVAL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Preallocator {
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
    worker: Option<Worker>,
}

/// The background thread.
struct Worker {
    jobs: SyncSender<Job>,
    /// Whether a file was requested and has not been taken yet.
    pending: bool,
    prepared: Receiver<io::Result<Arc<dyn File>>>,
    thread: JoinHandle<()>,
}

enum Job {
    /// Preallocates a file. Carries the segment that was just closed, for later cache eviction.
    Prepare(Weak<Segment>),
    Remove(Vec<String>),
}

impl Preallocator {
    pub(super) fn new(disk: Arc<dyn Disk>, segment_bytes: u64) -> Self {
        Self { disk, segment_bytes, worker: None }
    }

    /// Starts the background thread, which takes over preallocation and deletion.
    pub(super) fn start_thread(&mut self) -> io::Result<()> {
        let (jobs, queue) = sync_channel(JOBS_MAX);
        let (results, prepared) = sync_channel(1);
        let (disk, segment_bytes) = (Arc::clone(&self.disk), self.segment_bytes);
        let run_worker = move || run_worker(disk.as_ref(), segment_bytes, &queue, &results);
        let thread = std::thread::Builder::new().name("log-ahead".to_owned()).spawn(run_worker)?;
        jobs.send(Job::Prepare(Weak::new())).map_err(|_| worker_stopped())?;
        self.worker = Some(Worker { jobs, pending: true, prepared, thread });
        Ok(())
    }

    pub(super) fn stop_thread(&mut self) {
        if let Some(Worker { jobs, prepared, thread, .. }) = self.worker.take() {
            drop((jobs, prepared));
            if thread.join().is_err() {
                tracing::error!("the thread that prepares log segments had panicked");
            }
        }
    }

    /// Returns a zeroed, synced file of at least `bytes` at [`NEXT_PATH`]. If the disk is full, it
    /// leaves no file and may be retried.
    pub(super) fn take(&mut self, bytes: u64) -> io::Result<Arc<dyn File>> {
        if let Some(worker) = self.worker.as_mut().filter(|worker| worker.pending) {
            worker.pending = false;
            match worker.prepared.recv().map_err(|_| worker_stopped())? {
                Ok(file) if bytes <= file.len()? => return Ok(file),
                // The file is too small, or the disk was full and may have space by now.
                Ok(_) => {}
                Err(error) if is_full(&error) => {}
                Err(error) => return Err(error),
            }
        }
        let disk = self.disk.as_ref();
        prepare(disk, bytes.max(affordable_bytes(disk, self.segment_bytes)))
    }

    /// Requests the next file. Call it once the previous file has become the segment after
    /// `closed`.
    pub(super) fn begin_next(&mut self, closed: Weak<Segment>) -> io::Result<()> {
        let Some(worker) = &mut self.worker else { return Ok(()) };
        worker.jobs.send(Job::Prepare(closed)).map_err(|_| worker_stopped())?;
        worker.pending = true;
        Ok(())
    }

    /// Deletes obsolete segments. Any that cannot be deleted remain until the next start.
    pub(super) fn remove(&self, paths: Vec<String>) {
        let Some(worker) = &self.worker else { return remove_all(self.disk.as_ref(), &paths) };
        if worker.jobs.send(Job::Remove(paths)).is_err() {
            tracing::warn!("old log segments stay on disk until the next start");
        }
    }
}

/// The background thread's loop. It deletes one old segment per job, and more when it is idle.
fn run_worker(
    disk: &dyn Disk,
    segment_bytes: u64,
    jobs: &Receiver<Job>,
    prepared: &SyncSender<io::Result<Arc<dyn File>>>,
) {
    let mut old = VecDeque::new();
    // The last closed segment stays cached, because slightly lagging followers still read it.
    let mut last_closed = Weak::<Segment>::new();
    loop {
        match jobs.recv_timeout(if old.is_empty() { Duration::MAX } else { REMOVAL_INTERVAL }) {
            Ok(Job::Remove(paths)) => old.extend(paths),
            Ok(Job::Prepare(closed)) => {
                if let Some(before) = std::mem::replace(&mut last_closed, closed).upgrade() {
                    before.file.drop_cache();
                }
                // Sending fails only if the writer has stopped, which also closes the job queue.
                drop(prepared.send(prepare(disk, affordable_bytes(disk, segment_bytes))));
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return remove_all(disk, old.make_contiguous()),
        }
        remove_all(disk, old.pop_front().as_slice());
    }
}

/// Whether an error means that the disk or the quota is full.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The size of the next segment. A file from before a restart keeps the space that it has.
fn affordable_bytes(disk: &dyn Disk, segment_bytes: u64) -> u64 {
    if segment_bytes <= SHRUNK_BYTES_MIN {
        return segment_bytes;
    }
    let held_bytes = disk.open(NEXT_PATH, Open::Existing).and_then(|file| file.len()).unwrap_or(0);
    let share_bytes = disk.free_bytes().unwrap_or(u64::MAX) / FREE_SPACE_DIVISOR;
    let steps = share_bytes.max(held_bytes) / SHRUNK_BYTES_MIN;
    (steps.max(1) * SHRUNK_BYTES_MIN).min(segment_bytes)
}

/// Creates or overwrites the zero-filled file at [`NEXT_PATH`]. Recovery ignores that path.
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
    // A block that is only reserved costs a metadata write on first use. A written one does not.
    let zeros = vec![0; ZEROS_BYTES];
    let mut offset = 0;
    while offset < bytes {
        let length = (bytes - offset).min(ZEROS_BYTES as u64);
        file.write_at(
            offset,
            &zeros[..usize::try_from(length).expect("at most the buffer's length")],
        )?;
        offset += length;
        if offset < bytes && offset.is_multiple_of(SYNC_BYTES) {
            file.sync()?;
        }
    }
    file.sync()?;
    Ok(file)
}

/// Deletes the files in the given order, which must be oldest first.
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

fn worker_stopped() -> io::Error {
    io::Error::other("the thread that prepares log segments has stopped: restart this node")
}
