//! `conclave auth`: auth methods.

use clap::{Args, Subcommand};

use super::mount::{Disable, Enable, Kind, List, Relocate, Tune};
use super::path_help;
use crate::{Context, Failure, Output, path};

#[derive(Debug, Subcommand)]
#[command(disable_help_subcommand = true)]
pub(crate) enum Auth {
    /// Enable an auth method
    Enable(Enable),
    /// Disable an auth method, delete its data and revoke its tokens
    Disable(Disable),
    /// List enabled auth methods
    List(List),
    /// Change an auth method's settings
    Tune(Tune),
    /// Move an auth method and its data to another path
    Move(Relocate),
    /// Show the API help for an auth method
    Help(Help),
}

#[derive(Debug, Args)]
pub(crate) struct Help {
    /// Mount path of the auth method
    #[arg(value_name = "PATH")]
    path: String,
}

impl Auth {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let kind = Kind::Auth;
        match self {
            Self::Enable(enable) => enable.run(kind, context).await,
            Self::Disable(disable) => disable.run(kind, context).await,
            Self::List(list) => list.run(kind, context).await,
            Self::Tune(tune) => tune.run(kind, context).await,
            Self::Move(relocate) => relocate.run(kind, context).await,
            Self::Help(help) => {
                let path = path::clean(&help.path)?;
                let mount = path.strip_prefix("auth/").unwrap_or(&path);
                path_help::of_path(context, &format!("auth/{mount}")).await
            }
        }
    }
}
