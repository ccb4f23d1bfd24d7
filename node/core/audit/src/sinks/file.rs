//! The file sink.

use std::fs::{self, File, Permissions};
use std::io::{self, IoSlice, Read as _, Seek as _, SeekFrom};
use std::num::NonZeroU64;
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use conclave_system::files::explain_read_only;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustix::fs::OFlags;

use super::blocking;
use super::retention::Retention;
use super::rotation::{Rotation, full_files};
use crate::{AppendError, LINE_BYTES_MAX, Sink, SinkError, TAIL_BYTES_MAX, Tail};

/// Appends to one file.
pub(super) struct FileSink {
    path: PathBuf,
    mode: u32,
    prefix: String,
    file: Arc<File>,
    /// The offset up to which pages were evicted. Evicting from the start at each sync would
    /// discard the read-ahead of other readers.
    evicted: Arc<AtomicU64>,
    /// The file's length after a failed append, whose line the next append may complete.
    failed_at: Option<u64>,
    rotation: Option<Rotation>,
    retention: Option<Arc<Retention>>,
    /// The bytes that count towards the next rotation.
    bytes: u64,
    /// The file is due for rotation, and ends with a whole line.
    is_full: bool,
}

impl FileSink {
    /// Opens or creates the file, and reads its tail.
    pub(super) async fn open(
        path: PathBuf,
        mode: u32,
        prefix: String,
        rotation: Option<Rotation>,
        retention: Option<Arc<Retention>>,
    ) -> Result<(Self, Tail), SinkError> {
        blocking(move || {
            let (file, mut tail) = open(&path, mode, &prefix)?;
            // A crash during a rotation leaves the head of the chain in the previous file.
            if rotation.is_some()
                && tail.head.is_none()
                && let Some((_, previous)) = full_files(&path)?.pop_last()
            {
                tail.head = read_tail(&mut File::open(previous)?, &prefix)?.head;
            }
            let (bytes, file, evicted) = (file.metadata()?.len(), Arc::new(file), Arc::default());
            let (failed_at, is_full) = (None, false);
            retention.iter().for_each(|retention| retention.scan());
            Ok((
                Self {
                    path,
                    mode,
                    prefix,
                    file,
                    evicted,
                    failed_at,
                    rotation,
                    retention,
                    bytes,
                    is_full,
                },
                tail,
            ))
        })
        .await
    }

    /// Starts a new file first if this one is full. If that fails, logging continues in this one.
    fn append_rotating(&mut self, lines: &[Bytes], rotation: Rotation) -> Result<(), AppendError> {
        if std::mem::take(&mut self.is_full) {
            // Later syncs cover only the new file.
            self.file.sync_data().map_err(|error| stopped_at(&[], 0, error.into()))?;
            self.bytes = 0;
            if let Err(error) = self.rotate(rotation) {
                tracing::error!(file = %self.path.display(), %error, "cannot rotate the audit log");
            }
        }
        self.append_now(lines)?;
        self.bytes += lines.iter().map(|line| line.len() as u64).sum::<u64>();
        self.is_full = self.bytes >= rotation.bytes;
        Ok(())
    }

    fn rotate(&mut self, rotation: Rotation) -> Result<(), SinkError> {
        // An operator or a failed rotation may have renamed the file.
        let inode = self.file.metadata()?.ino();
        let is_in_place = fs::metadata(&self.path).is_ok_and(|found| found.ino() == inode);
        let deleting = |file: &Path| self.retention.iter().for_each(|it| it.note_deletion(file));
        let archived = if is_in_place { rotation.archive(&self.path, deleting) } else { Ok(()) };
        self.retention.iter().for_each(|retention| retention.scan());
        let (file, _) = open(&self.path, self.mode, &self.prefix)?;
        (self.file, self.evicted) = (Arc::new(file), Arc::default());
        Ok(archived?)
    }

    /// Fails if the file was truncated, because a partial line can then not be completed.
    fn append_now(&mut self, lines: &[Bytes]) -> Result<(), AppendError> {
        let length = || self.file.metadata().ok().map(|metadata| metadata.len());
        if self.failed_at.is_some() && self.failed_at != length() {
            let error = SinkError::Unusable("the audit log was truncated; reopening it".into());
            return Err(AppendError { lines: 0, bytes: 0, error });
        }
        let outcome = append_to(&self.file, lines);
        self.failed_at = if outcome.is_err() { length() } else { None };
        outcome
    }
}

impl Sink for FileSink {
    fn append(&mut self, lines: Vec<Bytes>) -> BoxFuture<'_, Result<(), AppendError>> {
        let outcome = match self.rotation {
            Some(rotation) => self.append_rotating(&lines, rotation),
            None => self.append_now(&lines),
        };
        futures::future::ready(outcome).boxed()
    }

    fn sync(&mut self) -> BoxFuture<'static, Result<(), SinkError>> {
        let (file, evicted) = (self.file.clone(), self.evicted.clone());
        let sync = move || {
            file.sync_data()?;
            evict_old_pages(&file, &evicted);
            Ok(())
        };
        blocking(sync).boxed()
    }

    fn reopen(&mut self) -> BoxFuture<'_, Result<Tail, SinkError>> {
        let (path, prefix) = (self.path.clone(), self.prefix.clone());
        let opening = Self::open(path, self.mode, prefix, self.rotation, self.retention.clone());
        async move {
            let (fresh, tail) = opening.await?;
            *self = fresh;
            Ok(tail)
        }
        .boxed()
    }

    fn line_bytes_max(&self) -> usize {
        LINE_BYTES_MAX
    }
}

