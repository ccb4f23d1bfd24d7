//! The `exec` block: runs an application with secrets in its environment.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Signal, kill_process_group, test_kill_process_group};
use tokio::process::Child;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::block::Block;
use crate::child::{self, Signals, termination};
use crate::command::CommandLine;
use crate::{Error, time};

/// The rendered `env_template` blocks; `None` until every template has rendered.
pub(crate) type Variables = Option<BTreeMap<String, OsString>>;

pub(crate) struct Exec {
    command: CommandLine,
    restarts: bool,
    stop_signal: Signal,
    stdout: Option<PathBuf>,
    stderr: Option<PathBuf>,
}

impl Exec {
    pub(crate) fn parse(block: &mut Block) -> Result<Self, Error> {
        let restarts =
            block.choice("restart_on_secret_changes", &[("always", true), ("never", false)]);
        Ok(Self {
            command: CommandLine::parse(block)?
                .ok_or_else(|| block.error("command is required"))?,
            restarts: restarts?.unwrap_or(true),
            stop_signal: block.choice("restart_stop_signal", SIGNALS)?.unwrap_or(Signal::TERM),
            stdout: block.path("child_process_stdout")?,
            stderr: block.path("child_process_stderr")?,
        })
    }

    /// Runs the child until it exits by itself or `work` ends, and returns the exit code. `work` is
    /// polled throughout, so files stay fresh while a child stops.
    pub(crate) async fn supervise(
        mut self,
        mut variables: watch::Receiver<Variables>,
        signals: &mut Signals,
        work: impl Future<Output = Result<(), Error>>,
    ) -> Result<u8, Error> {
        let mut work = pin!(work);
        tokio::select! {
            _ = variables.changed() => {}
            outcome = &mut work => return outcome.map(|()| 0),
            () = termination(signals, || ()) => return Ok(0),
        }
        let failed = |error| Error(format!("cannot run the exec command: {error}"));
        let mut child = self.spawn(&mut variables).map_err(failed)?;
        let outcome = tokio::select! {
            code = self.follow(&mut child, &mut variables, signals) => return code.map_err(failed),
            outcome = work => outcome,
        };
        self.stop(&mut child).await;
        outcome.map(|()| 0)
    }

    async fn follow(
        &mut self,
        child: &mut Child,
        variables: &mut watch::Receiver<Variables>,
        signals: &mut Signals,
    ) -> io::Result<u8> {
        loop {
            tokio::select! {
                biased;
                status = child.wait() => return status.map(child::exit_code),
                signal = signals.next() => {
                    // A child that is shutting down must not be restarted.
                    self.restarts &= !matches!(signal, Signal::INT | Signal::TERM);
                    if self.command.uses_shell() || !child::is_from_terminal(signal) {
                        self.send(child, signal);
                    }
                }
                Ok(()) = variables.changed(), if self.restarts => {
                    info!("restarting the child process because a secret changed");
                    self.stop(child).await;
                    *child = self.spawn(variables)?;
                }
            }
        }
    }

    fn spawn(&self, variables: &mut watch::Receiver<Variables>) -> io::Result<Child> {
        let output = |path: &Option<PathBuf>| match path {
            Some(path) => {
                File::options().create(true).append(true).mode(0o600).open(path).map(Stdio::from)
            }
            None => Ok(Stdio::inherit()),
        };
        let mut command = self.command.prepare();
        if self.command.uses_shell() {
            // A shell does not pass signals on, so they go to its process group.
            command.process_group(0);
        }
        command.envs(variables.borrow_and_update().iter().flatten());
        command.stdout(output(&self.stdout)?).stderr(output(&self.stderr)?).spawn()
    }

    fn send(&self, child: &Child, signal: Signal) {
        match child::pid(child).filter(|_| self.command.uses_shell()) {
            Some(group) => _ = kill_process_group(group, signal),
            None => child::send(child, signal),
        }
    }

    async fn stop(&self, child: &mut Child) {
        let group = child::pid(child).filter(|_| self.command.uses_shell());
        self.send(child, self.stop_signal);
        let exit = async {
            let _ = child.wait().await;
            while let Some(group) = group.filter(|group| test_kill_process_group(*group).is_ok()) {
                // As process 1 of a container, the agent inherits the shell's children.
                let _ = rustix::process::waitpgid(group, rustix::process::WaitOptions::NOHANG);
                time::sleep(Duration::from_millis(20)).await;
            }
        };
        if time::within(STOP_TIME_MAX, exit).await.is_none() {
            warn!("killing the child process, which did not stop within {STOP_TIME_MAX:?}");
            let _ = group.map(|group| kill_process_group(group, Signal::KILL));
            let _ = child.kill().await;
        }
    }
}

const STOP_TIME_MAX: Duration = Duration::from_secs(30);

const SIGNALS: &[(&str, Signal)] = &[
    ("SIGTERM", Signal::TERM),
    ("SIGINT", Signal::INT),
    ("SIGQUIT", Signal::QUIT),
    ("SIGHUP", Signal::HUP),
    ("SIGKILL", Signal::KILL),
    ("SIGABRT", Signal::ABORT),
    ("SIGUSR1", Signal::USR1),
    ("SIGUSR2", Signal::USR2),
    ("SIGWINCH", Signal::WINCH),
];
