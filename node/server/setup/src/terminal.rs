//! Questions on the terminal. They go to standard error, which leaves standard output to results.

use std::io::{self, IsTerminal as _, stdin};

use anyhow::{Context, ensure};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use zeroize::Zeroizing;

/// A setting that comes from its flag, the terminal or its default, in that order.
pub(crate) struct Question<'a> {
    pub(crate) flag: &'a str,
    pub(crate) given: Option<&'a str>,
    pub(crate) text: &'a str,
    pub(crate) default: Option<&'a str>,
}

#[derive(Clone, Copy)]
pub(crate) struct Terminal {
    pub(crate) is_interactive: bool,
}

impl Terminal {
    pub(crate) fn new(may_ask: bool) -> Self {
        Self { is_interactive: may_ask && stdin().is_terminal() && io::stderr().is_terminal() }
    }

    /// Returns the parsed answer. The question is repeated until a typed answer is valid.
    pub(crate) fn ask<T>(
        self,
        Question { flag, given, text, default }: Question<'_>,
        parse: impl Fn(&str) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        if given.is_some() || !self.is_interactive {
            let answer =
                given.or(default).with_context(|| format!("{flag} is required. {text}"))?;
            return parse(answer.trim()).with_context(|| flag.to_owned());
        }
        eprintln!("\n{text}");
        let shown = default.map(|default| format!(" [{default}]")).unwrap_or_default();
        loop {
            let line = read_line(&format!("{flag}{shown}: "))?;
            // A file that is dragged into a terminal arrives in quotes.
            let typed = line.trim().trim_matches(['"', '\'']);
            match Some(typed).filter(|typed| !typed.is_empty()).or(default).map(&parse) {
                Some(Ok(answer)) => return Ok(answer),
                Some(Err(error)) => eprintln!("{error:#}"),
                None => {}
            }
        }
    }
}

/// Turns off the terminal's echo until it is dropped.
pub(crate) struct HiddenInput(Termios);

impl HiddenInput {
    pub(crate) fn start() -> io::Result<Self> {
        let settings = tcgetattr(stdin())?;
        let mut silent = settings.clone();
        silent.local_modes = (settings.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
        tcsetattr(stdin(), OptionalActions::Now, &silent)?;
        Ok(Self(settings))
    }
}

impl Drop for HiddenInput {
    fn drop(&mut self) {
        // The flush keeps surplus shares from reaching the shell and its history.
        let _ = tcsetattr(stdin(), OptionalActions::Flush, &self.0);
    }
}

pub(crate) fn read_line(prompt: &str) -> anyhow::Result<Zeroizing<String>> {
    eprint!("{prompt}");
    let mut line = Zeroizing::new(String::new());
    ensure!(stdin().read_line(&mut line)? > 0, "canceled");
    Ok(line)
}

/// Quotes an argument of a printed command, if a shell would change it.
pub(crate) fn quoted(argument: &str) -> String {
    if argument.chars().all(|c| c.is_ascii_alphanumeric() || "/.:-_".contains(c)) {
        return argument.to_owned();
    }
    format!("'{}'", argument.replace('\'', r"'\''"))
}
