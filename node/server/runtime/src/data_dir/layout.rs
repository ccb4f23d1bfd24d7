//! The files that make up a node's data, and the marker file that exists while the `initialize`
//! requests of its first start are unfinished.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::Context;
use conclave_store::disk::{Disk, Open};
use conclave_store::identity::IdentityStore;

use crate::files::{make_private_dir, write_private};

/// The node's own files and directories in `data_dir`, without any that an operator added. `node`,
/// which holds the identity, comes last.
pub(crate) fn parts_in(data_dir: &Path) -> Vec<&'static str> {
    let exists = |part: &&str| fs::symlink_metadata(data_dir.join(part)).is_ok();
    PARTS.into_iter().filter(exists).collect()
}

/// The first unused `set-aside-N` directory.
pub(crate) fn next_aside(data_dir: &Path) -> anyhow::Result<PathBuf> {
    let free = (1..=ASIDES_MAX)
        .map(|number| data_dir.join(format!("set-aside-{number}")))
        .find(|path| fs::symlink_metadata(path).is_err());
    free.with_context(|| {
        format!("{} holds {ASIDES_MAX} sets of old data; delete some", data_dir.display())
    })
}

/// Moves the node's files and directories to `aside`, one at a time. The identity goes last, so
/// that a node whose move was interrupted does not start as a new one.
pub(crate) fn set_aside(data_dir: &Path, aside: &Path, parts: &[&str]) -> anyhow::Result<()> {
    make_private_dir(aside)?;
    for part in parts {
        let to = aside.join(part);
        if let Some(parent) = to.parent() {
            make_private_dir(parent)?;
        }
        fs::rename(data_dir.join(part), &to).with_context(|| {
            format!("moving {part} to {}; run `conclaved rejoin`", aside.display())
        })?;
        for directory in
            [data_dir.join(part).parent(), to.parent(), Some(data_dir)].into_iter().flatten()
        {
            File::open(directory)?.sync_all()?;
        }
    }
    Ok(())
}

/// Marks a new tiebreaker's directory, and refuses a member whose role has changed. A tiebreaker
/// must not start to accept keys because of a mistake in its configuration.
pub(crate) fn check_role(
    data_dir: &Path,
    is_member: bool,
    is_tiebreaker: bool,
) -> anyhow::Result<()> {
    let marker = data_dir.join(TIEBREAKER_MARKER);
    if marker.try_exists()? == is_tiebreaker {
        return Ok(());
    }
    anyhow::ensure!(
        !is_member,
        "`tiebreaker` cannot change after a node has joined: restore the setting, or {REJOIN_ADVICE}"
    );
    if !is_tiebreaker {
        return Ok(fs::remove_file(&marker)?);
    }
    make_private_dir(&data_dir.join("node"))?;
    write_private(&marker, b"")
}

/// Refuses a directory that has lost its identity or key. A member that started as a new node would
/// forget its votes and acknowledged entries.
pub(super) fn check_complete(disk: &dyn Disk, identities: &IdentityStore) -> anyhow::Result<()> {
    if identities.load().is_some() {
        anyhow::ensure!(
            disk.open(NODE_KEY, Open::Existing).is_ok(),
            "{NODE_KEY} is missing, and the peers identify this node by that key: restore the file, or {REJOIN_ADVICE}"
        );
        return Ok(());
    }
    for directory in ["log", "snapshots", "state"] {
        let files = disk.list(directory).unwrap_or_default();
        anyhow::ensure!(
            files.is_empty(),
            "node/identity is missing, but {directory}/ exists, so this node belongs to a cluster: restore the file, or {REJOIN_ADVICE}"
        );
    }
    Ok(())
}

/// Creates the marker file. Until it is removed, starting the node deletes its data.
pub(crate) fn write_first_start_marker(data_dir: &Path) -> anyhow::Result<()> {
    let text = "While this file exists, starting the node deletes its data.\n";
    // Only its existence matters, and a temporary file would make the directory look used.
    let written = fs::write(data_dir.join(FIRST_START_MARKER), text);
    written.and_then(|()| File::open(data_dir)?.sync_all()).context("writing the marker file")
}

