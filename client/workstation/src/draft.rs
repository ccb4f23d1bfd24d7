//! A secret that is open in an editor.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Map, Value};
use tempfile::TempDir;

use crate::{Error, files};

/// A file in a private directory. Dropping it also deletes the editor's backup files there.
pub struct Draft {
    directory: TempDir,
    file: PathBuf,
}

impl Draft {
    /// A writable directory whose files are stored in memory.
    pub fn memory_directory() -> Option<PathBuf> {
        let runtime = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
        let mut candidates = runtime.into_iter().chain(["/dev/shm".into(), std::env::temp_dir()]);
        let is_writable =
            |path: &Path| rustix::fs::access(path, rustix::fs::Access::WRITE_OK).is_ok();
        candidates.find(|path| is_in_memory(path) && is_writable(path))
    }

    /// Creates the file `name` in a new directory below `parent`.
    pub fn new(parent: &Path, name: &str, text: &str) -> Result<Self, Error> {
        let directory = tempfile::Builder::new()
            .prefix("conclave-edit-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)
            .map_err(Error::file(parent))?;
        let file = directory.path().join(name);
        files::write_private(&file, text.as_bytes())?;
        Ok(Self { directory, file })
    }

    /// The command that opens the draft. `editor` is a shell command, as for Git.
    pub fn command(&self, editor: &str) -> Command {
        let mut command = Command::new("sh");
        command.arg("-c").arg(format!("exec {editor} \"$@\"")).arg("sh");
        if editor.split_whitespace().next().is_some_and(is_vim) {
            // Vim otherwise copies text to its swap, history, undo and backup files.
            command.args(["-n", "-i", "NONE", "-c", "set noundofile nobackup nowritebackup"]);
        }
        command.arg(&self.file);
        command
    }

    /// The current text.
    pub fn read(&self) -> Result<String, Error> {
        files::read_text(&self.file)?.ok_or_else(|| Error("the draft was deleted".into()))
    }

    /// Leaves the file in place, and returns its path.
    pub fn keep(self) -> PathBuf {
        let _ = self.directory.keep();
        self.file
    }
}

/// Applies the changes between `base` and `ours` to `theirs`. Returns the keys whose value in
/// `theirs` this replaced although it differs from `known`, and records those values in `known`.
pub fn merge(
    base: &Map<String, Value>,
    ours: &Map<String, Value>,
    known: &mut Map<String, Value>,
    theirs: &mut Map<String, Value>,
) -> Vec<String> {
    let keys = BTreeSet::from_iter(base.keys().chain(ours.keys()));
    let mut conflicts = Vec::new();
    for key in keys.into_iter().filter(|key| base.get(*key) != ours.get(*key)) {
        let replaced = match ours.get(key) {
            Some(value) => theirs.insert(key.clone(), value.clone()),
            None => theirs.remove(key),
        };
        if ![known.get(key), ours.get(key)].contains(&replaced.as_ref()) {
            conflicts.push(key.clone());
            known.remove(key);
            known.extend(replaced.map(|value| (key.clone(), value)));
        }
    }
    conflicts
}

/// Follows links, because `vi` and `editor` are often Vim.
fn is_vim(program: &str) -> bool {
    let search = std::env::var_os("PATH").unwrap_or_default();
    let real =
        std::env::split_paths(&search).find_map(|it| fs::canonicalize(it.join(program)).ok());
    let names = [real.as_deref(), Some(Path::new(program))].map(|path| path?.file_stem()?.to_str());
    names.iter().any(|name| matches!(name, Some("vim" | "nvim" | "gvim" | "mvim")))
}

/// Whether the file system is Linux's tmpfs.
fn is_in_memory(path: &Path) -> bool {
    cfg!(target_os = "linux") && rustix::fs::statfs(path).is_ok_and(|it| it.f_type == 0x0102_1994)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merge_loses_no_change_without_reporting_it() {
        let version = |n: u8| Map::from_iter((n > 0).then(|| ("K".to_owned(), n.into())));
        for [base, ours, theirs] in (0..64).map(|n| [n & 3, (n >> 2) & 3, n >> 4]) {
            let (mut merged, mut known) = (version(theirs), version(base));
            let conflicts = merge(&version(base), &version(ours), &mut known, &mut merged);
            assert_eq!(known, version(if conflicts.is_empty() { base } else { theirs }));
            assert_eq!(merged, version(if ours == base { theirs } else { ours }));
            assert_eq!(conflicts.is_empty(), ours == base || theirs == base || ours == theirs);
        }
    }
}
