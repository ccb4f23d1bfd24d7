//! `conclave operator region`.

mod prefer;
mod status;
mod switch;

use clap::Subcommand;

use crate::{Context, Failure, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Region {
    /// Show each region and zone, its lag, and whether the cluster survives its loss
    Status,
    /// Keep the leader in a region while it has a healthy voter
    Prefer(prefer::Prefer),
    /// Move the voters to another region, without losing a write
    Switch(switch::Switch),
}

impl Region {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::Status => status::run(context).await,
            Self::Prefer(prefer) => prefer.run(context).await,
            Self::Switch(switch) => switch.run(context).await,
        }
    }
}
