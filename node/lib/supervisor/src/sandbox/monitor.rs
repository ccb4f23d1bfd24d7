//! The parent of a sandboxed program, which cleans up even if the node is killed.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::os::unix::process::{ExitStatusExt as _, parent_id};
use std::process::ExitStatus;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group, setsid};
use tokio::process::Command;
use tokio::signal::unix::{self, SignalKind};

use super::{LAUNCHER, NICENESS, Sandbox, orphans};
use crate::{ARGUMENT, Exit, process};

/// Runs the program to its end, and returns the status for [`exit`].
pub(super) fn run(sandbox: &Sandbox, node: u32) -> io::Result<i32> {
    // The program must not have the node's terminal.
    setsid()?;
    // If the scheduler groups processes by session, only this value ranks them against the node.
    _ = fs::write("/proc/self/autogroup", NICENESS.to_string());
    orphans::adopt()?;
    crate::serve::harden()?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let (stop, directory) = (unix::signal(SignalKind::terminate())?, &sandbox.directory);
        DirBuilder::new().mode(0o700).create(directory).map_err(|error| {
            io::Error::other(format!("cannot create {}: {error}", directory.display()))
        })?;
        let status = supervise(sandbox, node, stop).await;
        _ = fs::remove_dir_all(directory);
        status
    })
}

/// How the program ended, given its monitor's status.
pub(super) fn exit(status: ExitStatus) -> Exit {
    match status.code() {
        Some(MEMORY_STATUS) => Exit::Memory,
        Some(code) if (1..32).contains(&(code - SIGNAL_STATUS)) => {
            Exit::Crashed(ExitStatus::from_raw(code - SIGNAL_STATUS).to_string())
        }
        _ => Exit::Crashed(status.to_string()),
    }
}

async fn supervise(sandbox: &Sandbox, node: u32, mut stop: unix::Signal) -> io::Result<i32> {
    let mut program =
        Command::new(process::PROGRAM).args([ARGUMENT, LAUNCHER]).process_group(0).spawn()?;
    let pid = process::pid(&program).ok_or(io::ErrorKind::NotFound)?;
    let (clock, mut is_too_large) = (conclave_system::ports().clock, false);
    while parent_id() == node && !is_too_large {
        tokio::select! {
            _ = program.wait() => break,
            _ = stop.recv() => break,
            () = clock.sleep(CHECK_INTERVAL) => {}
        }
        orphans::reap(pid);
        is_too_large = resident_bytes(pid).is_some_and(|bytes| bytes > sandbox.memory_bytes_max);
    }
    _ = kill_process_group(pid, Signal::KILL);
    // It may have joined another group.
    _ = program.start_kill();
    let status = program.wait().await?;
    orphans::kill_all();
    let code = status.code().unwrap_or_else(|| SIGNAL_STATUS + status.signal().unwrap_or(0));
    Ok(if is_too_large { MEMORY_STATUS } else { code })
}

fn resident_bytes(pid: Pid) -> Option<u64> {
    let sizes = fs::read_to_string(format!("/proc/{}/statm", pid.as_raw_nonzero())).ok()?;
    let pages: usize = sizes.split(' ').nth(1)?.parse().ok()?;
    (pages * rustix::param::page_size()).try_into().ok()
}

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const MEMORY_STATUS: i32 = 123;
/// Plus the number of the signal that ended the program, as in a shell.
const SIGNAL_STATUS: i32 = 128;
