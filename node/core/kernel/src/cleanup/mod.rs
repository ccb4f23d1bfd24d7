//! Removes unreachable rows in the background.
//!
//! The leader works in small log entries and finds the remaining work in storage, so another leader
//! can continue after a crash.

mod mounts;
mod namespaces;
mod tokens;

use crate::{Error, errors};

pub use mounts::{sweep_disabled_mounts, sweep_engines, upgrade};
pub use namespaces::sweep_namespaces;
pub use tokens::{TokenSweep, finish_token_sweep, sweep_tokens};

/// A sequence of maintenance steps, in which one failing step does not block the others.
#[derive(Default)]
pub struct Round {
    first_failure: Option<Error>,
}

impl Round {
    /// Records a step's result. An error that affects only that step is deferred to [`Self::end`].
    pub fn after(&mut self, step: Result<(), Error>) -> Result<(), Error> {
        match step {
            Err(error) if errors::affects_one_step(&error) => {
                self.first_failure.get_or_insert(error);
                Ok(())
            }
            other => other,
        }
    }

    /// Returns the first deferred failure.
    pub fn end(self) -> Result<(), Error> {
        self.first_failure.map_or(Ok(()), Err)
    }
}
