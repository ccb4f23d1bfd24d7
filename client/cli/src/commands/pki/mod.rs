//! `conclave pki`: checks PKI mounts, and issues and verifies intermediate CAs.

mod expiring;
mod health;
mod issue;
mod issuer;
mod reissue;
mod verify;

use clap::Subcommand;

use crate::{Context, Failure, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Pki {
    /// List the issuers and stored certificates that expire soon
    Expiring(expiring::Expiring),
    /// Check a mount's issuers, CRLs, roles and settings
    #[command(after_help = health::EXIT_CODES)]
    HealthCheck(health::HealthCheck),
    /// Create an intermediate CA in a mount, signed by an existing issuer
    Issue(issue::Issue),
    /// Like issue, with the names, constraints and lifetime of an existing certificate
    Reissue(reissue::Reissue),
    /// Show in which respects one issuer is the parent of another
    VerifySign(verify::VerifySign),
    /// Show which issuers a parent has signed
    ListIntermediates(verify::ListIntermediates),
}

impl Pki {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let result = match self {
            Self::Expiring(command) => return command.run(context).await,
            Self::HealthCheck(command) => Box::pin(command.run(context)).await,
            Self::Issue(command) => Box::pin(command.run(context)).await,
            Self::Reissue(command) => Box::pin(command.run(context)).await,
            Self::VerifySign(command) => command.run(context).await,
            Self::ListIntermediates(command) => command.run(context).await,
        };
        // As in Vault's CLI, every error exits with 1. For `health-check`, 2 is a result.
        result.map_err(|failure| match failure {
            Failure::Server(_) | Failure::NoValue(_) | Failure::Api(_) => {
                Failure::local(failure.to_string())
            }
            other => other,
        })
    }
}
