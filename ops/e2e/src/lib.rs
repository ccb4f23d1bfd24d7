//! End-to-end tests of the built programs.
//!
//! The tests in `tests/` use `conclaved` and `conclave` as a user would, and link none of their code.
//! Build both first: `cargo build -p conclave-server -p conclave-cli`.

mod api;
mod cluster;
mod database;

use std::path::{Path, PathBuf};
use std::process::Command;

pub use api::Api;
pub use cluster::{Cluster, Node};

/// The path of a program of this workspace.
///
/// # Panics
/// If it has not been built.
pub fn built(name: &str) -> PathBuf {
    let test = std::env::current_exe().expect("the test has a path");
    let program = test.ancestors().nth(2).expect("tests are in PROFILE/deps").join(name);
    assert!(program.exists(), "{} is missing: run cargo build --workspace", program.display());
    program
}

/// A path relative to the root of the repository.
pub fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

/// Runs a command and returns its standard output, without trailing white space.
///
/// # Panics
/// With the command's output, if it fails.
#[track_caller]
pub fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|out| String::from_utf8_lossy(out));
    assert!(output.status.success(), "{command:?}: {}\n{stdout}{stderr}", output.status);
    stdout.trim_end().to_owned()
}

/// Sends a signal, such as `KILL`, to a process. A process that has exited is ignored.
pub fn signal(pid: u32, name: &str) {
    let _ = Command::new("sh").args(["-c", &format!("kill -s {name} {pid}")]).output();
}
