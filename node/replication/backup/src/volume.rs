//! The file system that holds a directory.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// A measurement of a file system.
#[derive(Debug, Clone, Copy)]
pub struct Volume {
    /// Equal for two directories of one file system.
    pub device: u64,
    /// The space that this user can take; `None` if the file system does not report its size.
    pub available_bytes: Option<u64>,
    /// Whether its type keeps the files on other machines. FUSE can be either, so it does not count.
    pub is_network: bool,
}

impl Volume {
    /// Measures the file system in which `directory` is, or would be created. It blocks while a
    /// network file system is unreachable.
    ///
    /// # Errors
    /// An I/O error.
    pub fn of(directory: &Path) -> io::Result<Self> {
        let directory = std::path::absolute(directory)?;
        let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(&directory);
        let (space, kind) = (rustix::fs::statvfs(existing)?, rustix::fs::statfs(existing)?.f_type);
        let available_bytes = space.f_bavail.saturating_mul(space.f_frsize);
        Ok(Self {
            device: existing.metadata()?.dev(),
            available_bytes: (space.f_blocks > 0).then_some(available_bytes),
            is_network: NETWORK_TYPES.contains(&(kind as u32)),
        })
    }
}

/// The magic numbers in `statfs(2)` of NFS, SMB, CIFS, SMB 2, CephFS, OpenAFS, kAFS and Lustre.
const NETWORK_TYPES: [u32; 8] =
    [0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42, 0x00c3_6400, 0x5346_414f, 0x6b41_4653, 0x0bd0_0bd0];
