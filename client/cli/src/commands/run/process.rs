//! Runs the command, relays its output and forwards signals.

use std::io::{self, ErrorKind, Write};
use std::process::Stdio;
use std::time::Duration;

use conclave_formats::Mask;
use conclave_platform::process::{Code, Job};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::sync::watch;

use crate::Failure;

/// Returns the exit code as a shell reports it, including 126 and 127 for a failed start. `wait`
/// waits for the exit, and may return more.
pub(super) async fn supervise<T>(
    mut command: Command,
    mask: Option<Mask>,
    wait: impl AsyncFnOnce(&mut Job) -> io::Result<(Code, Option<T>)>,
) -> Result<(Code, Option<T>), Failure> {
    if mask.is_some() {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
    }
    let mut job = match Job::spawn(&mut command, false) {
        Ok(job) => job,
        Err(error) => return Ok((report_failed_start(&command, &error), None)),
    };
    let (stop, stopped) = watch::channel(());
    let stdout = relay(job.child.stdout.take().zip(mask.clone()), io::stdout, stopped.clone());
    let stderr = relay(job.child.stderr.take().zip(mask), io::stderr, stopped);
    let exit = async move {
        let code = wait(&mut job).await;
        #[expect(clippy::disallowed_methods, reason = "the CLI runs in real time")]
        let _ = tokio::time::timeout(OUTPUT_GRACE, stop.closed()).await;
        drop(stop);
        code
    };
    let (code, stdout, stderr) = tokio::join!(exit, stdout, stderr);
    let code =
        code.map_err(|error| Failure::local(format!("cannot wait for the command: {error}")))?;
    match stdout.and(stderr) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(Failure::local(format!("cannot write the command's output: {error}")))
        }
        _ => Ok(code),
    }
}

/// Copies a pipe until it closes, or until it is empty after `stopped` has closed.
async fn relay<W: Write + 'static>(
    source: Option<(impl AsyncRead + Unpin, Mask)>,
    output: fn() -> W,
    mut stopped: watch::Receiver<()>,
) -> io::Result<()> {
    let Some((mut pipe, mut mask)) = source else { return Ok(()) };
    let mut buffer = vec![0; 64 << 10];
    loop {
        let length = tokio::select! {
            biased;
            length = pipe.read(&mut buffer) => length?,
            _ = stopped.changed() => 0,
        };
        let masked = if length == 0 { mask.finish() } else { mask.push(&buffer[..length]) };
        // A slow reader must not delay lease renewals.
        let write = move || output().write_all(&masked).and_then(|()| output().flush());
        tokio::task::spawn_blocking(write).await??;
        if length == 0 {
            return Ok(());
        }
    }
}

fn report_failed_start(command: &Command, error: &io::Error) -> Code {
    let program = command.as_std().get_program().display();
    let (code, hint) = match error.kind() {
        ErrorKind::NotFound => (127, ""),
        ErrorKind::ArgumentListTooLong => (126, "; pass large values with -file"),
        _ if program.to_string().ends_with(".ps1") => (126, "; start it with `pwsh -File`"),
        _ => (126, ""),
    };
    let _ = writeln!(io::stderr(), "error: cannot run {program}: {error}{hint}");
    code
}

/// How long to wait after the command's exit for background processes that hold its output open.
const OUTPUT_GRACE: Duration = Duration::from_secs(1);
