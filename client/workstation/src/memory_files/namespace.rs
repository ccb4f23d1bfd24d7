//! In-memory files on Linux.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Command;

use rustix::fs::{MemfdFlags, Mode, fchmod, memfd_create};
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_change, unmount,
};
use rustix::process::{getegid, geteuid};
use rustix::thread::UnshareFlags;
use tempfile::TempDir;

/// A memory file system that is mounted only for this process and its descendants. Other processes
/// see an empty directory.
pub(super) struct PrivateMount(TempDir);

impl PrivateMount {
    /// Some kernels allow a user namespace but no mount in it, and a process cannot leave one. So
    /// another process tries first.
    pub(super) fn if_allowed(arguments: &[&str]) -> Option<Self> {
        let probe = Command::new("/proc/self/exe").args(arguments).output();
        probe.ok()?.status.success().then(Self::enter)?.ok()
    }

    /// Moves this process, which must have one thread, to a new mount namespace.
    #[expect(deprecated, reason = "`unshare` is unsound only with the flag `FILES`")]
    pub(super) fn enter() -> io::Result<Self> {
        let directory = tempfile::Builder::new().prefix("conclave-run-").tempdir()?;
        let (user, group) = (geteuid(), getegid());
        match rustix::thread::unshare(UnshareFlags::NEWNS) {
            // In a user namespace, root would lose its access to other users' files.
            Err(_) if !user.is_root() => {
                rustix::thread::unshare(UnshareFlags::NEWUSER | UnshareFlags::NEWNS)?;
                fs::write("/proc/self/setgroups", "deny")?;
                fs::write("/proc/self/uid_map", format!("{0} {0} 1", user.as_raw()))?;
                fs::write("/proc/self/gid_map", format!("{0} {0} 1", group.as_raw()))?;
            }
            result => result?,
        }
        mount_change("/", MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC)?;
        let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
        let mount = |kind| mount("conclave", directory.path(), kind, flags, c"mode=0700");
        // Unlike tmpfs, ramfs is never swapped out.
        mount("ramfs").or_else(|_| mount("tmpfs"))?;
        Ok(Self(directory))
    }

    pub(super) fn clear(&self) -> io::Result<()> {
        fs::read_dir(self.0.path())?.try_for_each(|entry| fs::remove_file(entry?.path()))
    }

    pub(super) fn add(&self, name: &str, content: &[u8]) -> io::Result<PathBuf> {
        let path = self.0.path().join(name);
        File::options().write(true).create_new(true).mode(0o400).open(&path)?.write_all(content)?;
        Ok(path)
    }
}

impl Drop for PrivateMount {
    fn drop(&mut self) {
        let _ = unmount(self.0.path(), UnmountFlags::DETACH);
    }
}

/// A file without a name. Its path leads through this process, so it also works for descendants
/// that close inherited descriptors.
pub(super) fn anonymous_file(name: &str, content: &[u8]) -> io::Result<(OwnedFd, PathBuf)> {
    let mut file = File::from(memfd_create(name, MemfdFlags::CLOEXEC)?);
    file.write_all(content)?;
    fchmod(&file, Mode::RUSR)?;
    let path = fs::canonicalize("/proc/self/fd")?.join(file.as_raw_fd().to_string());
    Ok((file.into(), path))
}
