//! The test programs, and the tests in them that plain `cargo test` leaves out.
//!
//! The reason in `#[ignore = "…"]` decides which task runs a test. Any other reason is an error, so
//! no test is left without a task.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};
use serde_json::Value;

use crate::jobs::Job;
use crate::{needs, step};

/// Why a test is ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    /// `needs PROGRAMS`: `ci` runs it.
    Needs,
    /// `soak: WHY`: `soak` runs it.
    Soak,
    /// `child: PARENT`: another test starts it as a process.
    Child,
}

/// An ignored test.
#[derive(Debug)]
pub(crate) struct MarkedTest {
    pub(crate) name: String,
    pub(crate) mark: Mark,
    pub(crate) reason: String,
}

/// A compiled test target.
pub(crate) struct TestProgram {
    pub(crate) name: String,
    /// The directory of its crate.
    pub(crate) directory: PathBuf,
    pub(crate) is_unit: bool,
    path: PathBuf,
}

impl TestProgram {
    /// Builds the test programs of the workspace.
    ///
    /// # Errors
    /// They do not compile.
    pub(crate) fn all() -> anyhow::Result<Vec<Self>> {
        let mut build = step::cargo(&["test", "--workspace", "--locked", "--no-run"]);
        build.arg("--message-format=json-render-diagnostics").stderr(Stdio::inherit());
        let output = build.output().context("cannot start cargo")?;
        ensure!(output.status.success(), "the tests do not compile");
        let messages = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
        let tests = messages.flatten().filter(|message| message["profile"]["test"] == true);
        let program = |test: Value| {
            Some(Self {
                name: test["target"]["name"].as_str()?.to_owned(),
                directory: PathBuf::from(test["manifest_path"].as_str()?).parent()?.to_owned(),
                is_unit: test["target"]["kind"][0] != "test",
                path: test["executable"].as_str()?.into(),
            })
        };
        Ok(tests.filter_map(program).collect())
    }

    /// A command that runs its unmarked tests.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.current_dir(&self.directory).env("CARGO_MANIFEST_DIR", &self.directory);
        needs::permit(&mut command);
        command
    }

    /// Lists its tests that have `mark`.
    ///
    /// # Errors
    /// The program fails, or an ignored test has no valid reason.
    pub(crate) fn marked(&self, mark: Mark) -> anyhow::Result<Vec<MarkedTest>> {
        let list = self.output(&["--list", "--ignored"])?;
        let names = Vec::from_iter(list.lines().filter_map(|line| line.strip_suffix(": test")));
        if names.is_empty() {
            return Ok(Vec::new());
        }
        // The list has no reasons. A run prints them, and executes none of these tests.
        let run = self.output(&[&["--exact"], &names[..]].concat())?;
        let tests = names.iter().map(|name| MarkedTest::parse(name, &run));
        let tests = tests.collect::<anyhow::Result<Vec<_>>>()?;
        Ok(tests.into_iter().filter(|test| test.mark == mark).collect())
    }

    /// A job that runs one marked test.
    pub(crate) fn job(&self, test: &MarkedTest) -> Job {
        let mut command = self.command();
        command.args(["--ignored", "--exact", &test.name]);
        Job::new(format!("{} {}", self.name, test.name), command)
    }

    fn output(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = self.command().args(arguments).stderr(Stdio::inherit()).output()?;
        ensure!(output.status.success(), "cannot list the tests of {}", self.name);
        Ok(String::from_utf8(output.stdout)?)
    }
}

impl MarkedTest {
    fn parse(name: &str, output: &str) -> anyhow::Result<Self> {
        let line = output.lines().find(|line| line.split(' ').nth(1) == Some(name));
        let (_, reason) = line.and_then(|line| line.split_once(" ignored, ")).unwrap_or_default();
        let mark = match reason.split_once(' ') {
            Some(("needs", _)) => Mark::Needs,
            Some(("soak:", _)) => Mark::Soak,
            Some(("child:", _)) => Mark::Child,
            _ => bail!("{name} is ignored; start its reason with `needs`, `soak:` or `child:`"),
        };
        Ok(Self { name: name.to_owned(), mark, reason: reason.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ignored_test_needs_a_reason_that_names_its_task() {
        let output = "test a::bc ... ignored, soak: slow\ntest a::b ... ignored, needs go\n\
                      test bare ... ignored\ntest flaky ... ignored, fails at times\n";
        let mark = |name| MarkedTest::parse(name, output).ok().map(|test| test.mark);
        assert_eq!(["a::b", "a::bc"].map(mark), [Some(Mark::Needs), Some(Mark::Soak)]);
        assert_eq!(["bare", "flaky", "absent"].map(mark), [None; 3]);
    }
}