/// Opens a regular file without following links or blocking on a pipe or device.
fn open(path: &Path, mode: u32, prefix: &str) -> Result<(File, Tail), SinkError> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY).bits().cast_signed();
    let created = if mode == 0 { DEFAULT_MODE } else { mode };
    let fresh = !path.try_exists().unwrap_or(true);
    let mut options = File::options();
    options.read(true).append(true).create(true).mode(created).custom_flags(flags);
    let mut file = options.open(path).map_err(|error| unusable(path, error))?;
    if !file.metadata()?.is_file() {
        return Err(unusable(path, io::Error::other("it is not a regular file")));
    }
    // Override the umask and the mode of an existing file.
    if mode != 0 || fresh {
        file.set_permissions(Permissions::from_mode(created))?;
    }
    if fresh {
        sync_directory(path)?;
    }
    let tail = read_tail(&mut file, prefix)?;
    Ok((file, tail))
}

fn read_tail(file: &mut File, prefix: &str) -> io::Result<Tail> {
    let length = file.metadata()?.len();
    let from = length.saturating_sub(TAIL_BYTES_MAX as u64);
    file.seek(SeekFrom::Start(from))?;
    let mut bytes = Vec::new();
    file.take(TAIL_BYTES_MAX as u64).read_to_end(&mut bytes)?;
    Ok(Tail::read(&bytes, prefix))
}

fn sync_directory(path: &Path) -> io::Result<()> {
    let directory = path.parent().filter(|parent| *parent != Path::new(""));
    fs::File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

/// Evicts all but the end of the log from the page cache, where it would displace the state.
fn evict_old_pages(file: &File, evicted: &AtomicU64) {
    let Ok(metadata) = file.metadata() else { return };
    let end = (metadata.len() / KEPT_BYTES).saturating_sub(1) * KEPT_BYTES;
    let start = evicted.swap(end, Ordering::Relaxed);
    match NonZeroU64::new(end.saturating_sub(start)) {
        // This is only a hint, which macOS lacks.
        #[cfg(target_os = "linux")]
        bytes @ Some(_) => {
            _ = rustix::fs::fadvise(file, start, bytes, rustix::fs::Advice::DontNeed)
        }
        _ => {}
    }
}

/// Writes the lines without buffering.
pub(super) fn append_to(file: impl AsFd, lines: &[Bytes]) -> Result<(), AppendError> {
    let (written, failed) = write(file, lines);
    failed.map_or(Ok(()), |error| Err(stopped_at(lines, written, error)))
}

/// Returns the number of bytes written, and any error.
fn write(file: impl AsFd, lines: &[Bytes]) -> (usize, Option<SinkError>) {
    let mut slices: Vec<_> = lines.iter().map(|line| IoSlice::new(line)).collect();
    let mut rest = slices.as_mut_slice();
    // Skip empty slices, which would look like a failed write.
    IoSlice::advance_slices(&mut rest, 0);
    let mut written = 0;
    while !rest.is_empty() {
        match rustix::io::writev(&file, rest).map_err(io::Error::from) {
            Ok(0) => return (written, Some(io::Error::from(io::ErrorKind::WriteZero).into())),
            Ok(count) => {
                written += count;
                IoSlice::advance_slices(&mut rest, count);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return (written, Some(error.into())),
        }
    }
    (written, None)
}

/// Converts a byte count to a position in `lines`.
fn stopped_at(lines: &[Bytes], mut written: usize, error: SinkError) -> AppendError {
    let complete = lines.iter().take_while(|line| {
        let fits = line.len() <= written;
        written -= if fits { line.len() } else { 0 };
        fits
    });
    AppendError { lines: complete.count(), bytes: written, error }
}

fn unusable(path: &Path, error: io::Error) -> SinkError {
    let error = explain_read_only(error.into());
    SinkError::Unusable(format!("the audit log {} cannot be used: {error}", path.display()))
}

const DEFAULT_MODE: u32 = 0o600;
/// Between one and two times this many trailing bytes stay cached.
const KEPT_BYTES: u64 = 8 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_written_one_after_the_other() {
        let directory = tempfile::tempdir().expect("temporary files can be created");
        let path = directory.path().join("audit.log");
        let file = File::create(&path).expect("it can be made");
        let lines = ["", "abc\n", "", "de\n"].map(|line| Bytes::from_static(line.as_bytes()));
        for (lines, bytes) in [(&lines[..], 7), (&lines[..1], 0), (&lines[..0], 0)] {
            assert!(matches!(write(&file, lines), (written, None) if written == bytes));
        }
        assert_eq!(fs::read(&path).expect("it is there"), b"abc\nde\n");
    }

    #[test]
    fn old_pages_are_evicted_and_truncation_resets_the_offset() {
        let (file, evicted) =
            (tempfile::tempfile().expect("temporary files can be created"), AtomicU64::new(0));
        let kept = KEPT_BYTES;
        for (bytes, end) in
            [(0, 0), (2 * kept - 1, 0), (2 * kept, kept), (5 * kept + 1, 4 * kept), (9, 0)]
        {
            file.set_len(bytes).expect("a sparse file needs no space");
            evict_old_pages(&file, &evicted);
            assert_eq!(evicted.load(Ordering::Relaxed), end, "{bytes}");
        }
    }

    #[test]
    fn a_short_write_reports_its_line_and_offset() {
        let lines = ["abc\n", "de\n", "f\n"].map(|line| Bytes::from_static(line.as_bytes()));
        for (written, complete, rest) in [(0, 0, 0), (3, 0, 3), (4, 1, 0), (6, 1, 2), (7, 2, 0)] {
            let error = stopped_at(&lines, written, SinkError::Full);
            assert_eq!((error.lines, error.bytes), (complete, rest), "{written}");
        }
    }
}
