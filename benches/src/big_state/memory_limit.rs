//! Limits a node's memory with a control group, where the machine allows it.
//!
//! The group is a child of this program's group. Creating it needs delegation with cgroup v2, and
//! write permission with v1. The limit includes the page cache, which the kernel reclaims.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How a node's memory is limited.
pub(crate) enum MemoryLimit {
    /// The kernel enforces the limit.
    Cgroup(Cgroup),
    /// The limit is only compared with the samples.
    Measured,
}

/// A control group. Dropping it removes the group.
pub(crate) struct Cgroup {
    directory: PathBuf,
    version: u8,
}

impl MemoryLimit {
    /// Creates a control group with this limit, or falls back to [`Self::Measured`].
    pub(crate) fn new(name: &str, bytes: u64) -> Self {
        let name = format!("conclave-{}-{name}", std::process::id());
        Cgroup::make(&name, bytes).map_or(Self::Measured, Self::Cgroup)
    }

    /// A description for the report.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Cgroup(group) if group.version == 2 => "cgroup v2, memory.max",
            Self::Cgroup(_) => "cgroup v1, memory.limit_in_bytes",
            Self::Measured => "not enforced, only compared",
        }
    }

    /// A process joins the group by writing its ID to this file.
    pub(crate) fn procs_file(&self) -> Option<PathBuf> {
        match self {
            Self::Cgroup(group) => Some(group.directory.join("cgroup.procs")),
            Self::Measured => None,
        }
    }

    /// How often the group reached its limit and pages were reclaimed.
    pub(crate) fn hits(&self) -> u64 {
        let Self::Cgroup(group) = self else { return 0 };
        let text = |file| fs::read_to_string(group.directory.join(file)).unwrap_or_default();
        let number = match group.version {
            1 => text("memory.failcnt").trim().parse().ok(),
            _ => text("memory.events")
                .lines()
                .find_map(|line| line.strip_prefix("max ")?.trim().parse().ok()),
        };
        number.unwrap_or(0)
    }
}

impl Cgroup {
    fn make(name: &str, bytes: u64) -> Option<Self> {
        let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
        groups.lines().find_map(|line| {
            let mut fields = line.splitn(3, ':');
            let (_, controllers, path) = (fields.next()?, fields.next()?, fields.next()?);
            let path = path.trim_start_matches('/');
            let (root, version, file) = match controllers {
                "" => ("/sys/fs/cgroup", 2, "memory.max"),
                "memory" => ("/sys/fs/cgroup/memory", 1, "memory.limit_in_bytes"),
                _ => return None,
            };
            let directory = Path::new(root).join(path).join(name);
            fs::create_dir(&directory).ok()?;
            let group = Self { directory, version };
            fs::write(group.directory.join(file), bytes.to_string()).ok()?;
            Some(group)
        })
    }
}

impl Drop for Cgroup {
    /// Retries, because processes that were just killed may still be in the group.
    fn drop(&mut self) {
        for _ in 0..REMOVE_TRIES_MAX {
            if fs::remove_dir(&self.directory).is_ok() {
                return;
            }
            std::thread::sleep(REMOVE_INTERVAL);
        }
    }
}

const REMOVE_TRIES_MAX: u32 = 100;
const REMOVE_INTERVAL: Duration = Duration::from_millis(20);
