//! The test programs, and the tests in them that plain `cargo test` leaves out.
//!
//! The reason in `#[ignore = "…"]` decides which task runs a test. Any other reason is an error, so
//! no test is left without a task.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{bail, ensure};
use serde_json::Value;

use crate::jobs::{self, Job};
use crate::soak::Part;
use crate::{needs, step};

/// Why a test is ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    /// `needs PROGRAMS`: `ci` runs it.
    Needs,
    /// `PART: WHY`: that part of `soak` runs it.
    Soak(Part),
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
    /// The directory of its crate, relative to the root.
    pub(crate) directory: PathBuf,
    pub(crate) is_unit: bool,
    path: PathBuf,
}

impl TestProgram {
    /// The test program that a message of cargo announces, if any.
    pub(crate) fn from_artifact(message: &Value) -> Option<Self> {
        let target = (message["profile"]["test"] == true).then_some(&message["target"])?;
        Some(Self {
            name: target["name"].as_str()?.to_owned(),
            directory: step::relative(message["manifest_path"].as_str()?).parent()?.to_owned(),
            is_unit: target["kind"][0] != "test",
            path: message["executable"].as_str()?.into(),
        })
    }

    /// A command that runs its unmarked tests.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        let directory = step::root().join(&self.directory);
        command.current_dir(&directory).env("CARGO_MANIFEST_DIR", &directory);
        // Other jobs use the time in which its tests wait.
        command.env("RUST_TEST_THREADS", jobs::cores().to_string());
        command.env(UNSTABLE_OPTIONS, "1").args(REPORT_TIME);
        needs::permit(&mut command);
        command
    }

    /// Lists its ignored tests.
    ///
    /// # Errors
    /// The program fails, or an ignored test has no valid reason.
    pub(crate) fn marked(&self) -> anyhow::Result<Vec<MarkedTest>> {
        let list = self.output(&["--list", "--ignored"])?;
        let names = Vec::from_iter(list.lines().filter_map(|line| line.strip_suffix(": test")));
        if names.is_empty() {
            return Ok(Vec::new());
        }
        // The list has no reasons. A run prints them, and executes none of these tests.
        let run = self.output(&[&["--exact"], &names[..]].concat())?;
        names.iter().map(|name| MarkedTest::parse(name, &run)).collect()
    }

    /// A job that runs one marked test.
    pub(crate) fn job(&self, test: &MarkedTest) -> Job {
        let mut command = self.command();
        command.args(["--ignored", "--exact", &test.name]);
        Job::new(self.name_of(&test.name), command)
    }

    /// The jobs that run marked tests. Those of a module run one at a time in one process, where they
    /// can share a node.
    pub(crate) fn jobs_by_module(&self, tests: &[MarkedTest]) -> Vec<Job> {
        let mut modules = BTreeMap::<_, Vec<_>>::new();
        for MarkedTest { name, .. } in tests {
            let module = name.rfind("::").map_or(&**name, |end| &name[..end + 2]);
            modules.entry(module).or_default().push(name);
        }
        let job = |(module, names): (&str, Vec<&String>)| {
            let mut command = self.command();
            command.args(["--ignored", "--test-threads=1", "--exact"]).args(names);
            Job::new(self.name_of(module), command)
        };
        modules.into_iter().map(job).collect()
    }

    /// The name of a test or a module in reports and patterns.
    pub(crate) fn name_of(&self, path: &str) -> String {
        format!("{} {path}", self.name)
    }

    fn output(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = self.command().args(arguments).stderr(Stdio::inherit()).output()?;
        ensure!(output.status.success(), "cannot list the tests of {}", self.name);
        Ok(String::from_utf8(output.stdout)?)
    }
}

impl fmt::Display for TestProgram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.directory.display(), self.name)
    }
}

impl MarkedTest {
    fn parse(name: &str, output: &str) -> anyhow::Result<Self> {
        let line = output.lines().find(|line| line.split(' ').nth(1) == Some(name));
        let (_, reason) = line.and_then(|line| line.split_once(" ignored, ")).unwrap_or_default();
        let mark = match reason.split_once(' ') {
            Some(("needs", _)) => Mark::Needs,
            Some(("faults:", _)) => Mark::Soak(Part::Faults),
            Some(("compatibility:", _)) => Mark::Soak(Part::Compatibility),
            Some(("platforms:", _)) => Mark::Soak(Part::Platforms),
            Some(("child:", _)) => Mark::Child,
            _ => bail!(
                "{name} is ignored; start its reason with `needs`, `faults:`, `compatibility:`, \
                 `platforms:` or `child:`"
            ),
        };
        Ok(Self { name: name.to_owned(), mark, reason: reason.to_owned() })
    }
}

/// The arguments that make a test program print each test's duration.
pub(crate) const REPORT_TIME: [&str; 2] = ["-Zunstable-options", "--report-time"];

/// The variable that allows those arguments. It has no effect on code that is already compiled.
pub(crate) const UNSTABLE_OPTIONS: &str = "RUSTC_BOOTSTRAP";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ignored_test_needs_a_reason_that_names_its_task() {
        let output = "test a::bc ... ignored, faults: slow\ntest a::b ... ignored, needs go\n\
                      test bare ... ignored\ntest flaky ... ignored, fails at times\n";
        let mark = |name| MarkedTest::parse(name, output).ok().map(|test| test.mark);
        assert_eq!(
            ["a::b", "a::bc"].map(mark),
            [Some(Mark::Needs), Some(Mark::Soak(Part::Faults))]
        );
        assert_eq!(["bare", "flaky", "absent"].map(mark), [None; 3]);
    }
}
