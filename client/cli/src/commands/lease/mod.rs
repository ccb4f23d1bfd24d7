//! `conclave lease`.

mod failing;
mod id;
mod lookup;
mod renew;
mod resolve;
mod revoke;
mod unknown;

use clap::Subcommand;

use crate::{Context, Failure, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Lease {
    /// Show a lease's expiry time
    Lookup(lookup::Lookup),
    /// Renew a lease
    Renew(renew::Renew),
    /// Revoke leases and their credentials
    Revoke(revoke::Revoke),
    /// List the leases whose revocation is pending or failing
    Failing(failing::Failing),
    /// Retry a mount's pending revocations now
    Retry(resolve::Selection),
    /// Read or correct the settings of a disabled mount or a deleted namespace's mount
    Repair(resolve::Repair),
    /// Discard a mount's pending revocations, leaving their credentials in place
    Force(resolve::Selection),
    /// List the calls to plugins whose outcome is unknown
    Unknown(unknown::Unknown),
    /// Dismiss calls with an unknown outcome, after checking the external system
    Dismiss(unknown::Dismiss),
}

impl Lease {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::Lookup(lookup) => lookup.run(context).await,
            Self::Renew(renew) => renew.run(context).await,
            Self::Revoke(revoke) => revoke.run(context).await,
            Self::Failing(failing) => failing.run(context).await,
            Self::Retry(selection) => selection.retry(context).await,
            Self::Repair(repair) => repair.run(context).await,
            Self::Force(selection) => selection.force(context).await,
            Self::Unknown(unknown) => unknown.run(context).await,
            Self::Dismiss(dismiss) => dismiss.run(context).await,
        }
    }
}
