//! Asks git whether it tracks a file, without running anything that the repository names.
//!
//! A repository is not trusted, and its configuration can name programs: an archive can contain a
//! `.git` directory, and a commit can contain a bare repository.

use std::env;
use std::ffi::OsString;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::Error;

/// Whether `file`, an absolute path, is in the index of the nearest repository above it.
///
/// # Errors
/// There is a repository, but git is missing or cannot read it.
pub fn is_tracked(file: &Path) -> Result<bool, Error> {
    // Git's own search would stop at a committed bare repository, which tracks nothing.
    let root = file.ancestors().skip(1).find(|it| it.join(".git").exists());
    let Some((root, name)) = root.and_then(|it| Some((it, file.strip_prefix(it).ok()?))) else {
        return Ok(false);
    };
    // The file system may ignore case.
    let mut pattern = OsString::from(":(literal,icase)");
    pattern.push(name);
    let output = git().current_dir(root).args(["ls-files", "--"]).arg(pattern).output();
    match output.map_err(|error| Error(format!("cannot run git: {error}")))? {
        output if output.status.success() => Ok(!output.stdout.is_empty()),
        _ => Err(Error(format!("git cannot read the repository in {}", root.display()))),
    }
}

/// A git command for the repository in its working directory.
fn git() -> Command {
    let mut command = Command::new("git");
    // Inside a hook, these select another repository or index.
    for (name, _) in env::vars_os().filter(|it| it.0.as_encoded_bytes().starts_with(b"GIT_")) {
        command.env_remove(name);
    }
    // A relative directory would find a program in the repository. So would an empty `PATH`.
    let path = env::var_os("PATH").unwrap_or_default();
    let absolute = env::join_paths(env::split_paths(&path).filter(|it| it.is_absolute()));
    command.env("PATH", absolute.ok().filter(|it| !it.is_empty()).unwrap_or("/usr/bin".into()));
    // Reading the index can start a file system monitor, and fetch the objects of a partial clone.
    command.env("GIT_ALLOW_PROTOCOL", "").env("GIT_NO_LAZY_FETCH", "1");
    command.args(["--no-pager", "--git-dir=.git", "--work-tree=.", "-c", "core.fsmonitor="]);
    command.args(["-c", "core.hooksPath=/dev/null"]).stdin(Stdio::null());
    command
}
