//! Follows a node's snapshots by listing its `snapshots` directory.

use std::path::Path;

/// The content of that directory at one moment.
#[derive(Default)]
pub(crate) struct Snapshots {
    /// A snapshot is being written.
    pub(crate) in_progress: bool,
    /// The last log index of the newest snapshot; 0 if there is none.
    pub(crate) newest: u64,
}

impl Snapshots {
    /// Lists the snapshots in the data directory `data`.
    pub(crate) fn of(data: &Path) -> Self {
        let mut found = Self::default();
        let Ok(files) = std::fs::read_dir(data.join("snapshots")) else { return found };
        for file in files.flatten() {
            let name = file.file_name();
            let name = name.to_string_lossy();
            found.in_progress |= name.ends_with(".tmp");
            if let Some(index) = parse(&name) {
                found.newest = found.newest.max(index);
            }
        }
        found
    }
}

/// The index in `INDEX-SEQUENCE.snapshot`.
fn parse(name: &str) -> Option<u64> {
    name.strip_suffix(".snapshot")?.split('-').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_and_an_unfinished_snapshot_are_detected() {
        let data = tempfile::tempdir().expect("a folder");
        assert_eq!(Snapshots::of(data.path()).newest, 0);
        let folder = data.path().join("snapshots");
        std::fs::create_dir(&folder).expect("made");
        for name in ["00000000000000000042-00000000000000000003.snapshot", "x.damaged", "4.tmp"] {
            std::fs::write(folder.join(name), "").expect("written");
        }
        let found = Snapshots::of(data.path());
        assert!(found.in_progress);
        assert_eq!(found.newest, 42);
    }
}
