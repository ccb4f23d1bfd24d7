//! Runs one client program and reads its results.
//!
//! The program prints `client NAME VERSION`, and then `ok CHECK` or `failed CHECK: WHY` for each
//! check. The line `kill ADDRESS` requests that a node is killed. The program then receives
//! `killed` on its standard input.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use anyhow::{Context, bail};
use conclave_testkit::Cluster;

use crate::step;

/// The results that a program printed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    /// Name and version of the client library.
    client: String,
    passed: BTreeSet<String>,
    failed: BTreeSet<String>,
    /// Whether it exited with status 0.
    succeeded: bool,
}

/// Runs a program against a cluster, with a time limit.
///
/// # Errors
/// The program cannot be started, does not exit, or requests a kill that fails.
pub(super) fn run(mut command: Command, cluster: &mut Cluster) -> anyhow::Result<Report> {
    // The developer's own settings must not reach the client.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if ["VAULT_", "BAO_"].iter().any(|prefix| text.starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    let addresses = Vec::from_iter(cluster.nodes.iter().map(|node| node.api.address.as_str()));
    let mut child = command
        .envs(cluster.ca_file.iter().map(|file| ("VAULT_CACERT", file)))
        .env("VAULT_TOKEN", cluster.root_token())
        .env("CLIENT_NODES", addresses.join(","))
        .env("NO_PROXY", "127.0.0.1")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("{command:?} cannot be started"))?;
    let report = follow(&mut child, cluster);
    if report.is_err() {
        let _ = child.kill();
    }
    let status = child.wait()?;
    let mut report = report?;
    report.succeeded = status.success();
    Ok(report)
}

fn follow(child: &mut Child, cluster: &mut Cluster) -> anyhow::Result<Report> {
    let lines = lines(child.stdout.take().context("its output was piped")?)?;
    let mut input = child.stdin.take().context("its input was piped")?;
    let deadline = step::now() + RUN_MAX;
    let mut report = Report::default();
    loop {
        let left = deadline.saturating_duration_since(step::now());
        let line = match lines.recv_timeout(left) {
            Ok(line) => line?,
            Err(_) if left.is_zero() || step::now() >= deadline => {
                bail!("the client did not exit within {} s", RUN_MAX.as_secs())
            }
            // The program has closed its output, so it has exited or is about to.
            Err(_) => return Ok(report),
        };
        match line.strip_prefix("kill ") {
            Some(address) => {
                let node = cluster.nodes.iter_mut().find(|node| node.api.address == address);
                node.with_context(|| format!("no node responds at {address}"))?.kill()?;
                writeln!(input, "killed").context("the client closed its input")?;
            }
            None => report.record(&line),
        }
    }
}

/// Reads lines on another thread, so that waiting for one can time out.
fn lines(output: ChildStdout) -> anyhow::Result<Receiver<std::io::Result<String>>> {
    let (sender, receiver) = channel();
    let read = move || {
        for line in BufReader::new(output).lines() {
            if sender.send(line).is_err() {
                return;
            }
        }
    };
    std::thread::Builder::new().name("client output".into()).spawn(read)?;
    Ok(receiver)
}

impl Report {
    fn record(&mut self, line: &str) {
        println!("   {line}");
        if let Some(client) = line.strip_prefix("client ") {
            self.client = client.to_owned();
        } else if let Some(check) = line.strip_prefix("ok ") {
            self.passed.insert(check.to_owned());
        } else if let Some((check, _)) =
            line.strip_prefix("failed ").and_then(|l| l.split_once(':'))
        {
            self.failed.insert(check.to_owned());
        }
    }

    /// # Errors
    /// A check in this list did not pass, or the program exited with an error.
    pub(super) fn ensure_passed(&self, checks: &str) -> anyhow::Result<()> {
        let missing: Vec<_> = names(checks).filter(|name| !self.passed.contains(*name)).collect();
        anyhow::ensure!(
            missing.is_empty() && self.failed.is_empty() && self.succeeded,
            "{} did not pass: {}",
            if self.client.is_empty() { "the client" } else { &self.client },
            if missing.is_empty() {
                "it exited with an error".to_owned()
            } else {
                missing.join(", ")
            }
        );
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, passed, failed, .. } = self;
        write!(f, "   {client}: {} checks passed, {} failed", passed.len(), failed.len())
    }
}

/// The names in a list of checks, one a line. `#` starts a comment.
fn names(list: &str) -> impl Iterator<Item = &str> {
    let lines = list.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
    lines.filter(|name| !name.is_empty())
}

/// A run takes ten seconds, or a minute on a busy machine.
const RUN_MAX: Duration = Duration::from_secs(400);

#[cfg(test)]
mod tests {
    use super::*;

    const CHECKS: &str = "# all\nlogin # by name\nkv1\n";

    fn report(lines: &[&str]) -> Report {
        let mut report = Report { succeeded: true, ..Report::default() };
        lines.iter().for_each(|line| report.record(line));
        report
    }

    #[test]
    fn every_check_must_pass() {
        let complete = report(&["client some 1.2", "ok login", "ok kv1", "other output"]);
        assert_eq!(complete.to_string(), "   some 1.2: 2 checks passed, 0 failed");
        complete.ensure_passed(CHECKS).expect("good");
        let error = |report: Report| report.ensure_passed(CHECKS).expect_err("bad").to_string();
        assert_eq!(error(report(&["client some 1.2", "ok login"])), "some 1.2 did not pass: kv1");
        let failed = report(&["client some 1.2", "ok login", "failed kv1: why: not"]);
        assert_eq!(error(failed), "some 1.2 did not pass: kv1");
        let twice = report(&["ok login", "ok kv1", "failed kv1: the second time"]);
        assert!(twice.ensure_passed(CHECKS).is_err());
        assert!(Report { succeeded: false, ..complete }.ensure_passed(CHECKS).is_err());
        assert!(error(Report::default()).contains("login, kv1"));
    }
}
