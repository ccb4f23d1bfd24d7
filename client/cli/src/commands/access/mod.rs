//! `conclave access`.

mod grant;
mod hygiene;
mod what_can;
mod who_can;

use clap::Subcommand;

use crate::{Context, Failure, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Access {
    /// List who can use a path, and who could grant it to themselves
    #[command(after_help = "Example:\n  conclave access who-can -capability=read secret/app/db")]
    WhoCan(who_can::WhoCan),
    /// List what an entity, group, role or token can do
    #[command(after_help = "Example:\n  conclave access what-can -role=auth/approle/role/web")]
    WhatCan(what_can::WhatCan),
    /// Report unread and old secrets, unused roles and policies, and risky tokens and certificates
    #[command(after_help = "Example:\n  conclave access hygiene -unused-for=30d")]
    Hygiene(hygiene::Hygiene),
}

impl Access {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::WhoCan(who_can) => who_can.run(context).await,
            Self::WhatCan(what_can) => what_can.run(context).await,
            Self::Hygiene(hygiene) => hygiene.run(context).await,
        }
    }
}
