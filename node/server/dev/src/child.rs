//! One node's process.

use std::ffi::OsString;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::process::Stdio;

use anyhow::Context;
use tokio::process::{Child, Command};

use crate::layout::NodeLayout;

/// A running node. It exits when its standard input closes, so it never outlives this process.
pub(crate) struct NodeProcess {
    pub(crate) layout: NodeLayout,
    child: Child,
    reported: bool,
    /// Its log, positioned after the lines that were shown or that an earlier run wrote.
    unread_log: std::fs::File,
}

impl NodeProcess {
    pub(crate) fn start(layout: NodeLayout, flags: &[OsString]) -> anyhow::Result<Self> {
        let program = std::env::current_exe().context("the path of conclaved")?;
        let log = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&layout.log)
            .with_context(|| format!("opening {}", layout.log.display()))?;
        let mut unread_log = std::fs::File::open(&layout.log)?;
        unread_log.seek(SeekFrom::End(0))?;
        let mut command = Command::new(program);
        // Only the generated file, which is read last, may set addresses and storage. Clear the
        // environment variables that would override it.
        for (name, _) in conclave_config::variables().filter(|(_, key)| !key.starts_with("log_")) {
            command.env_remove(name);
        }
        let child = command
            .env_remove(conclave_process::service_manager::SOCKET_VARIABLE)
            .args(["server", "--exit-with-parent"])
            .args(flags)
            .arg("--config")
            .arg(&layout.config)
            .stdin(Stdio::piped())
            .stderr(log)
            .process_group(0)
            .spawn()
            .context("cannot start a node")?;
        Ok(Self { layout, child, reported: false, unread_log })
    }

    /// Copies the new lines of its log to standard error, which may be closed.
    pub(crate) fn show_log(&mut self) {
        let _ = std::io::copy(&mut self.unread_log, &mut std::io::stderr());
    }

    /// The process ID; 0 once it has exited.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id().unwrap_or(0)
    }

    /// Returns the process's exit status and log tail, on the first call after it has exited.
    pub(crate) fn newly_ended(&mut self) -> Option<Exit> {
        if self.reported {
            return None;
        }
        let status = self.child.try_wait().ok().flatten()?;
        self.reported = true;
        Some(Exit { status: status.to_string(), log_tail: log_tail(&self.layout.log) })
    }

    pub(crate) fn restart_command(&self) -> String {
        format!("conclaved server --config {}", self.layout.config.display())
    }

    /// Stops the node gracefully, and kills it after a timeout.
    pub(crate) async fn stop(mut self) {
        drop(self.child.stdin.take());
        if tokio::select! {
            biased;
            _ = self.child.wait() => false,
            () = conclave_ports::Clock::sleep(&conclave_system::SystemClock, STOP_MAX) => true,
        } {
            let _ = self.child.kill().await;
        }
    }
}

/// How a node exited.
pub(crate) struct Exit {
    /// Its exit code or signal.
    pub(crate) status: String,
    /// The end of its log; empty if there is none.
    pub(crate) log_tail: String,
}

/// The last lines of a log, indented. They are shown because a temporary log is deleted with its
/// cluster.
pub fn log_tail(log: &Path) -> String {
    let Ok(text) = read_end(log) else { return String::new() };
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    let first = lines.len().saturating_sub(TAIL_LINES);
    lines[first..].iter().map(|line| format!("\n  {line}")).collect()
}

fn read_end(log: &Path) -> std::io::Result<Vec<u8>> {
    let mut file = std::fs::File::open(log)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
    let mut text = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut text)?;
    Ok(text)
}

/// The number of log lines that are shown when a node exits.
const TAIL_LINES: usize = 3;
/// How much of the end of the log is read to find those lines.
const TAIL_BYTES: u64 = 4_096;
const STOP_MAX: std::time::Duration = std::time::Duration::from_secs(10);
