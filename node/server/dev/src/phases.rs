//! Shows the progress of a cluster's start.

use std::io::IsTerminal as _;
use std::time::Duration;

use indicatif::ProgressBar;

/// A spinner on a terminal, and otherwise one line per phase.
pub struct Phases(Option<ProgressBar>);

impl Phases {
    /// Writes to standard error.
    pub fn new() -> Self {
        let spinner = std::io::stderr().is_terminal().then(ProgressBar::new_spinner);
        if let Some(spinner) = &spinner {
            spinner.enable_steady_tick(TICK);
        }
        Self(spinner)
    }

    pub(crate) fn begin(&self, phase: &'static str) {
        match &self.0 {
            Some(spinner) => spinner.set_message(phase),
            None => eprintln!("{phase}"),
        }
    }

    /// Removes the spinner.
    pub fn finish(&self) {
        if let Some(spinner) = &self.0 {
            spinner.finish_and_clear();
        }
    }
}

impl Default for Phases {
    fn default() -> Self {
        Self::new()
    }
}

const TICK: Duration = Duration::from_millis(100);
