//! Where scheduled backups are kept.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use conclave_system::files::{explain_read_only, make_private_dir};
use futures::future::BoxFuture;
use ring::digest;

use crate::volume::Volume;

/// A flat collection of backup files.
pub trait BackupStore: Send + Sync {
    /// Checks the settings without sending a request.
    ///
    /// # Errors
    /// No backup could be stored with them.
    fn check(&self) -> anyhow::Result<()> {
        Ok(())
    }

    /// Stores a durable copy of `file`, and returns its URL. The copy appears under `name` only
    /// once it is complete and its checksum matches.
    fn put<'a>(&'a self, name: &'a str, file: &'a Path) -> BoxFuture<'a, anyhow::Result<String>>;

    /// Like [`Self::put`], but as a multipart upload even if the file is small. `None` unless such
    /// an upload can need more permissions.
    fn put_in_parts<'a>(
        &'a self,
        _name: &'a str,
        _file: &'a Path,
    ) -> Option<BoxFuture<'a, anyhow::Result<String>>> {
        None
    }

    /// Reads a stored file of this size back, in bounded memory, and returns its SHA-256.
    fn read_checksum<'a>(
        &'a self,
        _name: &'a str,
        _size_bytes: u64,
    ) -> BoxFuture<'a, anyhow::Result<[u8; 32]>> {
        Box::pin(async { anyhow::bail!("this program cannot read from the storage type") })
    }

    /// Whether the files are known to be on another machine. It may block.
    fn is_off_machine(&self) -> bool {
        false
    }

    /// The sizes of the files whose names start with `prefix`.
    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, anyhow::Result<BTreeMap<String, u64>>>;

    /// Deletes a file.
    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, anyhow::Result<()>>;
}

/// A directory, which is created if it is missing.
pub struct DirectoryStore(pub PathBuf);

impl BackupStore for DirectoryStore {
    fn put<'a>(&'a self, name: &'a str, file: &'a Path) -> BoxFuture<'a, anyhow::Result<String>> {
        self.blocking(move || {
            make_private_dir(&self.0)?;
            let mut copy = tempfile::Builder::new()
                .prefix(&format!("{name}."))
                .suffix(PARTIAL_SUFFIX)
                .tempfile_in(&self.0)?;
            io::copy(&mut File::open(file)?, &mut copy)?;
            copy.as_file().sync_all()?;
            ensure!(checksum(copy.path())? == checksum(file)?, "the copy is corrupt");
            let path = std::path::absolute(self.0.join(name))?;
            copy.persist(&path).map_err(|failure| failure.error)?;
            File::open(&self.0)?.sync_all()?;
            Ok(format!("file://{}", path.display()))
        })
    }

    fn read_checksum<'a>(
        &'a self,
        name: &'a str,
        _: u64,
    ) -> BoxFuture<'a, anyhow::Result<[u8; 32]>> {
        self.blocking(move || {
            let path = self.0.join(name);
            // The page cache would hide what the device has. Not every system can drop it.
            #[cfg(target_os = "linux")]
            let _ = rustix::fs::fadvise(File::open(&path)?, 0, None, rustix::fs::Advice::DontNeed);
            Ok(checksum(&path)?)
        })
    }

    fn is_off_machine(&self) -> bool {
        Volume::of(&self.0).is_ok_and(|volume| volume.is_network)
    }

    fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, anyhow::Result<BTreeMap<String, u64>>> {
        self.blocking(move || {
            let mut sizes = BTreeMap::new();
            for entry in fs::read_dir(&self.0)? {
                let entry = entry?;
                if let Some(name) = entry.file_name().to_str().filter(|n| n.starts_with(prefix)) {
                    sizes.insert(name.to_owned(), entry.metadata()?.len());
                }
            }
            Ok(sizes)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, anyhow::Result<()>> {
        self.blocking(move || Ok(fs::remove_file(self.0.join(name))?))
    }
}

impl DirectoryStore {
    fn blocking<'a, T>(
        &'a self,
        work: impl FnOnce() -> anyhow::Result<T> + Send + 'a,
    ) -> BoxFuture<'a, anyhow::Result<T>> {
        let context = || format!("directory {}", self.0.display());
        Box::pin(async move {
            tokio::task::block_in_place(work).with_context(context).map_err(explain_read_only)
        })
    }
}

/// The SHA-256 of a file.
///
/// # Errors
/// An I/O error.
pub fn checksum(path: &Path) -> io::Result<[u8; 32]> {
    let (mut file, mut hash) = (File::open(path)?, digest::Context::new(&digest::SHA256));
    let mut buffer = vec![0; 1 << 16];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hash.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")),
            count => hash.update(&buffer[..count]),
        }
    }
}

/// Ends the name of an incomplete copy, which a crash can leave behind.
pub(crate) const PARTIAL_SUFFIX: &str = ".part";
