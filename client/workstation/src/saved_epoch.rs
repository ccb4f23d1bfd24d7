//! Carries the newest epoch of each cluster from one command to the next.

use std::path::{Path, PathBuf};

use conclave_sdk::SeenEpoch;

use crate::files::{read_text, write_private};

/// A [`SeenEpoch`] with a cache file. The default has no file.
#[derive(Debug, Default)]
pub struct SavedEpoch {
    file: Option<PathBuf>,
    loaded: String,
    seen: SeenEpoch,
}

impl SavedEpoch {
    /// Loads the epochs that earlier commands saw, at any address.
    pub fn load(cache: &Path) -> Self {
        let (file, seen) = (cache.join("epochs"), SeenEpoch::default());
        seen.raise(&read_text(&file).ok().flatten().unwrap_or_default());
        Self { file: Some(file), loaded: seen.export().unwrap_or_default(), seen }
    }

    /// The epoch for this command's clients.
    pub fn seen(&self) -> SeenEpoch {
        self.seen.clone()
    }

    /// Saves any change. A read-only home directory must not fail the command.
    pub fn save(&self) {
        let current = self.seen.export().unwrap_or_default();
        let Some(file) = self.file.as_ref().filter(|_| current != self.loaded) else { return };
        // Other commands may have saved their changes meanwhile.
        let (saved, merged) =
            (read_text(file).ok().flatten().unwrap_or_default(), SeenEpoch::default());
        let has = |text: &str, line: &str| text.lines().any(|it| it == line);
        let kept = saved.lines().filter(|line| has(&current, line) || !has(&self.loaded, line));
        let added = current.lines().filter(|line| !has(&self.loaded, line));
        kept.chain(added).for_each(|line| merged.raise(line));
        drop(write_private(file, merged.export().unwrap_or_default().as_bytes()));
    }
}
