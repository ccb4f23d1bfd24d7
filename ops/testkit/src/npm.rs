//! The locked npm packages of a directory.

use std::path::Path;
use std::process::Command;
use std::{fs, io};

use crate::programs::{program, run};

/// Whether `node_modules` was installed from the directory's current lock file.
pub fn has_node_modules(directory: &Path) -> bool {
    fs::read(directory.join(INSTALLED)).ok() == fs::read(directory.join(LOCK)).ok()
}

/// Installs `node_modules`, without running the packages' scripts.
///
/// # Errors
/// npm fails.
pub fn install_node_modules(directory: &Path) -> io::Result<()> {
    let mut npm = Command::new(program("npm"));
    run(npm.args(["ci", "--ignore-scripts", "--no-audit"]).current_dir(directory))?;
    fs::copy(directory.join(LOCK), directory.join(INSTALLED)).map(drop)
}

const LOCK: &str = "package-lock.json";
const INSTALLED: &str = "node_modules/.installed";
