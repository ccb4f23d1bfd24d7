//! Prompts for secrets and prints warnings.

use std::fs::File;
use std::io::{BufRead, BufReader, IsTerminal, Write};

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use crate::Failure;

/// Reads one line from the terminal without echo, or from standard input if that is redirected.
pub(crate) fn read_secret(prompt: &str) -> Result<String, Failure> {
    let line = if std::io::stdin().is_terminal() {
        prompt_without_echo(prompt)
    } else {
        crate::input::line(std::io::stdin().lock())
    };
    let line = line.map_err(|error| Failure::local(format!("cannot read the input: {error}")))?;
    Ok(line.trim().to_owned())
}

/// Prints a warning on standard error.
pub(crate) fn warn(message: &str) {
    let _ = writeln!(std::io::stderr(), "warning: {message}");
}

fn prompt_without_echo(prompt: &str) -> std::io::Result<String> {
    let mut terminal = File::options().read(true).write(true).open("/dev/tty")?;
    let guard = EchoGuard::begin(terminal.try_clone()?)?;
    terminal.write_all(prompt.as_bytes())?;
    let mut line = String::new();
    BufReader::new(&terminal).read_line(&mut line)?;
    drop(guard);
    terminal.write_all(b"\n")?;
    Ok(line)
}

/// Disables the terminal's echo until it is dropped.
struct EchoGuard {
    terminal: File,
    before: Termios,
}

impl EchoGuard {
    fn begin(terminal: File) -> std::io::Result<Self> {
        let before = tcgetattr(&terminal)?;
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        tcsetattr(&terminal, OptionalActions::Flush, &silent)?;
        Ok(Self { terminal, before })
    }
}

impl Drop for EchoGuard {
    fn drop(&mut self) {
        // A terminal that has been closed cannot be restored.
        let _ = tcsetattr(&self.terminal, OptionalActions::Now, &self.before);
    }
}
