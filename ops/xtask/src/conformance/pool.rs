//! The process that keeps fresh clusters ready, `ops/conformance/pool.py`.

use std::fmt;
use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::Context;
use serde_json::Value;

use super::Run;
use crate::step;

/// The running pool. It exits, and stops every node, when its standard input closes.
pub(super) struct Pool {
    /// The socket at which the suite's stand-in server requests a cluster.
    pub(super) socket: PathBuf,
    process: Child,
    output: BufReader<ChildStdout>,
}

impl Pool {
    /// Starts the pool in the run's directory, after removing the files of an earlier run.
    ///
    /// # Errors
    /// Python is missing, or `conclaved` is not built.
    pub(super) fn start(run: &Run) -> anyhow::Result<Self> {
        let conclaved = run.programs.join("conclaved");
        anyhow::ensure!(conclaved.exists(), "{} is not built", conclaved.display());
        let socket = run.folder.join("pool.sock");
        let _ = std::fs::remove_file(&socket);
        for left in ["clusters", "logs"] {
            let _ = std::fs::remove_dir_all(run.folder.join(left));
        }
        let mut process = Command::new("python3")
            .arg(step::root().join("ops/conformance/pool.py"))
            .args([&conclaved, &run.folder])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("python3 cannot be started; install it")?;
        let mut output = BufReader::new(process.stdout.take().expect("it was piped"));
        let mut line = String::new();
        output.read_line(&mut line).context("the pool of clusters")?;
        anyhow::ensure!(line.trim() == "ready", "the pool of clusters did not start");
        Ok(Self { socket, process, output })
    }

    /// Stops every cluster, and returns the proxies' request counts.
    ///
    /// # Errors
    /// The pool exited early.
    pub(super) fn stop(mut self) -> anyhow::Result<Tally> {
        drop(self.process.stdin.take());
        let mut text = String::new();
        self.output.read_to_string(&mut text).context("the pool's final report")?;
        self.process.wait().context("the pool of clusters")?;
        Tally::parse(&text).context("the pool of clusters exited early")
    }
}

/// How many requests went where.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Tally {
    clusters: u64,
    /// Requests that concern the first node or the leader, and were sent there.
    fixed: u64,
    /// Requests that were sent to a random node.
    free: u64,
    /// The random requests that reached a follower.
    followers: u64,
}

impl Tally {
    fn parse(text: &str) -> anyhow::Result<Self> {
        let value: Value = serde_json::from_str(text)?;
        let count = |key: &str| value[key].as_u64().context(key.to_owned());
        Ok(Self {
            clusters: count("clusters")?,
            fixed: count("fixed")?,
            free: count("free")?,
            followers: count("followers")?,
        })
    }

    /// # Errors
    /// Fewer than a third of the random requests reached followers. A partial run with few requests
    /// is exempt, because chance alone can cause that.
    pub(super) fn ensure_followers(&self, is_full_run: bool) -> anyhow::Result<()> {
        let judged = is_full_run || self.free >= JUDGED_MIN;
        let enough = self.free > 0 && self.followers * 3 >= self.free;
        anyhow::ensure!(
            enough || !judged,
            "invalid run: of {} requests only {} went to followers, less than a third",
            self.free,
            self.followers
        );
        Ok(())
    }
}

/// Two thirds of the requests should reach followers. With this many, less than one third is not
/// chance.
const JUDGED_MIN: u64 = 40;

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { clusters, fixed, free, followers } = self;
        write!(
            f,
            "\n{clusters} clusters; {fixed} requests to a given node, {free} to a random one, \
             {followers} of these to followers"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_without_followers_is_void() {
        let tally = |free, followers| Tally { clusters: 1, fixed: 9, free, followers };
        assert!(tally(99, 33).ensure_followers(true).is_ok());
        assert!(tally(99, 32).ensure_followers(true).is_err());
        assert!(tally(99, 32).ensure_followers(false).is_err());
        assert!(tally(5, 1).ensure_followers(false).is_ok(), "by chance");
        assert!(tally(0, 0).ensure_followers(true).is_err(), "nothing was proven");
        let text = r#"{"clusters": 1, "fixed": 9, "free": 99, "followers": 33}"#;
        assert_eq!(Tally::parse(text).expect("a report"), tally(99, 33));
        assert!(Tally::parse("").is_err());
    }
}
