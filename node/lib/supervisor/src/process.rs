//! Starts one child, moves its frames, and reaps it.

use std::ffi::OsString;
use std::process::Stdio;

use conclave_budget::{Account, Budget};
use rustix::process::{Pid, Signal, kill_process, setpriority_process};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::child::Child;
use crate::frame::{Frame, Kind, RESPONSE_BYTES_MAX};
use crate::watchdog::HUNG_STATUS;
use crate::{ARGUMENT, Exit};

/// Runs a child until it ends or `watch` completes. The process is gone when this returns.
pub(crate) async fn run(
    kind: &'static str,
    mut command: Command,
    has_low_priority: bool,
    child: &Child,
    mut frames: UnboundedReceiver<Frame>,
    watch: impl Future<Output = Exit>,
) -> Exit {
    let mut process = match command.spawn() {
        Ok(process) => process,
        Err(error) => return Exit::NotStarted(error.to_string()),
    };
    if let Some(pid) = pid(&process) {
        _ = child.pid.set(pid);
        if has_low_priority {
            _ = setpriority_process(Some(pid), LOW_PRIORITY);
        }
    }
    let running = running(kind);
    running.increment(1);
    let mut input = process.stdin.take().expect("standard input is piped");
    let mut output = process.stdout.take().expect("standard output is piped");
    let errors = process.stderr.take().expect("standard error is piped");
    let serving = async {
        let account = open_account(kind, &process, Signal::KILL);
        let verdict = tokio::select! {
            verdict = read(child, &account, &mut output) => verdict.err(),
            () = write(&mut frames, &mut input) => None,
            exit = watch => Some(exit),
        };
        let verdict = account.eviction().map(Exit::Evicted).or(verdict);
        drop(account);
        // A process that is already exiting keeps its own status.
        _ = process.start_kill();
        (verdict, process.wait().await)
    };
    let ((verdict, status), cause) = tokio::join!(serving, read_errors(kind, errors));
    running.decrement(1);
    if let Some(exit) = verdict {
        return exit;
    }
    if status.as_ref().is_ok_and(|status| status.code() == Some(HUNG_STATUS)) {
        return Exit::Hung;
    }
    let status = status.map_or_else(|error| error.to_string(), |end| end.to_string());
    cause.unwrap_or(Exit::Crashed(status))
}

/// `None` once the process has been reaped.
pub(crate) fn pid(process: &tokio::process::Child) -> Option<Pid> {
    Pid::from_raw(process.id()?.try_into().ok()?)
}

/// An account whose eviction sends `signal`. Drop it when the process is reaped, which frees its ID.
pub(crate) fn open_account(
    kind: &'static str,
    process: &tokio::process::Child,
    signal: Signal,
) -> Account {
    let pid = pid(process);
    Budget::global().open(kind, move || _ = pid.map(|pid| kill_process(pid, signal)))
}

pub(crate) fn running(kind: &'static str) -> metrics::Gauge {
    metrics::gauge!("conclave_child_processes", "kind" => kind)
}

pub(crate) fn inherited_variables() -> impl Iterator<Item = (&'static str, OsString)> {
    VARIABLES.into_iter().filter_map(|name| Some((name, std::env::var_os(name)?)))
}

pub(crate) fn command(kind: &str) -> Command {
    let mut command = Command::new(PROGRAM);
    command.arg0(std::env::args_os().next().unwrap_or_default()).args([ARGUMENT, kind]);
    command.env_clear().envs(inherited_variables());
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

async fn read(child: &Child, account: &Account, output: &mut ChildStdout) -> Result<(), Exit> {
    let mut output = BufReader::new(output);
    while let Some(frame) = Frame::read(&mut output, RESPONSE_BYTES_MAX).await? {
        match frame.kind {
            Kind::Memory => account.set(frame.id),
            _ => child.receive(frame)?,
        }
    }
    Ok(())
}

/// Logs where the child panics, and returns the cause of its end if Rust's runtime names one. Any
/// other text might quote a secret.
async fn read_errors(kind: &'static str, errors: ChildStderr) -> Option<Exit> {
    let (mut lines, mut cause) = (BufReader::new(errors.take(ERROR_BYTES_MAX)).split(b'\n'), None);
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        if let Some(location) = crate::panic_location(&line) {
            tracing::error!(kind, "a child process panicked at {location}");
        } else if line.contains("memory allocation of") {
            cause = Some(Exit::Memory);
        } else if line.contains("has overflowed its stack") {
            cause = Some(Exit::Stack);
        }
    }
    cause
}

/// Frames that are waiting together are written together.
async fn write(frames: &mut UnboundedReceiver<Frame>, input: &mut ChildStdin) {
    let mut batch = Vec::new();
    while frames.recv_many(&mut batch, BATCH_FRAMES_MAX).await > 0 {
        let encoded: Vec<_> = batch.drain(..).map(|frame| frame.encode()).collect();
        if input.write_all(&encoded.concat()).await.is_err() {
            return;
        }
    }
}

/// The running binary, even after an upgrade has replaced or deleted its file.
pub(crate) const PROGRAM: &str = "/proc/self/exe";

/// All that a child gets of the environment: where the libraries and the trusted CAs are.
const VARIABLES: [&str; 3] = ["LD_LIBRARY_PATH", "SSL_CERT_DIR", "SSL_CERT_FILE"];

const LOW_PRIORITY: i32 = 10;
const BATCH_FRAMES_MAX: usize = 32;
const ERROR_BYTES_MAX: u64 = 4096;
