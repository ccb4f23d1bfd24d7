//! Kinds of corruption, and the files that they apply to.

use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::files;
use crate::seed::Seed;

/// What happens to a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    BitFlip,
    ZeroedPage,
    Truncation,
    Swapped,
    Deleted,
    OldCopy,
}

/// A kind of file in the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    /// Log segments, which hold entries and votes.
    Log,
    Mark,
    State,
    Snapshot,
    Identity,
}

impl Fault {
    pub(super) const ALL: [Self; 6] = [
        Self::BitFlip,
        Self::ZeroedPage,
        Self::Truncation,
        Self::Swapped,
        Self::Deleted,
        Self::OldCopy,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::BitFlip => "bit flip",
            Self::ZeroedPage => "zeroed page",
            Self::Truncation => "truncation",
            Self::Swapped => "swapped file",
            Self::Deleted => "deleted file",
            Self::OldCopy => "older copy",
        }
    }

    /// Corrupts a random file of `target` in `data`, and returns a description. `older` is an
    /// earlier copy of `data`.
    pub(super) fn apply(
        self,
        target: Target,
        data: &Path,
        older: &Path,
        seed: &mut Seed,
    ) -> anyhow::Result<String> {
        if matches!(self, Self::Deleted | Self::OldCopy) && seed.below(3) == 0 {
            return self.apply_to_directory(target, data, older, seed);
        }
        let found = target.files(data)?;
        anyhow::ensure!(!found.is_empty(), "no file of {target:?}: invalid run");
        let file = seed.pick(&found);
        let name = file.strip_prefix(data)?.display().to_string();
        let used = files::used_bytes(file)?.max(1);
        let offset = seed.next() % used;
        match self {
            Self::BitFlip => files::flip_bit(file, offset, u32::try_from(seed.next() % 8)?)?,
            Self::ZeroedPage => files::zero_page(file, offset)?,
            Self::Truncation => files::truncate(file, offset)?,
            Self::Deleted => std::fs::remove_file(file)?,
            Self::Swapped => {
                let other = pick_other(file, data, seed)?;
                files::swap(file, &other)?;
                return Ok(format!("{name} swapped with {}", other.strip_prefix(data)?.display()));
            }
            Self::OldCopy => {
                let copy = older.join(file.strip_prefix(data)?);
                // A file that did not exist at the time of the copy is deleted.
                match copy.exists() {
                    true => files::copy_file(&copy, file)?,
                    false => std::fs::remove_file(file)?,
                }
            }
        }
        Ok(format!("{} of {name} at {offset} of {used}", self.name()))
    }

    /// Deletes or rolls back a whole directory.
    fn apply_to_directory(
        self,
        target: Target,
        data: &Path,
        older: &Path,
        seed: &mut Seed,
    ) -> anyhow::Result<String> {
        let directory = seed.pick(target.directories());
        let path = data.join(directory);
        if self == Self::OldCopy && older.join(directory).exists() {
            files::replace_directory(&path, &older.join(directory))?;
        } else if path.exists() {
            std::fs::remove_dir_all(&path)?;
        }
        Ok(format!("{} of the directory {directory}/", self.name()))
    }
}

impl Target {
    pub(super) const ALL: [Self; 5] =
        [Self::Log, Self::Mark, Self::State, Self::Snapshot, Self::Identity];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Log => "log and votes",
            Self::Mark => "mark",
            Self::State => "state",
            Self::Snapshot => "snapshot",
            Self::Identity => "identity",
        }
    }

    fn directories(self) -> &'static [&'static str] {
        match self {
            Self::Log | Self::Mark => &["log"],
            Self::State => &["state"],
            Self::Snapshot => &["snapshots"],
            Self::Identity => &["node", "tls"],
        }
    }

    fn files(self, data: &Path) -> anyhow::Result<Vec<PathBuf>> {
        let mut found = Vec::new();
        for directory in self.directories() {
            for path in files::list(&data.join(directory))? {
                let is_mark = path.file_name().is_some_and(|name| name == "mark");
                let used = files::used_bytes(&path)? > 0;
                let fits = match self {
                    // The spare segment is all zeros, so it holds nothing to corrupt.
                    Self::Log => !is_mark && used,
                    Self::Mark => is_mark,
                    _ => used,
                };
                if fits {
                    found.push(path);
                }
            }
        }
        Ok(found)
    }
}

/// Picks another file to swap with, from the same directory if possible.
fn pick_other(file: &Path, data: &Path, seed: &mut Seed) -> anyhow::Result<PathBuf> {
    let others = |directory: &Path| -> anyhow::Result<Vec<PathBuf>> {
        let found = files::list(directory)?.into_iter();
        Ok(found.filter(|other| other != file && !other.ends_with("lock")).collect())
    };
    let near = others(file.parent().context("the file has no directory")?)?;
    let all = if near.is_empty() { others(data)? } else { near };
    Ok(seed.pick(&all).clone())
}
