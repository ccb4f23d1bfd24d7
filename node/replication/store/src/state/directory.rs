//! Opens the state machine's directory so that corruption cannot prevent a node from starting.
//!
//! Corrupt files can make the storage *engine* (redb or sled) panic or hang. A marker file
//! therefore exists while the state is opened and verified, and a watchdog exits the process if
//! that takes too long. If a start finds the marker, the previous start failed there. In that case,
//! as after any other failure, the directory is moved aside and replaced by an empty state. A
//! snapshot and the log rebuild it.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use super::engine::EngineError;
use super::types::{StateConfig, StateError};
use super::{EngineKind, State};

/// Reports that the stored state could not be opened and was replaced by an empty one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebuilt {
    /// Why the state could not be opened.
    pub because: String,
    /// Where the old files were moved. The next rebuild overwrites them.
    pub set_aside: PathBuf,
}

/// Opens or creates the state in `directory`, with a page cache of up to `cache_bytes`.
///
/// The directory is renamed to `<directory>.damaged` and replaced by an empty state if it is
/// corrupt, belongs to another engine, or crashed the previous start. If opening hangs, the process
/// exits.
///
/// # Errors
/// If an empty state cannot be created either. The original directory is then left in place.
pub fn open_directory(
    directory: &Path,
    kind: EngineKind,
    cache_bytes: u64,
    config: StateConfig,
    boot_id: [u8; 16],
) -> Result<(State, Option<Rebuilt>), StateError> {
    open_or_set_aside(directory, || {
        let watchdog = watch(opening_time_max(directory), exit_process)?;
        let engine = kind.open(directory, cache_bytes)?;
        let state = State::open_in_boot(engine, config.clone(), boot_id);
        drop(watchdog);
        state
    })
}

fn open_or_set_aside<T>(
    directory: &Path,
    open: impl Fn() -> Result<T, StateError>,
) -> Result<(T, Option<Rebuilt>), StateError> {
    let because = if directory.join(MARKER).exists() {
        "the process exited while opening the state at the last start".to_owned()
    } else {
        match open_marked(directory, &open)? {
            Ok(opened) => return Ok((opened, None)),
            // The advice in this error's own message does not apply to a rebuild.
            Err(StateError::Engine(EngineError(cause))) => cause,
            Err(error) => error.to_string(),
        }
    };
    let set_aside = directory.with_extension("damaged");
    remove_directory(&set_aside)?;
    move_directory(directory, &set_aside)?;
    match open_marked(directory, &open).map_err(StateError::from).flatten() {
        Ok(opened) => Ok((opened, Some(Rebuilt { because, set_aside }))),
        Err(error) => {
            // An empty state fails too, so the cause is the file system, such as a full disk.
            remove_directory(directory)?;
            move_directory(&set_aside, directory)?;
            Err(error)
        }
    }
}

/// Calls `open` while the marker exists. The marker remains only if `open` never returns. The outer
/// error concerns the file system and does not imply that the state is corrupt.
fn open_marked<T>(
    directory: &Path,
    open: impl Fn() -> Result<T, StateError>,
) -> io::Result<Result<T, StateError>> {
    let marker = directory.join(MARKER);
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    sync(parent(directory))?;
    File::create(&marker)?.sync_all()?;
    sync(directory)?;
    let opened = open();
    fs::remove_file(&marker)?;
    sync(directory)?;
    Ok(opened)
}

fn remove_directory(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn move_directory(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync(parent(to))
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn parent(directory: &Path) -> &Path {
    directory.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."))
}

/// The timeout for opening and verifying the state: 40 times the time measured on a healthy disk.
fn opening_time_max(directory: &Path) -> Duration {
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    let bytes: u64 = files.filter_map(|file| Some(file.metadata().ok()?.len())).sum();
    OPENING_TIME_MIN + Duration::from_secs(bytes / SCANNED_BYTES_PER_S_MIN)
}

/// Calls `expired` after `limit`, unless the returned guard is dropped first.
fn watch(limit: Duration, expired: impl FnOnce() + Send + 'static) -> io::Result<Sender<()>> {
    let (watchdog, dropped) = mpsc::channel::<()>();
    std::thread::Builder::new().name("state-watchdog".to_owned()).spawn(move || {
        if dropped.recv_timeout(limit) == Err(RecvTimeoutError::Timeout) {
            expired();
        }
    })?;
    Ok(watchdog)
}

fn exit_process() {
    tracing::error!(
        "opening the state machine timed out and the process will exit; restart it to rebuild the state from snapshot and log"
    );
    std::process::exit(1);
}

impl From<io::Error> for StateError {
    fn from(error: io::Error) -> Self {
        Self::Engine(EngineError(error.to_string()))
    }
}

/// This file exists while the state is being opened. Engines ignore files that they do not know.
const MARKER: &str = "opening";
const OPENING_TIME_MIN: Duration = Duration::from_secs(120);
const SCANNED_BYTES_PER_S_MIN: u64 = 4 << 20;

#[cfg(test)]
mod tests;
