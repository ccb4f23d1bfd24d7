//! A disk as one process sees it. Operations fail once the process has exited, and each operation
//! is a possible crash point.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use conclave_store::disk::{Disk, File, MemoryDisk, Open};
use conclave_store::state::{EngineError, MemoryEngine, StateEngine, Writes};

use crate::InjectedBug;
use crate::world::lock;
use crate::world::power::CrashPoint;
use crate::world::process::Process;

/// The path of the log's next segment until it is renamed.
const NEXT_SEGMENT: &str = "log/next";

/// The active faults of a machine's disk. Fault injectors set them, and the process reads them.
#[derive(Default)]
pub(crate) struct DiskFaults {
    /// Extra latency of each log write.
    pub(crate) slow_us: AtomicU64,
    /// The log writer blocks while this is set.
    pub(crate) hung: AtomicBool,
    /// Disk errors were injected, so the process is expected to exit.
    pub(crate) failing: AtomicBool,
    /// Free space is limited. Allocations may fail, but the process must not exit.
    pub(crate) full: AtomicBool,
}

impl DiskFaults {
    /// The extra latency of a log write.
    pub(crate) fn delay(&self) -> Duration {
        Duration::from_micros(self.slow_us.load(Ordering::Relaxed))
    }

    pub(crate) fn is_hung(&self) -> bool {
        self.hung.load(Ordering::Relaxed)
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.failing.load(Ordering::Relaxed)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Clears all faults.
    pub(crate) fn clear(&self) {
        self.slow_us.store(0, Ordering::Relaxed);
        self.hung.store(false, Ordering::Relaxed);
        self.failing.store(false, Ordering::Relaxed);
        self.full.store(false, Ordering::Relaxed);
    }
}

/// What a process is doing to its disk, where the path alone does not identify the crash point.
#[derive(Default)]
pub(crate) struct DiskActivity {
    /// The crash points of the batch that the log writer is writing.
    batch: Mutex<Vec<CrashPoint>>,
    started: AtomicBool,
}

impl DiskActivity {
    /// Sets the crash points of the log writer's next batch.
    pub(crate) fn begin_batch(&self, points: Vec<CrashPoint>) {
        *lock(&self.batch) = points;
    }

    /// Records that the process has opened all of its files.
    pub(crate) fn mark_started(&self) {
        self.started.store(true, Ordering::Relaxed);
    }

    fn batch(&self) -> Vec<CrashPoint> {
        lock(&self.batch).clone()
    }
}

/// A disk that works until its process exits. `MemoryDisk::crash` then invalidates its open files.
#[derive(Clone)]
pub(crate) struct SimDisk {
    gate: IoGate,
    disk: MemoryDisk,
    /// The `renamed` flag of the file last opened at [`NEXT_SEGMENT`].
    next: Arc<Mutex<Arc<AtomicBool>>>,
}

/// Decides whether each of a process's disk operations takes effect.
#[derive(Clone)]
struct IoGate {
    process: Process,
    activity: Arc<DiskActivity>,
    bug: Option<InjectedBug>,
}

impl IoGate {
    /// Runs a disk operation, unless the process has exited or the power fails first.
    fn run<T>(
        &self,
        points: &[CrashPoint],
        operation: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        if self.process.has_exited() {
            return Err(io::Error::other("the process has exited"));
        }
        let starting = [CrashPoint::Start];
        let points =
            if self.activity.started.load(Ordering::Relaxed) { points } else { &starting[..] };
        let Some(cut) = self.process.world().and_then(|world| world.power.trigger(points)) else {
            return operation();
        };
        if cut.after {
            drop(operation());
        }
        if let Some(world) = self.process.world() {
            world.kill_all(cut.point);
        }
        Err(io::Error::other("the power failed"))
    }

    /// The crash points of an operation on `path`. `in_place` means that it changes a file's
    /// content rather than a directory.
    fn crash_points(&self, path: &str, in_place: bool) -> Vec<CrashPoint> {
        if path == NEXT_SEGMENT {
            vec![CrashPoint::SegmentRoll]
        } else if path.starts_with("log") {
            if in_place { self.activity.batch() } else { vec![CrashPoint::SegmentRoll] }
        } else if path.starts_with("snapshots") {
            vec![if in_place { CrashPoint::SnapshotWrite } else { CrashPoint::SnapshotRename }]
        } else {
            vec![CrashPoint::SmallFile]
        }
    }

