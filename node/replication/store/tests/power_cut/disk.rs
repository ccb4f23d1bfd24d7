//! A disk that writes real files and tracks which data is durable.
//!
//! Every operation runs on both a [`RealDisk`] and a [`MemoryDisk`], which models what a power cut
//! may lose. The power is cut at a planned operation. That operation fails, either before or after
//! it takes effect, and so do all later ones. The model's surviving data is then written to a new
//! directory.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use conclave_store::disk::{Disk, File, MemoryDisk, Open, RealDisk};

/// A kind of operation at which the power can be cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CutPoint {
    Append,
    Vote,
    Truncate,
    Purge,
    SegmentRoll,
    Mark,
    SnapshotWrite,
    SnapshotRename,
    Identity,
    EngineFlush,
    Recovery,
}

/// The node's current activity, which the disk uses to classify operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    Opening,
    Append,
    Vote,
    Truncate,
    Purge,
    Other,
}

/// A planned power cut. It skips `skip` operations of the kind `point`, and hits the next one
/// before or after that takes effect.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Plan {
    pub(crate) point: CutPoint,
    pub(crate) skip: u64,
    pub(crate) done: bool,
}

/// A real disk paired with its model. Clones share the same disk.
#[derive(Clone)]
pub(crate) struct TracedDisk {
    shared: Arc<Shared>,
}

struct Shared {
    real: RealDisk,
    model: MemoryDisk,
    dead: AtomicBool,
    tracer: Mutex<Tracer>,
}

struct Tracer {
    work: Work,
    plan: Option<Plan>,
}

struct TracedFile {
    shared: Arc<Shared>,
    path: String,
    real: Arc<dyn File>,
    model: Arc<dyn File>,
    /// The kind of the last write, which also classifies the next sync.
    last: Mutex<CutPoint>,
}

impl CutPoint {
    pub(crate) const ALL: [Self; 11] = [
        Self::Append,
        Self::Vote,
        Self::Truncate,
        Self::Purge,
        Self::SegmentRoll,
        Self::Mark,
        Self::SnapshotWrite,
        Self::SnapshotRename,
        Self::Identity,
        Self::EngineFlush,
        Self::Recovery,
    ];
}

impl Plan {
    pub(crate) fn draw(point: CutPoint, random: &mut impl FnMut() -> u64) -> Self {
        let span = match point {
            CutPoint::SegmentRoll | CutPoint::SnapshotWrite | CutPoint::Recovery => 24,
            CutPoint::SnapshotRename | CutPoint::Identity => 12,
            _ => 8,
        };
        Self { point, skip: random() % span, done: random().is_multiple_of(2) }
    }
}

impl TracedDisk {
    /// Creates a disk in the directory `root`, with the files that `model` holds.
    pub(crate) fn new(root: &Path, model: MemoryDisk, plan: Option<Plan>) -> io::Result<Self> {
        let real = RealDisk::open(root)?;
        for (path, bytes) in model.contents() {
            if let Some((directory, _)) = path.rsplit_once('/') {
                real.create_dir(directory)?;
            }
            real.open(&path, Open::New)?.write_at(0, &bytes)?;
        }
        let tracer = Tracer { work: Work::Opening, plan };
        let (dead, tracer) = (AtomicBool::new(false), Mutex::new(tracer));
        Ok(Self { shared: Arc::new(Shared { real, model, dead, tracer }) })
    }

    pub(crate) fn begin(&self, work: Work) {
        self.shared.tracer().work = work;
    }

    /// Passes a cut point that is not an operation of this disk, such as an engine flush.
    pub(crate) fn reach(&self, point: CutPoint) {
        let _ = self.shared.step(point, || Ok(()));
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.shared.dead.load(Ordering::Relaxed)
    }

    pub(crate) fn cut(&self) {
        self.shared.dead.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn tracer(&self) -> MutexGuard<'_, Tracer> {
        self.tracer.lock().expect("the lock is not poisoned")
    }

    /// Runs an operation unless the power is cut before it.
    fn step<T>(&self, point: CutPoint, run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let cut = || io::Error::other("the power is cut");
        if self.dead.load(Ordering::Relaxed) {
            return Err(cut());
        }
        let Some(plan) = self.tracer().reach(point) else { return run() };
        if plan.done {
            run()?;
        }
        self.dead.store(true, Ordering::Relaxed);
        Err(cut())
    }

    /// Asserts that the real disk and the model returned the same result.
    fn both<T: PartialEq + std::fmt::Debug>(
        &self,
        path: &str,
        real: io::Result<T>,
        model: io::Result<T>,
    ) -> io::Result<T> {
        match (&real, &model) {
            (Ok(real), Ok(model)) => assert_eq!(real, model, "{path}"),
            (Err(real), Err(model)) => assert_eq!(real.kind(), model.kind(), "{path}"),
            _ => panic!("{path}: the real disk says {real:?} and its model {model:?}"),
        }
        real
    }
}

