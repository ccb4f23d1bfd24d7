//! The temporary files of a snapshot that is being saved or restored.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use conclave_platform::files;
use tempfile::NamedTempFile;

/// A temporary file in the target's directory. It is removed if it is dropped unfinished.
pub struct Draft {
    /// Receives the snapshot.
    pub file: NamedTempFile,
    target: PathBuf,
}

impl Draft {
    /// A draft that will replace the regular file at `path`, following links.
    pub fn create(path: &Path) -> io::Result<Self> {
        let target = files::follow_links(std::path::absolute(path)?)?;
        if fs::metadata(&target).is_ok_and(|found| !found.is_file()) {
            return Err(io::Error::other("not a regular file"));
        }
        Self::beside(target)
    }

    /// A temporary file in `directory` that is never renamed.
    pub fn staged(directory: &Path) -> io::Result<Self> {
        Self::beside(directory.join("snapshot"))
    }

    fn beside(target: PathBuf) -> io::Result<Self> {
        let directory = directory_of(&target);
        let file = files::temporary_file(
            tempfile::Builder::new().prefix(".backup").suffix(".part"),
            directory,
        )?;
        Ok(Self { file, target })
    }

    /// The directory of the temporary file.
    pub fn directory(&self) -> &Path {
        directory_of(&self.target)
    }

    /// Syncs the file, renames it to the target and syncs the directory. Returns its size.
    pub fn finish(self) -> io::Result<u64> {
        self.file.as_file().sync_all()?;
        let file = self.file.persist(&self.target)?;
        files::sync_rename(&file, &self.target)?;
        Ok(file.metadata()?.len())
    }
}

fn directory_of(target: &Path) -> &Path {
    target.parent().expect("a target is absolute, and the root is no regular file")
}

/// Copies a pipe to a temporary file, because a retry reads the snapshot again.
pub fn spool(path: &Path) -> io::Result<Option<NamedTempFile>> {
    if fs::metadata(path)?.is_file() {
        return Ok(None);
    }
    let mut copy = files::temporary_file(&tempfile::Builder::new(), &std::env::temp_dir())?;
    io::copy(&mut File::open(path)?, &mut copy)?;
    Ok(Some(copy))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn an_unfinished_file_does_not_replace_the_target() {
        let directory = tempfile::tempdir().expect("a folder");
        let target = directory.path().join("b.tar.gz");
        fs::write(&target, "old").expect("written");
        let mut draft = Draft::create(&target).expect("created");
        draft.file.write_all(b"half").expect("written");
        drop(draft);
        let names = || fs::read_dir(directory.path()).expect("listed").count();
        assert_eq!((names(), fs::read(&target).expect("there")), (1, b"old".to_vec()));
        let mut draft = Draft::create(&target).expect("created");
        draft.file.write_all(b"whole").expect("written");
        assert_eq!(draft.finish().expect("finished"), 5);
        assert_eq!((names(), fs::read(&target).expect("there")), (1, b"whole".to_vec()));
    }

    #[test]
    fn links_and_devices_are_not_replaced() {
        let directory = tempfile::tempdir().expect("a folder");
        let at = |name| directory.path().join(name);
        for (link, to) in [("link", "file"), ("round", "round")] {
            std::os::unix::fs::symlink(to, at(link)).expect("linked");
        }
        for text in ["first", "second"] {
            let mut draft = Draft::create(&at("link")).expect("created");
            draft.file.write_all(text.as_bytes()).expect("written");
            draft.finish().expect("finished");
            assert_eq!(fs::read_to_string(at("file")).expect("there"), text);
        }
        for path in [&at("round"), Path::new("/"), Path::new("/dev/null")] {
            assert!(Draft::create(path).is_err(), "{}", path.display());
        }
    }

    /// In a container, every run has the same process ID.
    #[test]
    fn a_leftover_temporary_file_does_not_block_a_save() {
        let directory = tempfile::tempdir().expect("a folder");
        let _left = Draft::create(&directory.path().join("b")).expect("created");
        Draft::create(&directory.path().join("b")).expect("created");
    }
}
