//! Private scratch directories for backups, inside the data directory.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

/// Holds backups while they are written or received.
pub struct Spool {
    directory: PathBuf,
}

/// The scratch directory of one backup, removed on drop.
pub struct SpoolDir(TempDir);

impl Spool {
    /// Opens the spool and removes files left by a crash.
    ///
    /// # Errors
    /// An I/O error.
    pub fn open(data_directory: &Path) -> io::Result<Self> {
        let directory = data_directory.join(NAME);
        match fs::remove_dir_all(&directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(Self { directory }),
        }
    }

    /// Creates an owner-only scratch directory.
    ///
    /// # Errors
    /// An I/O error.
    pub fn make_dir(&self) -> io::Result<SpoolDir> {
        conclave_system::files::restrict_dir(&self.directory)?;
        tempfile::Builder::new().prefix("b").tempdir_in(&self.directory).map(SpoolDir)
    }
}

impl SpoolDir {
    /// Creates a scratch directory in the system's temporary directory.
    ///
    /// # Errors
    /// An I/O error.
    pub fn temporary() -> io::Result<Self> {
        tempfile::Builder::new().prefix("conclave").tempdir().map(Self)
    }

    /// The directory's path.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.0.path()
    }
}

const NAME: &str = "backup";
