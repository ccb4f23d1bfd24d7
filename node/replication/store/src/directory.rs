//! The exclusive lock on a data directory.
//!
//! Two processes that write one log would destroy it, so the lock is taken before anything is read.
//! It is an `flock`, which the kernel releases however the process exits.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use rustix::fs::{FlockOperation, Mode, OFlags, flock, openat};

/// Name of the lock file, which contains the owner's process ID.
pub const LOCK_FILE: &str = "lock";

/// Maximum length of the process ID in a lock file.
const PID_BYTES_MAX: usize = 20;

/// The lock on a data directory. Dropping it releases the lock.
#[derive(Debug)]
pub struct DirectoryLock {
    _file: File,
}

impl DirectoryLock {
    /// Locks the directory `root`. `display_path` names it in error messages.
    ///
    /// # Errors
    /// `ResourceBusy` if another process holds the lock, or any I/O error.
    pub fn take(root: &File, display_path: &str) -> io::Result<Self> {
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let file = File::from(openat(root, LOCK_FILE, flags, Mode::from_raw_mode(0o600))?);
        rustix::fs::fchmod(&file, Mode::from_raw_mode(0o600))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(busy(&file, display_path)),
            Err(error) => return Err(error.into()),
        }
        file.set_len(0)?;
        file.write_all_at(std::process::id().to_string().as_bytes(), 0)?;
        Ok(Self { _file: file })
    }
}

fn busy(file: &File, display_path: &str) -> io::Error {
    let owner = owner(file).map_or(String::new(), |pid| format!(" (pid {pid})"));
    io::Error::new(
        io::ErrorKind::ResourceBusy,
        format!(
            "data directory {display_path} is in use by another process{owner}: stop it, or configure another directory for this node"
        ),
    )
}

fn owner(file: &File) -> Option<u32> {
    let mut buffer = [0; PID_BYTES_MAX];
    let read = file.read_at(&mut buffer, 0).ok()?;
    std::str::from_utf8(buffer.get(..read)?).ok()?.parse().ok()
}
