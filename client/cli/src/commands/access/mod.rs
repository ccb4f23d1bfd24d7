//! `conclave access`.

mod grant;
mod history;
mod hygiene;
mod leak;
mod pages;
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
    /// Show who read, used or changed a path
    #[command(after_help = "Example:\n  conclave access history -since=24h secret/app/db")]
    History(history::History),
    /// Show when secrets, roles, users, secret IDs and keys were last used
    #[command(after_help = "Example:\n  conclave access last-use auth/approle/")]
    LastUse(history::LastUse),
    /// Trace and revoke a leaked token, secret ID or entity
    #[command(after_help = "Example:\n  conclave access leak report -since=24h - < token.txt")]
    #[command(subcommand)]
    Leak(leak::Leak),
}

impl Access {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::WhoCan(who_can) => who_can.run(context).await,
            Self::WhatCan(what_can) => what_can.run(context).await,
            Self::Hygiene(hygiene) => hygiene.run(context).await,
            Self::History(history) => history.run(context).await,
            Self::LastUse(last_use) => last_use.run(context).await,
            Self::Leak(leak) => leak.run(context).await,
        }
    }
}
