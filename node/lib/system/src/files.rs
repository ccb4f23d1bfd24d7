//! Owner-only files and directories, and atomic writes.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{
    DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};

use anyhow::Context;

/// Atomically replaces a file, with mode 0600.
///
/// # Errors
/// An I/O error, with the path.
pub fn write_private(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    replace(path, bytes).with_context(|| format!("writing {}", path.display()))
}

/// Creates a directory and its parents with mode 0700. An existing one keeps its mode.
///
/// # Errors
/// An I/O error, with the path.
pub fn make_private_dir(path: &Path) -> anyhow::Result<()> {
    make_dirs(path).with_context(|| format!("making {}", path.display()))
}

/// Adds advice to an error that a read-only file system caused. Under the packaged systemd unit,
/// all but a few directories are read-only.
pub fn explain_read_only(error: anyhow::Error) -> anyhow::Error {
    let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>());
    if !causes.any(|cause| cause.kind() == io::ErrorKind::ReadOnlyFilesystem) {
        return error;
    }
    anyhow::anyhow!(
        "{error:#}; under systemd, add the directory to `ReadWritePaths` with `systemctl edit \
         conclave`, and in a container, mount a volume there"
    )
}

/// The disk usage of `directory`. Links are not followed.
pub fn bytes_in(directory: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let found = entry.metadata()?;
        bytes += if found.is_dir() { bytes_in(&entry.path())? } else { found.blocks() * 512 };
    }
    Ok(bytes)
}

/// Atomically and durably replaces `path`, with mode 0600 regardless of the umask.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = temporary_path(path);
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(FILE_MODE)
        .open(&temporary)?;
    // Override the umask and the mode of a leftover file.
    file.set_permissions(Permissions::from_mode(FILE_MODE))?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    File::open(directory_of(path))?.sync_all()
}

/// Opens `path` for appending and sets its mode to 0600, even if it existed.
pub fn append(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().append(true).create(true).mode(FILE_MODE).open(path)?;
    file.set_permissions(Permissions::from_mode(FILE_MODE))?;
    Ok(file)
}

/// Creates the directory `path` if needed and sets its mode to 0700, regardless of the umask.
pub fn restrict_dir(path: &Path) -> io::Result<()> {
    make_dirs(path)?;
    fs::set_permissions(path, Permissions::from_mode(DIRECTORY_MODE))
}

fn make_dirs(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(DIRECTORY_MODE).create(path)
}

/// Keeps the extension, because `api.crt` and `api.key` may be written concurrently.
fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".new");
    path.with_file_name(name)
}

fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    }
}

const FILE_MODE: u32 = 0o600;
const DIRECTORY_MODE: u32 = 0o700;

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).expect("it exists").permissions().mode() & 0o777
    }

    #[test]
    fn writes_restrict_an_existing_file_to_its_owner() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("key");
        fs::write(&path, "old").expect("writable");
        fs::set_permissions(&path, Permissions::from_mode(0o644)).expect("ours");
        write_private(&path, b"new").expect("writable");
        assert_eq!(
            (mode(&path), fs::read(&path).expect("readable").as_slice()),
            (0o600, &b"new"[..])
        );
        fs::set_permissions(&path, Permissions::from_mode(0o644)).expect("ours");
        append(&path).expect("writable").write_all(b"er").expect("writable");
        assert_eq!(
            (mode(&path), fs::read(&path).expect("readable").as_slice()),
            (0o600, &b"newer"[..])
        );
        let left: Vec<_> = fs::read_dir(directory.path()).expect("readable").collect();
        assert_eq!(left.len(), 1, "nothing is left beside it");
    }

    #[test]
    fn only_a_read_only_file_system_gets_advice() {
        let explain = |kind| {
            let error = anyhow::Error::from(io::Error::from(kind)).context("making /backups");
            format!("{:#}", explain_read_only(error))
        };
        let text = explain(io::ErrorKind::ReadOnlyFilesystem);
        assert!(text.starts_with("making /backups: read-only") && text.contains("ReadWritePaths"));
        assert_eq!(explain(io::ErrorKind::PermissionDenied), "making /backups: permission denied");
    }

    #[test]
    fn a_write_error_names_the_file() {
        let error = write_private(Path::new("/nowhere/key"), b"").expect_err("no such directory");
        assert!(format!("{error:#}").contains("/nowhere/key"));
    }
}
