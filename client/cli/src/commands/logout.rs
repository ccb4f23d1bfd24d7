//! `conclave logout`.

use std::collections::BTreeMap;

use clap::Args;
use conclave_sdk::Reason;
use serde_json::json;

use super::people::is_last_administrator;
use crate::terminal::warn;
use crate::{Api, Context, Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Logout {
    /// Only forget the token, which stays valid
    #[arg(long)]
    no_revoke: bool,
    /// Revoke the token even if it is a root token or the last administrator's
    #[arg(long, conflicts_with = "no_revoke")]
    force: bool,
}

impl Logout {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        if context.given_token().is_some() {
            warn("logout ignores a token in a variable or flag; use `conclave token revoke -self`");
        }
        let Some(token) = context.stored_token()? else {
            return Ok(Output::message(format, "You are not logged in."));
        };
        let outcome = if self.no_revoke {
            "The token was not revoked."
        } else {
            match self.revoke(&context.api_as(Some(token.clone())).await?).await {
                Ok(()) => "The token is revoked, with its leases and child tokens.",
                Err(failure) if failure.reason() == Some(Reason::InvalidToken) => {
                    "The token was no longer valid on this server."
                }
                Err(failure @ Failure::Api(_)) => {
                    let advice = "you are still logged in, and -no-revoke only forgets the token";
                    return Err(Failure::Server(format!("{failure}; {advice}")));
                }
                Err(failure) => return Err(failure),
            }
        };
        context.forget_login(&token)?;
        Ok(Output::message(format, &format!("You are logged out. {outcome}")))
    }

    async fn revoke(&self, api: &Api) -> Result<(), Failure> {
        if !self.force && is_irreplaceable(api).await? {
            let advice = "use -no-revoke to forget it, or -force to revoke it";
            return Err(Failure::local(format!(
                "no login can replace this administrator's token; {advice}"
            )));
        }
        api.write("revoking the token", "auth/token/revoke-self", &json!({})).await.map(drop)
    }
}

async fn is_irreplaceable(api: &Api) -> Result<bool, Failure> {
    let token = api.read("auth/token/lookup-self", &BTreeMap::new()).await?.unwrap_or_default();
    let is_root = token.data["policies"].as_array().is_some_and(|all| all.contains(&json!("root")));
    Ok(is_last_administrator(api).await || is_root)
}
