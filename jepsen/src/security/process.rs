//! The resource usage and limits of a node's process.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use tokio::net::TcpStream;

use crate::http::NodeClient;
use crate::time;

impl NodeClient {
    /// The resident memory of the node's process.
    pub(super) fn resident_kib(&self) -> anyhow::Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.info.pid))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.context("the process has no VmRSS")?.split_whitespace().next();
        kib.context("VmRSS without a number")?.parse().context("VmRSS")
    }

    /// The user and system CPU time of the node's process, accurate to a clock tick.
    pub(super) fn cpu(&self) -> anyhow::Result<Duration> {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.info.pid))?;
        let (_, fields) = stat.rsplit_once(')').context("the process has no name")?;
        // `utime` and `stime` of proc_pid_stat(5).
        let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<u64>);
        let ticks = ticks.sum::<Result<u64, _>>().context("the process's times")?;
        Ok(Duration::from_micros(ticks * 1_000_000 / rustix::param::clock_ticks_per_second()))
    }
}

/// Lowers a node's descriptor limit and connects to both ports, until it logs that it could not
/// accept at either. No other check may run meanwhile.
pub(super) async fn exhaust_descriptors(node: &NodeClient) -> anyhow::Result<()> {
    let mut log = File::open(node.info.directory.join("node.log")).context("the node's log")?;
    log.seek(SeekFrom::End(0))?;
    let _limit = LoweredLimit::apply(node)?;
    let _api = TcpStream::connect(node.info.api_address).await?;
    let _peer = TcpStream::connect(node.info.peer_address).await?;
    let mut logged = Vec::new();
    time::wait_until(LOGGED_MAX, "a failure to accept at both ports", async || {
        log.read_to_end(&mut logged).is_ok()
            && ACCEPT_ERRORS
                .iter()
                .all(|message| String::from_utf8_lossy(&logged).contains(message))
    })
    .await
}

/// A process can open no descriptor until this is dropped.
struct LoweredLimit {
    pid: Pid,
    before: Rlimit,
}

impl LoweredLimit {
    fn apply(node: &NodeClient) -> anyhow::Result<Self> {
        let pid =
            Pid::from_raw(i32::try_from(node.info.pid)?).context("the node is not running")?;
        // Keep the hard limit, which the node inherited from this process: only root could raise it
        // again.
        let lowered = Rlimit { current: Some(STANDARD_STREAMS), ..getrlimit(Resource::Nofile) };
        let before = prlimit(Some(pid), Resource::Nofile, lowered).context("prlimit")?;
        Ok(Self { pid, before })
    }
}

impl Drop for LoweredLimit {
    fn drop(&mut self) {
        // If this fails, so does the next request to the node.
        let _ = prlimit(Some(self.pid), Resource::Nofile, self.before);
    }
}

const STANDARD_STREAMS: u64 = 3;
const ACCEPT_ERRORS: [&str; 2] =
    ["cannot accept a connection", "a peer connection could not be accepted"];
const LOGGED_MAX: Duration = Duration::from_secs(15);
