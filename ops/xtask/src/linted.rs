//! The build of the development tasks. Clippy's driver compiles our crates, so one pass both builds
//! and lints them.
//!
//! Cargo keeps these artifacts apart from those of a plain `cargo test` and of `cargo xtask dev`,
//! and shares the dependencies with them.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::marked::TestProgram;
use crate::step;

/// Every program, example and test of the workspace, compiled.
#[derive(Default)]
pub(crate) struct Build {
    pub(crate) tests: Vec<TestProgram>,
    /// A crate that is also compiled with its tests repeats its warnings.
    warnings: BTreeSet<String>,
}

impl Build {
    /// Builds everything, and prints the compiler's messages. A warning does not stop the build, so
    /// the tests can still run.
    ///
    /// # Errors
    /// The code does not compile, or breaks a lint that is denied.
    pub(crate) fn run() -> anyhow::Result<Self> {
        let mut cargo = cargo(&["build", "--workspace", "--bins", "--examples", "--tests"]);
        cargo.args(["--locked", "--keep-going", "--message-format=json"]).stdout(Stdio::piped());
        let mut child = cargo.spawn().context("cannot start cargo")?;
        let mut build = Self::default();
        for line in BufReader::new(child.stdout.take().expect("it was piped")).lines() {
            build.read_message(&serde_json::from_str(&line?).unwrap_or_default());
        }
        ensure!(step::wait(&mut child)?.success(), "the code does not compile");
        build.tests.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(build)
    }

    /// Cargo repeats the warnings of crates that it does not compile again, so none is missed.
    ///
    /// # Errors
    /// The build had warnings.
    pub(crate) fn check_lints(&self) -> anyhow::Result<()> {
        ensure!(self.warnings.is_empty(), "{}", String::from_iter(self.warnings.clone()));
        Ok(())
    }

    fn read_message(&mut self, message: &Value) {
        self.tests.extend(TestProgram::from_artifact(message));
        if let Some(text) = message["message"]["rendered"].as_str()
            && self.warnings.insert(text.to_owned())
        {
            eprint!("{text}");
        }
    }
}

/// A command for cargo that uses this build.
pub(crate) fn cargo(arguments: &[&str]) -> Command {
    let mut command = step::cargo(arguments);
    let beside_cargo = PathBuf::from(command.get_program()).with_file_name("clippy-driver");
    command.env("RUSTC_WORKSPACE_WRAPPER", beside_cargo);
    command
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_warning_fails_the_lints_and_is_shown_once() {
        let mut build = Build::default();
        build.read_message(&json!({"reason": "build-finished", "success": true}));
        build.check_lints().expect("there was no warning");
        for _ in 0..2 {
            build.read_message(&json!({"message": {"rendered": "warning: unused\n"}}));
        }
        assert_eq!(build.check_lints().unwrap_err().to_string(), "warning: unused\n");
    }
}
