//! The file operations that differ between Linux and macOS.

#[cfg(target_os = "linux")]
pub(crate) use linux::*;
#[cfg(target_os = "macos")]
pub(crate) use macos::*;

#[cfg(target_os = "linux")]
mod linux {
    use std::fs::File;
    use std::num::NonZeroU64;

    use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};
    pub(crate) use rustix::fs::{fdatasync as sync_data, fsync as sync_directory};

    /// Reserves the first `bytes` of the file, and never shortens it.
    pub(crate) fn allocate(file: &File, bytes: u64) -> rustix::io::Result<()> {
        rustix::io::retry_on_intr(|| fallocate(file, FallocateFlags::empty(), 0, bytes))
    }

    /// Drops clean pages from the page cache; up to the end if `bytes` is 0. This is only a hint.
    /// If it fails, later reads come from the cache.
    pub(crate) fn evict(file: &File, offset: u64, bytes: u64) {
        _ = fadvise(file, offset, NonZeroU64::new(bytes), Advice::DontNeed);
    }

    /// Starts to read into the page cache. This is only a hint.
    pub(crate) fn prefetch(file: &File, offset: u64, bytes: u64) {
        _ = fadvise(file, offset, NonZeroU64::new(bytes), Advice::WillNeed);
    }
}

#[cfg(target_os = "macos")]
mod macos {
    use std::fs::File;

    // A plain `fsync` leaves the data in the drive's cache.
    pub(crate) use rustix::fs::{fcntl_fullfsync as sync_data, fcntl_fullfsync as sync_directory};

    /// The caller writes zeros instead.
    pub(crate) fn allocate(_file: &File, _bytes: u64) -> rustix::io::Result<()> {
        Err(rustix::io::Errno::OPNOTSUPP)
    }

    /// macOS has no such hint.
    pub(crate) fn evict(_file: &File, _offset: u64, _bytes: u64) {}

    pub(crate) fn prefetch(_file: &File, _offset: u64, _bytes: u64) {}
}
