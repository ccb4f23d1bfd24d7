//! Reads and writes the agent's files. **A symbolic link at a destination is never followed.**

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt, PermissionsExt, fchown};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{Mode, OFlags};

use crate::Error;

/// The mode and owner of a file. An unset one is taken from the file that is replaced.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) struct Attributes {
    pub(crate) mode: Option<u32>,
    pub(crate) user: Option<u32>,
    pub(crate) group: Option<u32>,
}

/// Writes a file, unless it is up to date. Returns whether it changed.
///
/// The file is replaced atomically where that is possible. A device or pipe is written to.
pub(crate) fn write(path: &Path, contents: &[u8], wanted: Attributes) -> io::Result<bool> {
    if let Some(mut stream) = open_stream(path)? {
        stream.write_all(contents)?;
        return stream.flush().map(|()| !contents.is_empty());
    }
    let (target, old) = (path.metadata().ok(), attributes_of(path));
    if target.as_ref().is_some_and(|target| !target.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }
    // A link to a private file must not become a public file.
    let mode = wanted.mode.or(old.mode).unwrap_or(target.map_or(0o644, |it| it.mode() & 0o644));
    let (user, group) = (wanted.user.or(old.user), wanted.group.or(old.group));
    let has_attributes = old == Attributes { mode: Some(mode), user, group };
    if has_attributes && read_destination(path).is_ok_and(|old| old == contents) {
        return Ok(false);
    }
    let replace = || {
        // It starts with mode 0600, so it is never more readable than the result.
        let mut temporary = tempfile::NamedTempFile::new_in(directory_of(path))?;
        temporary.write_all(contents)?;
        // Keeping the previous owner may need privileges. Only a configured owner is required.
        let _ = fchown(&temporary, user, group).or_else(|_| fchown(&temporary, None, group));
        apply(temporary.as_file(), Attributes { mode: Some(mode), ..wanted })?;
        temporary.as_file().sync_all()?;
        temporary.persist(path).map(drop).map_err(io::Error::from)
    };
    match replace() {
        // The file is a mount point, or its directory is not writable.
        Err(error) if old.mode.is_some() && IRREPLACEABLE.contains(&error.kind()) => {
            let mut file = open_in_place(path, OFlags::empty())?;
            apply(&file, Attributes { mode: Some(mode).filter(|_| !has_attributes), ..wanted })?;
            file.write_all(contents)?;
            file.set_len(contents.len() as u64)?;
            file.sync_all()?;
        }
        outcome => outcome?,
    }
    Ok(true)
}

fn apply(file: &File, attributes: Attributes) -> io::Result<()> {
    fchown(file, attributes.user, attributes.group)?;
    attributes.mode.map_or(Ok(()), |mode| file.set_permissions(Permissions::from_mode(mode)))
}

/// Opens a device, a pipe or a process's descriptor. `None` for any other path.
fn open_stream(path: &Path) -> io::Result<Option<Box<dyn Write>>> {
    let kind = path.symlink_metadata().ok().map(|file| file.file_type());
    Ok(Some(match path.to_str().unwrap_or_default() {
        // A socket, such as the journal's, cannot be opened again.
        "/dev/stdout" => Box::new(io::stdout()),
        "/dev/stderr" => Box::new(io::stderr()),
        _ if path.starts_with("/dev/fd") || path.starts_with("/proc") => {
            Box::new(File::options().append(true).open(path)?)
        }
        _ if kind.is_some_and(|kind| kind.is_char_device() || kind.is_fifo()) => {
            Box::new(open_in_place(path, OFlags::NOCTTY)?)
        }
        _ => return Ok(None),
    }))
}

/// Refuses a file that any user could have put there in order to read the secret.
fn open_in_place(path: &Path, flags: OFlags) -> io::Result<File> {
    let file =
        File::from(rustix::fs::open(path, NO_LINKS | OFlags::WRONLY | flags, Mode::empty())?);
    let is_foreign = ![0, rustix::process::geteuid().as_raw()].contains(&file.metadata()?.uid());
    if is_foreign && directory_of(path).metadata()?.mode() & 0o002 != 0 {
        return Err(io::Error::other("it belongs to another user, in a world-writable directory"));
    }
    Ok(file)
}

/// Whether a path is a regular file, and not a link to one.
pub(crate) fn is_regular(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|file| file.is_file())
}

