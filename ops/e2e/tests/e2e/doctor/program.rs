//! Runs `conclave doctor` and its remedies as an operator would.

use std::io::{Seek as _, Write as _};
use std::process::Command;
use std::time::Duration;

use conclave_testkit::{Api, built, poll, run};
use serde::Deserialize;
use tempfile::TempDir;

/// An operator's shell, with the address, token and CA of one client.
pub(crate) struct Doctor {
    api: Api,
    /// The home and working directory.
    home: TempDir,
}

/// The output of `conclave doctor -format=json`.
#[derive(Debug, Deserialize)]
pub(crate) struct Report {
    #[serde(skip)]
    pub(crate) exit_code: i32,
    pub(crate) problems: Vec<Problem>,
    pub(crate) dismissed: Vec<Problem>,
    pub(crate) unchecked: Vec<serde_json::Value>,
    pub(crate) ready_for_secrets: Option<bool>,
}

/// One entry of a [`Report`].
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Problem {
    pub(crate) id: String,
    pub(crate) severity: String,
    pub(crate) node: String,
    pub(crate) namespace: String,
    pub(crate) subject: String,
    pub(crate) detail: String,
    pub(crate) effect: String,
    pub(crate) since: String,
    pub(crate) remedy: Remedy,
}

#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Remedy {
    pub(crate) text: String,
    /// Empty if no command can do it.
    pub(crate) command: String,
}

impl Doctor {
    pub(crate) fn new(api: &Api) -> Self {
        Self { api: api.clone(), home: tempfile::tempdir().unwrap() }
    }

    /// A POSIX shell that runs `line`, with the built programs on its `PATH`.
    pub(crate) fn shell(&self, line: &str) -> Command {
        let path = format!("{}:{}", built("").display(), std::env::var("PATH").unwrap_or_default());
        let mut shell = Command::new("sh");
        shell.args(["-ec", line]).current_dir(&self.home).env_clear();
        shell.env("PATH", path).env("HOME", self.home.path());
        shell.env("CONCLAVE_ADDR", &self.api.address).env("CONCLAVE_TOKEN", self.api.token());
        shell.envs(self.api.ca_file().map(|file| ("CONCLAVE_CACERT", file)));
        shell
    }

    /// The exit code of `line`, and its standard output followed by its standard error.
    pub(crate) fn output(&self, line: &str) -> (i32, String) {
        let output = self.shell(line).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    }

    /// Runs `conclave doctor` once.
    #[track_caller]
    pub(crate) fn report(&self) -> Report {
        let output = self.shell("conclave doctor -format=json").output().unwrap();
        match serde_json::from_slice(&output.stdout) {
            Ok(report) => Report { exit_code: output.status.code().unwrap(), ..report },
            Err(error) => panic!("{error}: {output:?}"),
        }
    }

    /// Waits for a report that satisfies `condition`. A failure shows the last one.
    #[track_caller]
    pub(crate) fn wait_until(&self, what: &str, condition: impl Fn(&Report) -> bool) -> Report {
        let mut last = None;
        let found = poll(what, PAUSES_MAX, || condition(last.insert(self.report())).then_some(()));
        assert!(found.is_ok(), "timed out waiting for {what}: {last:#?}");
        last.unwrap()
    }

    /// Waits until a problem with this ID is listed, and checks that it is described completely.
    #[track_caller]
    pub(crate) fn wait_for(&self, id: &str) -> Problem {
        let report = self.wait_until(id, |report| report.find(id).is_some());
        let problem = report.find(id).unwrap().clone();
        let texts = [&problem.detail, &problem.effect, &problem.remedy.text];
        assert!(texts.iter().all(|text| !text.is_empty()), "{problem:#?}");
        // Only what `sys/health` reports has no time.
        assert!(!problem.since.is_empty() || !report.unchecked.is_empty(), "{problem:#?}");
        let codes = if problem.severity == "critical" { 4..=4 } else { 2..=4 };
        assert!(codes.contains(&report.exit_code), "{report:#?}");
        problem
    }

    /// Waits until all checks have run, and none reports this ID.
    #[track_caller]
    pub(crate) fn wait_until_clear(&self, id: &str) {
        let is_clear = |report: &Report| report.find(id).is_none() && report.unchecked.is_empty();
        self.wait_until(&format!("{id} to clear"), is_clear);
    }

    /// Runs the problem's command as printed, with `input` on its standard input. Returns its output.
    #[track_caller]
    pub(crate) fn run_remedy(&self, problem: &Problem, input: &str) -> String {
        assert!(!problem.remedy.command.is_empty(), "the remedy has no command: {problem:#?}");
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(input.as_bytes()).unwrap();
        file.rewind().unwrap();
        run(self.shell(&problem.remedy.command).stdin(file))
    }
}

impl Report {
    /// The first problem with this ID that is not dismissed.
    pub(crate) fn find(&self, id: &str) -> Option<&Problem> {
        self.problems.iter().find(|problem| problem.id == id)
    }
}

/// The sum of the pauses between the runs of one wait.
const PAUSES_MAX: Duration = Duration::from_secs(60);
