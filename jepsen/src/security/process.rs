//! Temporary file descriptor exhaustion in a node.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use tokio::net::TcpStream;

use super::Door;
use crate::time;

/// Lowers a node's descriptor limit and connects to both ports, until it logs that it could not
/// accept at either. No other check may run meanwhile.
pub(super) async fn exhaust(door: &Door, [api, peer]: [SocketAddr; 2]) -> anyhow::Result<()> {
    let mut log = File::open(door.node.log()).context("the node's log")?;
    log.seek(SeekFrom::End(0))?;
    let _lack = Lack::begin(door)?;
    let _waiting = (TcpStream::connect(api).await?, TcpStream::connect(peer).await?);
    let mut said = Vec::new();
    time::until(COMPLAINT_MAX, "a failure to accept at both ports", async || {
        log.read_to_end(&mut said).is_ok()
            && COMPLAINTS.iter().all(|words| String::from_utf8_lossy(&said).contains(words))
    })
    .await
}

/// A process can open no descriptor until this is dropped.
struct Lack {
    pid: Pid,
    before: Rlimit,
}

impl Lack {
    fn begin(door: &Door) -> anyhow::Result<Self> {
        let pid =
            Pid::from_raw(i32::try_from(door.node.pid)?).context("the node is not running")?;
        // Keep the hard limit, which the node inherited from this process: only root could raise it
        // again.
        let lowered = Rlimit { current: Some(STANDARD_STREAMS), ..getrlimit(Resource::Nofile) };
        let before = prlimit(Some(pid), Resource::Nofile, lowered).context("prlimit")?;
        Ok(Self { pid, before })
    }
}

impl Drop for Lack {
    fn drop(&mut self) {
        // If this fails, so does the next request to the node.
        let _ = prlimit(Some(self.pid), Resource::Nofile, self.before);
    }
}

const STANDARD_STREAMS: u64 = 3;
const COMPLAINTS: [&str; 2] =
    ["cannot accept a connection", "a peer connection could not be accepted"];
const COMPLAINT_MAX: Duration = Duration::from_secs(15);
