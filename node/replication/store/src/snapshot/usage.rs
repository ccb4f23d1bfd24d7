//! Measures the space that snapshots take, and frees it.

use std::io;

use super::{DIRECTORY, Name, SnapshotStore, writer};
use crate::disk::Open;

/// The sizes of the snapshot files.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SnapshotBytes {
    /// The last log index in the newest snapshot.
    pub(crate) newest_index: u64,
    pub(crate) newest: u64,
    pub(crate) older: u64,
    /// The largest file that is still being written.
    pub(crate) unfinished: u64,
}

impl SnapshotStore {
    /// Deletes the snapshots before the newest verified one.
    pub fn remove_older(&self) {
        let mut catalogue = self.catalogue();
        let Some(newest) = catalogue.verified.last().copied() else { return };
        catalogue.verified.retain(|name| *name == newest);
        for name in catalogue.names.extract_if(.., |name| *name < newest) {
            self.remove(&name.path());
        }
    }

    /// Deletes every snapshot durably. **The state must be durable until another one is stored.**
    ///
    /// The log may not reach back to an older snapshot, so none outlasts the newest, even if the
    /// power is cut.
    ///
    /// # Errors
    /// Any I/O error. A snapshot may then remain, so the log must not be purged.
    pub fn danger_remove_all(&self) -> io::Result<()> {
        let mut catalogue = self.catalogue();
        // Earlier removals were not synced, and the catalogue omits those that failed.
        self.disk.sync_dir(DIRECTORY)?;
        for name in self.disk.list(DIRECTORY)?.iter().filter_map(|file| Name::parse(file)) {
            self.disk.remove(&name.path())?;
            catalogue.names.remove(&name);
            catalogue.verified.remove(&name);
            self.disk.sync_dir(DIRECTORY)?;
        }
        Ok(())
    }

    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.disk.reserve_bytes()
    }

    pub(crate) fn bytes(&self) -> io::Result<SnapshotBytes> {
        let mut sizes = SnapshotBytes::default();
        for file in self.disk.list(DIRECTORY)? {
            let opened = self.disk.open(&format!("{DIRECTORY}/{file}"), Open::Existing);
            // The file was renamed or deleted meanwhile, or its next reader reports the fault.
            let Ok(bytes) = opened.and_then(|file| file.len()) else { continue };
            if let Some(name) = Name::parse(&file) {
                sizes.older += std::mem::replace(&mut sizes.newest, bytes);
                sizes.newest_index = name.index;
            } else if file.ends_with(writer::SUFFIX) {
                sizes.unfinished = sizes.unfinished.max(bytes);
            }
        }
        Ok(sizes)
    }
}
