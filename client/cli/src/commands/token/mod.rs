//! `conclave token`.

mod capabilities;
mod create;
mod lookup;
mod renew;
mod revoke;
mod subject;

use clap::Subcommand;

use crate::{Context, Failure, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Create a token as a child of the current token
    #[command(after_help = "Example:\n  conclave token create -policy=dev -ttl=1h")]
    Create(Box<create::Create>),
    /// Show a token's properties, by default those of the current token
    Lookup(lookup::Lookup),
    /// Renew a token, by default the current token
    #[command(after_help = "Example:\n  conclave token renew -increment=1h")]
    Renew(renew::Renew),
    /// Revoke a token and its children
    Revoke(revoke::Revoke),
    /// Show a token's capabilities on a path
    Capabilities(capabilities::Capabilities),
}

impl Token {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::Create(create) => create.run(context).await,
            Self::Lookup(lookup) => lookup.run(context).await,
            Self::Renew(renew) => renew.run(context).await,
            Self::Revoke(revoke) => revoke.run(context).await,
            Self::Capabilities(capabilities) => capabilities.run(context).await,
        }
    }
}
