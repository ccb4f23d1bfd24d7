//! Configured commands. Messages never quote one, because its arguments may hold a password.

use std::ffi::OsString;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Signal, kill_process_group};
use tokio::process::Command;

use crate::block::Block;
use crate::{Error, child, time};

/// A program with its arguments, or one string with white space, which `sh` runs.
#[derive(Clone, PartialEq)]
pub(crate) struct CommandLine(Vec<String>);

impl CommandLine {
    pub(crate) fn parse(block: &mut Block) -> Result<Option<Self>, Error> {
        let words = block.list("command")?;
        Ok((!words.is_empty()).then_some(Self(words)))
    }

    pub(crate) fn uses_shell(&self) -> bool {
        matches!(&self.0[..], [script] if script.contains(char::is_whitespace))
    }

    pub(crate) fn prepare(&self) -> Command {
        let mut command = Command::new(if self.uses_shell() { "sh" } else { &self.0[0] });
        if self.uses_shell() {
            command.args(["-c", &self.0[0]]);
        }
        command.args(&self.0[1..]).kill_on_drop(true);
        command
    }

    /// Runs the command to completion, or kills it and its children after `timeout`.
    pub(crate) async fn run(
        &self,
        timeout: Duration,
        variables: &[(String, OsString)],
    ) -> Result<(), String> {
        let mut command = self.prepare();
        let process =
            command.envs(variables.iter().cloned()).stdin(Stdio::null()).process_group(0).spawn();
        let mut process = process.map_err(|error| format!("cannot start the command: {error}"))?;
        match time::within(timeout, process.wait()).await {
            Some(Ok(status)) if status.success() => Ok(()),
            Some(Ok(status)) => Err(format!("the command failed with {status}")),
            Some(Err(error)) => Err(format!("cannot wait for the command: {error}")),
            None => {
                let _ = child::pid(&process).map(|pid| kill_process_group(pid, Signal::KILL));
                Err(format!("the command timed out after {timeout:?}"))
            }
        }
    }
}
