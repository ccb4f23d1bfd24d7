//! Keeps a command from leaving files in a data directory that the node's own user cannot read.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Checks that this process is the user that runs the node. Every command that writes to a data
/// directory calls this before it creates any file, including a log.
///
/// # Errors
/// Root would write to another user's directory, or another user's files there are unreadable.
pub fn check_owner(data_dir: &Path) -> anyhow::Result<()> {
    let user = rustix::process::geteuid();
    for part in PARTS.map(|part| data_dir.join(part)) {
        let Ok(found) = fs::metadata(&part) else { continue };
        let is_denied = |error: io::Error| error.kind() == io::ErrorKind::PermissionDenied;
        if found.uid() != user.as_raw() && File::open(&part).is_err_and(is_denied) {
            return Err(refusal(data_dir, &part, found.uid()));
        }
    }
    match user.is_root().then(|| other_owner(data_dir)).flatten() {
        Some(owner) => Err(refusal(data_dir, data_dir, owner)),
        None => Ok(()),
    }
}

/// The user whom files that root creates in this directory would lock out.
fn other_owner(data_dir: &Path) -> Option<u32> {
    let owner_of = |part| Some(fs::metadata(data_dir.join(part)).ok()?.uid());
    let owner = PARTS.into_iter().find_map(owner_of).or_else(|| {
        // The owner of an empty volume that others may write to need not be the node's user.
        let directory = fs::metadata(data_dir).ok()?;
        (directory.mode() & SHARED == 0).then(|| directory.uid())
    })?;
    // Network file systems can give root's files to another user.
    let new_file = || tempfile::tempfile_in(data_dir)?.metadata();
    (owner != 0 && !new_file().is_ok_and(|file| file.uid() == owner)).then_some(owner)
}

fn refusal(data_dir: &Path, owned: &Path, owner: u32) -> anyhow::Error {
    let (owner, user) = (name_of(owner), name_of(rustix::process::geteuid().as_raw()));
    anyhow::anyhow!(
        "{} belongs to the user {owner}, but this command runs as {user}; repeat it with \
         `sudo -u '{owner}'` or, if {user} is to run the node, run `sudo chown -R {} '{}'` first",
        owned.display(),
        user.trim_start_matches('#'),
        data_dir.display()
    )
}

/// A user's name, or the ID as `sudo` accepts it.
fn name_of(id: u32) -> String {
    let (users, id) = (fs::read_to_string("/etc/passwd").unwrap_or_default(), id.to_string());
    let entry = users.lines().find(|line| line.split(':').nth(2) == Some(id.as_str()));
    entry.and_then(|line| line.split(':').next()).map_or_else(|| format!("#{id}"), str::to_owned)
}

/// The directories of a node's data.
const PARTS: [&str; 5] = ["node", "log", "snapshots", "state", "tls"];

/// The mode bits that let the group or everyone write.
const SHARED: u32 = 0o022;
