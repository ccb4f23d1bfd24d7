//! Finds out whether this machine lets the node run children, before a request depends on one.
//!
//! Each test is a short-lived child that takes the steps of a real one. It is given no secret, so
//! its output can be shown.

use std::io;
use std::process::Output;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::watchdog::{Pulse, Watchdog};
use crate::{ARGUMENT, Exit, process, sandbox, serve};

/// Runs a child that hardens and watches itself, as every child does. Blocks until it has ended.
/// Does nothing in a program that has enabled neither supervisors nor sandboxes.
///
/// # Errors
/// The reason why the child did not succeed.
pub fn test_child_process() -> Result<(), String> {
    match run(PROCESS).transpose().map_err(|exit| format!("a test process {exit}"))? {
        Some(output) if !output.status.success() => Err(explain(&output)),
        _ => Ok(()),
    }
}

/// Runs a child that enters a sandbox, and returns the reason if it cannot. Blocks until it has
/// ended. A failure to run a child at all may be temporary, and is left to [`test_child_process`].
pub fn sandbox_refusal() -> Option<String> {
    run(SANDBOX)?.ok().filter(|output| !output.status.success()).as_ref().map(explain)
}

/// In a test's child, runs the test and exits. In any other process, enables the tests.
pub(crate) fn run_if_child() {
    let is = |role| std::env::args_os().skip(1).eq([ARGUMENT, role]);
    let outcome = if is(PROCESS) {
        watch_self()
    } else if is(SANDBOX) {
        sandbox::enter_empty()
    } else {
        return ENABLED.store(true, Ordering::Relaxed);
    };
    std::process::exit(outcome.inspect_err(|error| eprintln!("{error}")).is_err().into());
}

fn watch_self() -> io::Result<()> {
    serve::harden()?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let pulse = Pulse::default();
    pulse.attach();
    let watching =
        std::thread::Builder::new().spawn(move || Watchdog::default().is_hung(&pulse))?;
    watching.join().map(drop).map_err(|_| io::Error::other("the watchdog failed"))
}

/// `None` if this program would not recognize the child's command line.
fn run(role: &str) -> Option<Result<Output, Exit>> {
    let not_started = |error: io::Error| Exit::NotStarted(format!("{}: {error}", process::PROGRAM));
    ENABLED.load(Ordering::Relaxed).then(|| {
        let mut child = process::command(role).into_std().spawn().map_err(not_started)?;
        for _ in 0..POLLS_MAX {
            if !matches!(child.try_wait(), Ok(None)) {
                return child.wait_with_output().map_err(not_started);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        _ = child.kill().and_then(|()| child.wait());
        Err(Exit::Hung)
    })
}

fn explain(output: &Output) -> String {
    match String::from_utf8_lossy(&output.stderr).trim() {
        "" => format!("a test process crashed ({})", output.status),
        text => text.replace('\n', "; "),
    }
}

static ENABLED: AtomicBool = AtomicBool::new(false);

const PROCESS: &str = "process-test";
const SANDBOX: &str = "sandbox-test";
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Ten seconds in all.
const POLLS_MAX: u32 = 5000;
