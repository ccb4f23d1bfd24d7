//! `conclave operator region`.

mod lost_value;
mod lost_writes;
mod prefer;
mod promote;
mod repeat_removals;
mod split;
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
    /// Make the surviving nodes the cluster, after the loss of the voters' region
    Promote(promote::Promote),
    /// Give up on a destroyed member that a promotion lost, and stop trying to fence it
    Forget {
        /// Name of the lost member
        member: String,
    },
    /// End this cluster in favor of its rival; its own writes become lost writes there
    Yield {
        /// Name of any member of the cluster to keep
        member: String,
    },
    /// Report, show and restore the writes that a promotion lost
    LostWrites(lost_writes::LostWrites),
}

impl Region {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::Promote(promote) => promote.run(context).await,
            Self::LostWrites(report) => report.run(context).await,
            Self::Forget { member } => split::forget(context, member).await,
            Self::Yield { member } => split::yield_to(context, member).await,
            Self::Status => status::run(context).await,
            Self::Prefer(prefer) => prefer.run(context).await,
            Self::Switch(switch) => switch.run(context).await,
        }
    }
}
