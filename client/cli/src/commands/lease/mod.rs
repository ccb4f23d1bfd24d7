//! `conclave lease`: what was lent for a while.

mod lookup;
mod renew;
mod revoke;

use clap::Subcommand;

use super::{Context, Failure};
use crate::output::Output;

/// Show, renew and revoke leases.
#[derive(Debug, Subcommand)]
pub(crate) enum Lease {
    /// Show a lease's expiry time
    Lookup(lookup::Lookup),
    /// Renew a lease
    Renew(renew::Renew),
    /// Revoke leases and their credentials
    Revoke(revoke::Revoke),
}

impl Lease {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::Lookup(lookup) => lookup.run(context).await,
            Self::Renew(renew) => renew.run(context).await,
            Self::Revoke(revoke) => revoke.run(context).await,
        }
    }
}

/// The id of a lease: the path that it came from and a name of its own.
fn clean_id(id: &str) -> Result<&str, Failure> {
    let id = id.trim();
    if id.is_empty() { Err(Failure::local("Missing ID!".into())) } else { Ok(id) }
}
