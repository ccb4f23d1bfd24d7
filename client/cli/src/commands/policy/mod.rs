//! `conclave policy`.

mod arguments;
mod delete;
mod explain;
mod fmt;
mod history;
mod lint;
mod list;
mod mounts;
mod read;
mod write;

use clap::Subcommand;
use conclave_formats::{policy_layout as layout, policy_rules as rules};

use crate::{Context, Failure, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Policy {
    /// List policies
    List(list::List),
    /// Print a policy
    Read(read::Read),
    /// Create or update a policy from a file or standard input
    #[command(after_help = "Example:\n  conclave policy write dev dev.hcl")]
    Write(write::Write),
    /// Delete a policy
    Delete(delete::Delete),
    /// List a policy's versions with their authors, or print one
    #[command(
        after_help = "Example:\n  conclave policy history -version=3 dev | conclave policy write dev -"
    )]
    History(history::History),
    /// Show what changed between two versions of a policy
    Diff(history::Diff),
    /// Format a policy file
    Fmt(fmt::Fmt),
    /// Check a policy file for mistakes; needs no server
    Lint(lint::Lint),
    /// Explain whether a token or policy allows an operation, and which rule decides
    #[command(after_help = "Example:
  conclave policy explain -policy=dev -operation=update secret/data/app")]
    Explain(explain::Explain),
}

impl Policy {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::List(list) => list.run(context).await,
            Self::Read(read) => read.run(context).await,
            Self::Write(write) => write.run(context).await,
            Self::Delete(delete) => delete.run(context).await,
            Self::History(history) => history.run(context).await,
            Self::Diff(diff) => diff.run(context).await,
            Self::Fmt(fmt) => fmt.run(context),
            Self::Lint(lint) => lint.run(context).await,
            Self::Explain(explain) => explain.run(context).await,
        }
    }
}
