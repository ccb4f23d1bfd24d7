//! Reads Vault's key shares from the terminal, without echo, or else from standard input.

use std::io::{self, BufRead, IsTerminal, Read, stdin};

use conclave_import::{SharePrompt, ShareSource, printable};
use conclave_runtime::system::text;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use zeroize::Zeroizing;

pub(super) struct Input {
    /// The terminal's settings; `None` if standard input is not a terminal.
    terminal: Option<Termios>,
    /// A prompt is repeated if its response had no new share.
    last_prompt: String,
}

/// Restores the terminal's echo when it is dropped, even if a prompt is still waiting.
pub(super) struct TerminalGuard(Option<Termios>);

impl Input {
    pub(super) fn open() -> io::Result<(Self, TerminalGuard)> {
        let terminal = stdin().is_terminal().then(|| tcgetattr(stdin())).transpose()?;
        Ok((
            Self { terminal: terminal.clone(), last_prompt: String::new() },
            TerminalGuard(terminal),
        ))
    }
}

impl ShareSource for Input {
    fn read(&mut self, prompt: SharePrompt<'_>) -> io::Result<Option<Zeroizing<String>>> {
        let (mut bytes, mut input) = (Zeroizing::new(Vec::new()), stdin().lock().take(BYTES_MAX));
        match &self.terminal {
            Some(settings) => {
                // Echo stays off afterwards, so that further pasted shares are not shown either.
                let mut silent = settings.clone();
                silent.local_modes.remove(LocalModes::ECHO);
                silent.local_modes.insert(LocalModes::ECHONL);
                tcsetattr(stdin(), OptionalActions::Now, &silent)?;
                let previous = std::mem::replace(&mut self.last_prompt, describe(prompt));
                if previous == self.last_prompt {
                    eprintln!("That is not a share in base64 or hex, or it was entered before.");
                }
                eprint!("{}", self.last_prompt);
                input.read_until(b'\n', &mut bytes)?;
            }
            None if input.read_to_end(&mut bytes)? as u64 == BYTES_MAX => {
                return Err(io::Error::other("standard input exceeds 1 MiB"));
            }
            None => {}
        }
        let is_skipped = !prompt.namespace.is_empty() && bytes.trim_ascii().is_empty();
        Ok((!bytes.is_empty() && !is_skipped).then(|| text::decode(&bytes).into()))
    }
}

impl Drop for TerminalGuard {
    fn drop(&mut self) {
        if let Some(settings) = &self.0 {
            // The flush keeps surplus shares from reaching the shell and its history.
            let _ = tcsetattr(stdin(), OptionalActions::Flush, settings);
        }
    }
}

fn describe(SharePrompt { namespace, given, threshold, .. }: SharePrompt<'_>) -> String {
    let share = format!("unseal share {} of {threshold}", given + 1);
    match namespace {
        "" => format!("Vault's {share} (will be hidden): "),
        path => {
            format!("Namespace {}: {share} (will be hidden; empty to skip it): ", printable(path))
        }
    }
}

const BYTES_MAX: u64 = 1 << 20;
