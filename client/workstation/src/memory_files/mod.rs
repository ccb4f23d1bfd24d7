//! Files that exist only in memory, and that no crash can leave behind.
//!
//! In order of preference: a private mount, anonymous memory files, and pipes. Only pipes are
//! available outside Linux.

#[cfg(target_os = "linux")]
mod namespace;

use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;

#[cfg(target_os = "linux")]
use namespace::{PrivateMount, anonymous_file};

/// The files of one command.
pub struct MemoryFiles {
    #[cfg(target_os = "linux")]
    mount: Option<PrivateMount>,
    descriptors: Vec<OwnedFd>,
}

#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "pipes need no settings"))]
impl MemoryFiles {
    /// Tries a private mount if `probe` has the arguments that make this program exit with the
    /// result of [`Self::probe`]. The process must then not have started a thread yet.
    pub fn new(probe: Option<&[&str]>) -> Self {
        Self {
            #[cfg(target_os = "linux")]
            mount: probe.and_then(PrivateMount::if_allowed),
            descriptors: Vec::new(),
        }
    }

    /// Removes the files of a command that has exited.
    pub fn clear(&mut self) -> io::Result<()> {
        self.descriptors.clear();
        #[cfg(target_os = "linux")]
        self.mount.as_ref().map_or(Ok(()), PrivateMount::clear)?;
        Ok(())
    }

    /// Returns the path at which a child process can read `content`.
    pub fn add(&mut self, name: &str, content: &[u8]) -> io::Result<PathBuf> {
        #[cfg(target_os = "linux")]
        let (descriptor, path) = match &self.mount {
            Some(mount) => return mount.add(name, content),
            None => anonymous_file(name, content).or_else(|_| pipe(content))?,
        };
        #[cfg(not(target_os = "linux"))]
        let (descriptor, path) = pipe(content)?;
        self.descriptors.push(descriptor);
        Ok(path)
    }

    /// Whether this process succeeds in setting up a private mount.
    pub fn probe() -> bool {
        #[cfg(target_os = "linux")]
        return PrivateMount::enter().is_ok();
        #[cfg(not(target_os = "linux"))]
        false
    }
}

/// An inherited pipe, as in a shell's process substitution. It can be read once.
fn pipe(content: &[u8]) -> io::Result<(OwnedFd, PathBuf)> {
    let ((reader, mut writer), content) = (io::pipe()?, content.to_vec());
    rustix::io::fcntl_setfd(&reader, rustix::io::FdFlags::empty())?;
    std::thread::Builder::new().name("file".into()).spawn(move || writer.write_all(&content))?;
    let path = format!("/dev/fd/{}", reader.as_raw_fd());
    Ok((reader.into(), path.into()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_child_reads_a_file_that_is_larger_than_the_pipe() {
        let content = vec![b'x'; 1 << 20];
        let (_descriptor, path) = super::pipe(&content).unwrap();
        assert!(std::process::Command::new("cat").arg(path).output().unwrap().stdout == content);
    }
}
