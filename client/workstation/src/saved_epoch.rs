//! Carries the newest epoch of a cluster from one command to the next.

use std::fs;
use std::path::{Path, PathBuf};

use conclave_sdk::SeenEpoch;

use crate::files::{hash, read_text, write_private};

/// A [`SeenEpoch`] with one cache file for each address, so that a server affects only the addresses
/// with which it is used. The default has no files.
#[derive(Debug, Default)]
pub struct SavedEpoch {
    /// Each file, and what it held at the start.
    files: Vec<(PathBuf, Option<String>)>,
    seen: SeenEpoch,
}

impl SavedEpoch {
    /// Loads the newest epoch that was seen with any of `addresses`.
    pub fn load(cache: &Path, addresses: &[String]) -> Self {
        let mut saved = Self::default();
        for address in addresses {
            let file = cache.join("epochs").join(hash(address.trim_end_matches('/')));
            let text = read_text(&file).ok().flatten();
            saved.seen.raise(text.as_deref().unwrap_or_default());
            saved.files.push((file, text));
        }
        saved
    }

    /// The epoch for this command's clients.
    pub fn seen(&self) -> SeenEpoch {
        self.seen.clone()
    }

    /// Saves any change. A read-only home directory must not fail the command.
    pub fn save(&self) {
        let current = self.seen.export();
        for (file, _) in self.files.iter().filter(|(_, loaded)| *loaded != current) {
            match &current {
                Some(text) => drop(write_private(file, text.as_bytes())),
                None => drop(fs::remove_file(file)),
            }
        }
    }
}
