//! `conclave secrets`: secrets engines.

use clap::Subcommand;

use super::mount::{Disable, Enable, Kind, List, Relocate, Tune};
use crate::{Context, Failure, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Secrets {
    /// Enable a secrets engine
    Enable(Enable),
    /// Disable a secrets engine and delete its data
    Disable(Disable),
    /// List enabled secrets engines
    List(List),
    /// Change a secrets engine's settings
    Tune(Tune),
    /// Move a secrets engine and its data to another path
    Move(Relocate),
}

impl Secrets {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let kind = Kind::Secrets;
        match self {
            Self::Enable(enable) => enable.run(kind, context).await,
            Self::Disable(disable) => disable.run(kind, context).await,
            Self::List(list) => list.run(kind, context).await,
            Self::Tune(tune) => tune.run(kind, context).await,
            Self::Move(relocate) => relocate.run(kind, context).await,
        }
    }
}
