//! The question before a deletion that is large or final.

use std::io::{IsTerminal, Write, stderr, stdin};

use clap::Args;

use crate::{Context, Failure};

#[derive(Debug, Default, Args)]
pub(crate) struct Confirmation {
    /// Do not ask for confirmation on a terminal
    #[arg(long)]
    yes: bool,
}

impl Confirmation {
    /// Whether [`Self::ask`] asks a question, so that a plan is worth preparing.
    pub(crate) fn will_ask(&self, context: &Context) -> bool {
        !self.yes && context.may_confirm() && stdin().is_terminal() && stderr().is_terminal()
    }

    /// Fails if a user at a terminal declines `action`. Without a terminal, nothing is asked.
    pub(crate) fn ask(&self, context: &Context, action: &str) -> Result<(), Failure> {
        if !self.will_ask(context) {
            return Ok(());
        }
        let place = match context.namespace() {
            "" => String::new(),
            namespace => format!(" in namespace {namespace}"),
        };
        match choose(&format!("{action}{place}")) {
            true => Ok(()),
            false => Err(Failure::local("not confirmed; nothing was changed".into())),
        }
    }
}

/// Asks a question on the terminal, and returns whether the answer is yes.
pub(crate) fn choose(question: &str) -> bool {
    let _ = write!(stderr(), "{question}? [y/N] ");
    let answer = crate::input::line(stdin().lock()).unwrap_or_default();
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}
