//! Corruption of files while their node is down.

use std::sync::Arc;

use conclave_store::disk::{Disk, MemoryDisk, Open};

use crate::world::Prng;

/// How a file is damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Damage {
    BitFlip,
    Zeros,
    Shorter,
    Gone,
    /// The file reverts to its content in an earlier copy of the disk.
    Older,
}

/// How many bytes [`Damage::Zeros`] overwrites.
const PAGE_BYTES: usize = 4_096;

impl Damage {
    pub(crate) fn random(rng: &mut Prng) -> Self {
        *rng.pick(&[Self::BitFlip, Self::Zeros, Self::Shorter, Self::Gone, Self::Older])
    }

    /// Durably damages a random file. Returns its path, or `None` if nothing changed.
    pub(crate) fn apply(
        self,
        disk: &MemoryDisk,
        older: Option<&MemoryDisk>,
        rng: &mut Prng,
    ) -> Option<String> {
        let files: Vec<_> =
            disk.contents().into_iter().filter(|(_, bytes)| !bytes.is_empty()).collect();
        let (path, bytes) = rng.pick(&files).clone();
        let mut content = bytes.clone();
        let offset =
            usize::try_from(rng.below(bytes.len() as u64)).expect("the offset is below a length");
        match self {
            Self::BitFlip => content[offset] ^= 1 << rng.below(8),
            Self::Zeros => {
                let end = bytes.len().min(offset + PAGE_BYTES);
                content[offset..end].fill(0);
            }
            Self::Shorter => content.truncate(offset),
            Self::Gone => {
                disk.remove(&path).ok()?;
                disk.sync_dir(parent(&path)).ok()?;
                return Some(path);
            }
            Self::Older => {
                let files = older?.contents();
                content = files.into_iter().find(|(old, _)| *old == path)?.1;
            }
        }
        if content == bytes {
            return None;
        }
        write_file(disk, &path, &content);
        Some(path)
    }
}

/// Copies all files of `disk` to a new disk, and syncs them.
pub(crate) fn copy_of(disk: &MemoryDisk) -> MemoryDisk {
    let copy = MemoryDisk::new();
    for (path, bytes) in disk.contents() {
        copy.create_dir(parent(&path)).expect("a new disk accepts a directory");
        write_file(&copy, &path, &bytes);
        copy.sync_dir(parent(&path)).expect("a new disk syncs");
    }
    copy.sync_dir("").expect("a new disk syncs");
    copy
}

fn write_file(disk: &MemoryDisk, path: &str, bytes: &[u8]) {
    let file: Arc<_> = disk.open(path, Open::Any).expect("its directory exists");
    let written = file.set_len(0).and_then(|()| file.write_at(0, bytes)).and_then(|()| file.sync());
    written.expect("a disk without a fault accepts writes");
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk() -> MemoryDisk {
        let disk = MemoryDisk::new();
        disk.create_dir("log").unwrap();
        write_file(&disk, "log/a", b"some bytes");
        disk.sync_dir("log").unwrap();
        disk.sync_dir("").unwrap();
        disk
    }

    #[test]
    fn a_copy_is_durable_and_independent() {
        let disk = disk();
        let copy = copy_of(&disk);
        write_file(&disk, "log/a", b"other bytes");
        copy.power_cut(|| 0);
        assert_eq!(copy.contents(), [("log/a".to_owned(), b"some bytes".to_vec())]);
    }

    #[test]
    fn each_damage_changes_a_file() {
        let older = disk();
        for damage in [Damage::BitFlip, Damage::Zeros, Damage::Shorter, Damage::Gone, Damage::Older]
        {
            let disk = copy_of(&older);
            write_file(&disk, "log/a", b"some newer bytes");
            let before = disk.contents();
            let damaged = damage.apply(&disk, Some(&older), &mut Prng::new(1, 1));
            assert_eq!(damaged.as_deref(), Some("log/a"), "{damage:?}");
            assert_ne!(disk.contents(), before, "{damage:?}");
        }
    }
}