impl Tracer {
    /// Counts an operation, and returns the plan if the power must be cut at it.
    fn reach(&mut self, point: CutPoint) -> Option<Plan> {
        let point = if self.work == Work::Opening { CutPoint::Recovery } else { point };
        let plan = self.plan.as_mut().filter(|plan| plan.point == point)?;
        if plan.skip == 0 {
            return self.plan.take();
        }
        plan.skip -= 1;
        None
    }

    /// Classifies a directory operation on `path`.
    fn classify_directory_change(&self, path: &str) -> CutPoint {
        match path.split('/').next() {
            Some("log") if self.work == Work::Purge => CutPoint::Purge,
            Some("log") => CutPoint::SegmentRoll,
            Some("snapshots") => CutPoint::SnapshotRename,
            _ => CutPoint::Identity,
        }
    }

    /// Classifies a write to the file at `path`.
    fn classify_write(&self, path: &str, bytes: &[u8]) -> CutPoint {
        match (path.split('/').next(), path) {
            (Some("snapshots"), _) => CutPoint::SnapshotWrite,
            (_, "log/mark") => CutPoint::Mark,
            (Some("log"), _) if bytes.starts_with(b"CBAT") => match self.work {
                Work::Vote => CutPoint::Vote,
                Work::Truncate => CutPoint::Truncate,
                Work::Purge => CutPoint::Purge,
                _ => CutPoint::Append,
            },
            (Some("log"), _) => CutPoint::SegmentRoll,
            _ => CutPoint::Identity,
        }
    }
}

impl Disk for TracedDisk {
    fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let Shared { real, model, .. } = &*self.shared;
        self.shared.both(directory, real.list(directory), model.list(directory))
    }

    fn create_dir(&self, directory: &str) -> io::Result<()> {
        let Shared { real, model, .. } = &*self.shared;
        let point = self.shared.tracer().classify_directory_change(directory);
        self.shared.step(point, || {
            self.shared.both(directory, real.create_dir(directory), model.create_dir(directory))
        })
    }

    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        let point = self.shared.tracer().classify_directory_change(path);
        let (real, model) = self.shared.step(point, || {
            let (real, model) =
                (self.shared.real.open(path, how), self.shared.model.open(path, how));
            match (real, model) {
                (Ok(real), Ok(model)) => Ok((real, model)),
                (Err(real), Err(model)) if real.kind() == model.kind() => Err(real),
                (real, model) => {
                    panic!(
                        "{path}: the real disk says {:?} and its model {:?}",
                        real.err(),
                        model.err()
                    )
                }
            }
        })?;
        let last = Mutex::new(self.shared.tracer().classify_write(path, b""));
        let shared = Arc::clone(&self.shared);
        Ok(Arc::new(TracedFile { shared, path: path.to_owned(), real, model, last }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let Shared { real, model, .. } = &*self.shared;
        let point = self.shared.tracer().classify_directory_change(to);
        self.shared
            .step(point, || self.shared.both(to, real.rename(from, to), model.rename(from, to)))
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        let Shared { real, model, .. } = &*self.shared;
        let point = self.shared.tracer().classify_directory_change(path);
        self.shared.step(point, || self.shared.both(path, real.remove(path), model.remove(path)))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.shared.real.free_bytes()
    }

    fn sync_dir(&self, directory: &str) -> io::Result<()> {
        let Shared { real, model, .. } = &*self.shared;
        let point = self.shared.tracer().classify_directory_change(directory);
        self.shared.step(point, || {
            self.shared.both(directory, real.sync_dir(directory), model.sync_dir(directory))
        })
    }
}

impl TracedFile {
    fn last(&self) -> CutPoint {
        *self.last.lock().expect("the lock is not poisoned")
    }

    fn both<T: PartialEq + std::fmt::Debug>(
        &self,
        point: CutPoint,
        run: impl Fn(&dyn File) -> io::Result<T>,
    ) -> io::Result<T> {
        self.shared.step(point, || {
            self.shared.both(&self.path, run(self.real.as_ref()), run(self.model.as_ref()))
        })
    }
}

impl File for TracedFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        if self.shared.dead.load(Ordering::Relaxed) {
            return Err(io::Error::other("the power is cut"));
        }
        let mut expected = vec![0; buffer.len()];
        let count = self.model.read_at(offset, &mut expected)?;
        let read = self.real.read_at(offset, buffer)?;
        assert_eq!(buffer[..read], expected[..count], "{} at {offset}", self.path);
        Ok(read)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let point = self.shared.tracer().classify_write(&self.path, bytes);
        *self.last.lock().expect("the lock is not poisoned") = point;
        self.both(point, |file| file.write_at(offset, bytes))
    }

    fn sync(&self) -> io::Result<()> {
        self.both(self.last(), |file| file.sync())
    }

    fn drop_cache(&self) {
        self.real.drop_cache();
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        self.both(self.last(), |file| file.allocate(bytes))
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.both(self.last(), |file| file.set_len(bytes))
    }

    fn len(&self) -> io::Result<u64> {
        self.real.len()
    }
}
