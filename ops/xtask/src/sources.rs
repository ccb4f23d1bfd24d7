//! The source files of a working tree, including uncommitted changes.

use std::path::Path;
use std::process::Command;

/// The relative paths of all files that Git does not ignore, sorted.
///
/// # Errors
/// `root` is not a Git working tree.
pub(crate) fn list(root: &Path) -> anyhow::Result<Vec<String>> {
    let mut git = Command::new("git");
    git.current_dir(root).args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
    let output = git.output()?;
    anyhow::ensure!(output.status.success(), "git: {}", String::from_utf8_lossy(&output.stderr));
    let mut files = Vec::from_iter(String::from_utf8(output.stdout)?.split('\0').map(String::from));
    files.retain(|file| root.join(file).is_file());
    files.sort();
    Ok(files)
}