    /// Whether the injected bug skips the sync of this file.
    fn skips_sync(&self, path: &str) -> bool {
        match self.bug {
            Some(InjectedBug::SkippedVoteFsync) => {
                path.starts_with("log/") && self.activity.batch().contains(&CrashPoint::Vote)
            }
            Some(InjectedBug::SkippedSnapshotFsync) => path.starts_with("snapshots/"),
            _ => false,
        }
    }
}

impl SimDisk {
    pub(crate) fn new(
        process: Process,
        activity: Arc<DiskActivity>,
        bug: Option<InjectedBug>,
        disk: MemoryDisk,
    ) -> Self {
        Self { gate: IoGate { process, activity, bug }, disk, next: Arc::default() }
    }

    fn next(&self) -> std::sync::MutexGuard<'_, Arc<AtomicBool>> {
        lock(&self.next)
    }
}

impl Disk for SimDisk {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        self.gate.run(&[], || self.disk.list(directory))
    }

    fn create_dir(&self, directory: &str) -> io::Result<()> {
        self.gate.run(&[], || self.disk.create_dir(directory))
    }

    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        let file = self.gate.run(&[], || self.disk.open(path, how))?;
        let renamed = Arc::new(AtomicBool::new(false));
        if path == NEXT_SEGMENT {
            *self.next() = renamed.clone();
        }
        let gate = self.gate.clone();
        Ok(Arc::new(SimFile { gate, path: path.to_owned(), renamed, file }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let points = self.gate.crash_points(to, false);
        self.gate.run(&points, || self.disk.rename(from, to))?;
        if from == NEXT_SEGMENT {
            self.next().store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let purging = [CrashPoint::Purge];
        let points = self.gate.crash_points(path, false);
        let points = if path.starts_with("log") { &purging[..] } else { &points };
        self.gate.run(points, || self.disk.remove(path))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.gate.run(&[], || self.disk.free_bytes())
    }

    fn sync_dir(&self, directory: &str) -> io::Result<()> {
        let points = self.gate.crash_points(directory, false);
        let skip = self.gate.bug == Some(InjectedBug::SkippedDirectoryFsync);
        let sync = || if skip { Ok(()) } else { self.disk.sync_dir(directory) };
        self.gate.run(&points, sync)
    }
}

struct SimFile {
    gate: IoGate,
    path: String,
    /// Whether the file was opened at [`NEXT_SEGMENT`] and has since become a log segment.
    renamed: Arc<AtomicBool>,
    file: Arc<dyn File>,
}

impl SimFile {
    fn run<T>(&self, operation: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let is_segment = self.renamed.load(Ordering::Relaxed);
        let path = if is_segment { "log/" } else { &self.path };
        let points = self.gate.crash_points(path, true);
        self.gate.run(&points, operation)
    }
}

impl File for SimFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.run(|| self.file.write_at(offset, bytes))
    }

    fn sync(&self) -> io::Result<()> {
        let skip = self.gate.skips_sync(&self.path);
        self.run(|| if skip { Ok(()) } else { self.file.sync() })
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.run(|| self.file.allocate(bytes))
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.run(|| self.file.set_len(bytes))
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}

/// The state engine as one process sees it. Each write is a possible crash point.
pub(crate) struct SimEngine {
    gate: IoGate,
    engine: Arc<MemoryEngine>,
}

impl SimEngine {
    pub(crate) fn new(
        process: Process,
        activity: Arc<DiskActivity>,
        engine: Arc<MemoryEngine>,
    ) -> Self {
        Self { gate: IoGate { process, activity, bug: None }, engine }
    }

    fn run(&self, operation: impl FnOnce() -> Result<(), EngineError>) -> Result<(), EngineError> {
        let converted = || operation().map_err(|error| io::Error::other(error.to_string()));
        let result = self.gate.run(&[CrashPoint::EngineFlush], converted);
        result.map_err(|error| EngineError(error.to_string()))
    }
}

impl StateEngine for SimEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.engine.get(key)
    }

    fn range(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>, EngineError> {
        self.engine.range(from, to, limit)
    }

    fn write(&self, writes: Writes) -> Result<(), EngineError> {
        self.run(|| self.engine.write(writes))
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.run(|| self.engine.flush())
    }

    fn clear(&self) -> Result<(), EngineError> {
        self.run(|| self.engine.clear())
    }

    fn size_bytes(&self) -> u64 {
        self.engine.size_bytes()
    }
}
