//! `conclave audit`: audit devices and logs.

mod anchors;
mod disable;
mod enable;
mod list;
mod verify;

use clap::Subcommand;

use crate::{Context, Failure, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Audit {
    /// Enable an audit device
    Enable(enable::Enable),
    /// Disable an audit device
    Disable(disable::Disable),
    /// List enabled audit devices
    List(list::List),
    /// Verify that no record of an audit log is missing or modified
    Verify(verify::Verify),
}

impl Audit {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::Enable(enable) => enable.run(context).await,
            Self::Disable(disable) => disable.run(context).await,
            Self::List(list) => list.run(context).await,
            Self::Verify(verify) => verify.run(context).await,
        }
    }
}