pub(crate) fn remove_first_start_marker(data_dir: &Path) -> anyhow::Result<()> {
    let removed = fs::remove_file(data_dir.join(FIRST_START_MARKER));
    removed.and_then(|()| File::open(data_dir)?.sync_all()).context("deleting the marker file")
}

/// Deletes the node's data if the marker exists. The caller holds the directory's lock.
pub(crate) fn discard_unfinished_first_start(data_dir: &Path) -> anyhow::Result<()> {
    if !data_dir.join(FIRST_START_MARKER).try_exists()? {
        return Ok(());
    }
    tracing::warn!("setup, an import or the first start did not finish; discarding the data");
    for part in parts_in(data_dir) {
        let path = data_dir.join(part);
        let removed =
            if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.with_context(|| format!("deleting {}", path.display()))?;
        File::open(path.parent().unwrap_or(data_dir))?.sync_all()?;
    }
    remove_first_start_marker(data_dir)
}

/// The file in which `conclaved rejoin --token` leaves its token. The next start uses it once.
pub const TOKEN_FILE: &str = "join-token";
/// The advice in the error message of a node that has lost its identity, votes or log.
pub(super) const REJOIN_ADVICE: &str = "rejoin the node with `conclaved rejoin --config FILE` or, if the quorum is lost, see `conclaved recover`";
pub(crate) const FIRST_START_MARKER: &str = "unfinished-first-start";
pub(crate) const TICKETS: &str = "tickets";
const ASIDES_MAX: u32 = 1_000;
const NODE_KEY: &str = "tls/node.key";
const PARTS: [&str; 10] = [
    TICKETS,
    "log",
    "snapshots",
    "state",
    "state.damaged",
    "state.damage",
    NODE_KEY,
    "tls/node.crt",
    "tls/ca.crt",
    "node",
];
/// Exists on a node that joined as a tiebreaker.
pub(crate) const TIEBREAKER_MARKER: &str = "node/tiebreaker";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_nodes_own_files_are_set_aside_and_never_over_older_ones() {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let data_dir = temporary.path();
        for round in 1..=2 {
            for file in ["log/mark", "node/identity", "tls/node.key", "tls/api.crt", "state/db"] {
                let path = data_dir.join(file);
                fs::create_dir_all(path.parent().expect("it has one")).expect("writable");
                fs::write(path, round.to_string()).expect("writable");
            }
            let aside = next_aside(data_dir).expect("a free name");
            set_aside(data_dir, &aside, &parts_in(data_dir)).expect("movable");
            assert!(parts_in(data_dir).is_empty());
            for file in ["log/mark", "node/identity", "tls/node.key", "state/db"] {
                let kept = data_dir.join(format!("set-aside-{round}")).join(file);
                assert_eq!(fs::read_to_string(kept).expect("readable"), round.to_string());
            }
        }
        assert!(data_dir.join("tls/api.crt").exists(), "the public listener's stays");
        let bytes = crate::files::bytes_in(&data_dir.join("set-aside-1")).expect("readable");
        assert!(bytes >= 4 * 512, "{bytes}");
    }

    #[test]
    fn an_interrupted_move_can_be_resumed() {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let data_dir = temporary.path();
        for file in ["log/mark", "node/identity"] {
            let path = data_dir.join(file);
            fs::create_dir_all(path.parent().expect("it has one")).expect("writable");
            fs::write(path, "1").expect("writable");
        }
        set_aside(data_dir, &next_aside(data_dir).expect("free"), &["log"]).expect("movable");
        assert_eq!(parts_in(data_dir), ["node"]);
        set_aside(data_dir, &next_aside(data_dir).expect("free"), &parts_in(data_dir))
            .expect("movable");
        assert!(data_dir.join("set-aside-2/node/identity").exists());
    }
}
