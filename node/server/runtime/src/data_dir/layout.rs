//! The files that make up a node's data, and the marker file that exists while the `initialize`
//! requests of its first start are unfinished.

use std::fs::{self, File};
use std::path::Path;

use anyhow::Context;
use conclave_store::disk::{Disk, Open};
use conclave_store::identity::IdentityStore;

use crate::files::write_private;

/// The node's own files and directories in `data_dir`, without any that an operator added. `node`,
/// which holds the identity, comes last.
pub(crate) fn parts_in(data_dir: &Path) -> Vec<&'static str> {
    let exists = |part: &&str| fs::symlink_metadata(data_dir.join(part)).is_ok();
    PARTS.into_iter().filter(exists).collect()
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
    write_private(&data_dir.join(FIRST_START_MARKER), text.as_bytes())
}

pub(crate) fn remove_first_start_marker(data_dir: &Path) -> anyhow::Result<()> {
    let removed = fs::remove_file(data_dir.join(FIRST_START_MARKER));
    removed.and_then(|()| File::open(data_dir)?.sync_all()).context("deleting the marker file")
}

/// Deletes the node's data if the marker exists. The caller holds the directory's lock.
pub(super) fn discard_unfinished_first_start(data_dir: &Path) -> anyhow::Result<()> {
    if !data_dir.join(FIRST_START_MARKER).try_exists()? {
        return Ok(());
    }
    tracing::warn!("the last start did not finish its `initialize` requests; discarding its data");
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
const FIRST_START_MARKER: &str = "unfinished-first-start";
const NODE_KEY: &str = "tls/node.key";
const PARTS: [&str; 9] = [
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