pub(crate) fn attributes_of(path: &Path) -> Attributes {
    match path.symlink_metadata() {
        Ok(file) if file.is_file() => Attributes {
            mode: Some(file.mode() & 0o777),
            user: Some(file.uid()),
            group: Some(file.gid()),
        },
        _ => Attributes::default(),
    }
}

pub(crate) fn create_parent(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o755).create(directory_of(path))
}

pub(crate) fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Reads what an earlier [`write()`] left.
pub(crate) fn read_destination(path: &Path) -> io::Result<Vec<u8>> {
    if !is_regular(path) {
        return Err(io::ErrorKind::NotFound.into());
    }
    read_all(rustix::fs::open(path, NO_LINKS, Mode::empty())?.into())
}

/// Reads a file that a person saved, in UTF-8 or UTF-16.
pub(crate) fn read_text(path: &Path) -> Result<String, Error> {
    let text = conclave_sdk::decode_text(&read(path, None).map_err(Error::file("read", path))?);
    text.ok_or("it is not UTF-8 or UTF-16 text").map_err(Error::file("read", path))
}

/// Like [`read_text`], but leaves any other encoding, such as Latin-1, as it is.
pub(crate) fn read_template(path: &Path) -> Result<Vec<u8>, Error> {
    let bytes = read(path, None).map_err(Error::file("read", path))?;
    Ok(conclave_sdk::decode_text(&bytes).map_or(bytes, String::into_bytes))
}

pub(crate) fn read(path: &Path, sandbox: Option<&Path>) -> io::Result<Vec<u8>> {
    let Some(sandbox) = sandbox else { return read_all(File::open(path)?) };
    let (root, resolved) = (sandbox.canonicalize()?, path.canonicalize()?);
    // Opening one component at a time defeats a link that is swapped in after the check.
    let mut file = File::open(&root)?;
    for name in resolved.strip_prefix(&root).map_err(|_| outside_sandbox())? {
        file = rustix::fs::openat(&file, name, NO_LINKS, Mode::empty())?.into();
    }
    read_all(file)
}

/// Resolves the directory of a file that may not exist yet, and requires it to be in `sandbox`.
pub(crate) fn confine(path: &Path, sandbox: &Path) -> io::Result<PathBuf> {
    let path = std::path::absolute(path)?;
    let existing = path.ancestors().skip(1).find(|ancestor| ancestor.symlink_metadata().is_ok());
    let existing = existing.ok_or_else(outside_sandbox)?;
    let resolved = existing.canonicalize()?.join(path.strip_prefix(existing).unwrap_or(&path));
    let ascends = resolved.components().any(|component| component == Component::ParentDir);
    if ascends || !resolved.starts_with(sandbox.canonicalize()?) {
        return Err(outside_sandbox());
    }
    Ok(resolved)
}

fn outside_sandbox() -> io::Error {
    io::Error::other("the path is outside sandbox_path")
}

fn read_all(file: File) -> io::Result<Vec<u8>> {
    let mut contents = Vec::new();
    if file.take(FILE_BYTES_MAX + 1).read_to_end(&mut contents)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it exceeds {FILE_BYTES_MAX} bytes")));
    }
    Ok(contents)
}

/// Like Vault, drops the setuid, setgid and sticky bits.
pub(crate) fn parse_mode(text: &str) -> Option<u32> {
    u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o7777).map(|mode| mode & 0o777)
}

/// Deletes a PID file or socket when dropped.
pub(crate) struct Transient(pub(crate) PathBuf);

impl Drop for Transient {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Account {
    User,
    Group,
}

impl Account {
    /// Resolves a local name or a numeric ID.
    pub(crate) fn id(self, name: &str) -> Option<u32> {
        let database = match self {
            Self::User => "/etc/passwd",
            Self::Group => "/etc/group",
        };
        name.parse().ok().or_else(|| {
            let entries = String::from_utf8_lossy(&fs::read(database).ok()?).into_owned();
            let entry = entries.lines().find(|line| line.split(':').next() == Some(name))?;
            entry.split(':').nth(2)?.parse().ok()
        })
    }
}

const NO_LINKS: OFlags = OFlags::NOFOLLOW.union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);
const IRREPLACEABLE: [io::ErrorKind; 3] = [
    io::ErrorKind::ResourceBusy,
    io::ErrorKind::PermissionDenied,
    io::ErrorKind::ReadOnlyFilesystem,
];
const FILE_BYTES_MAX: u64 = 64 << 20;
