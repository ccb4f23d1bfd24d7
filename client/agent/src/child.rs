//! Supervision of a child process, shared by the agent and `conclave run`.

use std::future::poll_fn;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::task::Poll;

use rustix::process::{Pid, Signal, getpgrp, kill_process};
use tokio::process::Child;
use tokio::signal::unix::{self, SignalKind};
use tracing::info;

/// The signals that a supervisor forwards. Once they are caught, they no longer end this process.
pub struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    is_stopping: bool,
}

impl Signals {
    /// Starts catching the signals. Call it before spawning the child, so that none is missed.
    pub fn listen() -> io::Result<Self> {
        let listen = |signal: Signal| {
            unix::signal(SignalKind::from_raw(signal.as_raw())).map(|stream| (signal, stream))
        };
        let streams = FORWARDED.into_iter().map(listen).collect::<io::Result<_>>()?;
        Ok(Self { streams, is_stopping: false })
    }

    /// Waits for a signal. Cancel-safe.
    pub async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            for (signal, stream) in &mut self.streams {
                if stream.poll_recv(context).is_ready() {
                    self.is_stopping |=
                        matches!(*signal, Signal::INT | Signal::QUIT | Signal::TERM);
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Waits for a signal that asks this process to stop, and returns the matching exit code.
    pub async fn interruption(&mut self) -> u8 {
        loop {
            let signal = self.next().await;
            if [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM].contains(&signal) {
                self.is_stopping = true;
                return 128 + signal.as_raw() as u8;
            }
        }
    }

    /// Whether a signal has asked this process to stop.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping
    }
}

/// Forwards signals until the child exits, and returns its [`exit_code`]. Cancel-safe.
pub async fn wait(child: &mut Child, signals: &mut Signals) -> io::Result<u8> {
    loop {
        tokio::select! {
            status = child.wait() => return status.map(exit_code),
            signal = signals.next() => if !is_from_terminal(signal) {
                send(child, signal);
            },
        }
    }
}

/// Returns on a signal to exit, and calls `reload` on SIGHUP.
pub(crate) async fn termination(signals: &mut Signals, reload: impl Fn()) {
    loop {
        match signals.next().await {
            Signal::HUP => reload(),
            Signal::INT | Signal::TERM | Signal::QUIT => return info!("shutting down"),
            _ => {}
        }
    }
}

/// The exit code as a shell reports it: 128 plus the signal's number for a killed process.
pub fn exit_code(status: ExitStatus) -> u8 {
    status.code().or(status.signal().map(|signal| 128 + signal)).map_or(1, |code| code as u8)
}

/// A terminal signals the command too, and many programs skip their cleanup on a second Ctrl-C.
pub(crate) fn is_from_terminal(signal: Signal) -> bool {
    [Signal::INT, Signal::QUIT, Signal::WINCH].contains(&signal)
        && std::fs::File::open("/dev/tty")
            .is_ok_and(|tty| rustix::termios::tcgetpgrp(tty) == Ok(getpgrp()))
}

/// Signals a child, unless it has exited.
pub(crate) fn send(child: &Child, signal: Signal) {
    if let Some(pid) = pid(child) {
        let _ = kill_process(pid, signal);
    }
}

pub(crate) fn pid(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.try_into().ok()?)
}

const FORWARDED: [Signal; 7] = [
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::TERM,
    Signal::USR1,
    Signal::USR2,
    Signal::WINCH,
];
