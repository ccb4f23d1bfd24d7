//! `conclave people`, and the commands for one's own account.

pub(super) mod accept;
pub(super) mod account;
mod invite;
mod prompts;
mod remove;
mod view;

use clap::{Args, Subcommand};
use conclave_sdk::Operation;
use serde_json::{Value, json};

use super::confirmation::Confirmation;
use crate::output::plain;
use crate::{Context, Failure, Output, Response};

#[derive(Debug, Subcommand)]
pub(crate) enum People {
    /// Print a single-use link with which a person sets their password
    #[command(after_help = "Examples:
  conclave people invite -role=shop/dev:write ben
  conclave people invite -reset ben")]
    Invite(invite::Invite),
    /// List people with their roles and logins
    List,
    /// Show a person's logins, roles and paths
    Show(Name),
    /// Give roles to a person
    #[command(after_help = "Example:\n  conclave people grant ben shop:read group:ops")]
    Grant {
        #[command(flatten)]
        roles: Roles,
        /// Proceed even if a role lifts a restriction or takes access away
        #[arg(long)]
        force: bool,
    },
    /// Take roles from a person
    #[command(after_help = "Example:\n  conclave people revoke ben shop:read")]
    Revoke {
        #[command(flatten)]
        roles: Roles,
        /// Proceed even if no administrator remains
        #[arg(long)]
        force: bool,
    },
    /// End a person's sessions, logins and roles, and list what to rotate
    #[command(after_help = "Example:\n  conclave people remove -dry-run ben")]
    Remove(remove::Remove),
    /// Let a removed person sign in again, without their former roles
    Unblock(Name),
}

#[derive(Debug, Args)]
pub(crate) struct Name {
    /// The person's name, login name or ID
    name: String,
}

#[derive(Debug, Args)]
pub(crate) struct Roles {
    #[command(flatten)]
    person: Name,
    /// Such as admin, shop:read, shop/dev:write, group:NAME or policy:NAME
    #[arg(required = true, value_name = "ROLE")]
    roles: Vec<String>,
}

impl People {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        match self {
            Self::Invite(invite) => invite.run(context).await,
            Self::List => {
                let empty = || Response {
                    data: json!({"keys": [], "key_info": {}}),
                    ..Response::default()
                };
                let response = context.api().await?.list("sys/people").await?;
                view::show(format, &response.unwrap_or_else(empty), view::people)
            }
            Self::Show(person) => {
                let (api, path) = (context.api().await?, person.path()?);
                let response = api
                    .call("reading the person", Operation::Read, &path, &[].into(), None)
                    .await?;
                view::show(format, &response, view::person)
            }
            Self::Grant { roles, force } => {
                roles.send(context, json!({"add": roles.roles, "force": force})).await
            }
            Self::Revoke { roles, force } => {
                roles.send(context, json!({"remove": roles.roles, "force": force})).await
            }
            Self::Remove(remove) => remove.run(context).await,
            Self::Unblock(person) => {
                person.send(context, "unblocking", "unblock", json!({})).await?;
                Ok(Output::success(format, &format!("Unblocked {}", person.name)))
            }
        }
    }
}

impl Name {
    fn path(&self) -> Result<String, Failure> {
        let name = self.name.trim();
        if name.is_empty() || name.contains('/') || name.ends_with('.') {
            return Err(Failure::local(format!("{name:?} is not a person's name or ID")));
        }
        Ok(format!("sys/people/{name}"))
    }

    async fn send(
        &self,
        context: &Context,
        action: &str,
        route: &str,
        body: Value,
    ) -> Result<Response, Failure> {
        let (action, path) =
            (format!("{action} {}", self.name), format!("{}/{route}", self.path()?));
        context.api().await?.write(&action, &path, &body).await
    }
}

impl Roles {
    async fn send(&self, context: &Context, body: Value) -> Result<Output, Failure> {
        let response = self.person.send(context, "changing the roles of", "roles", body).await?;
        view::show(context.format()?, &response, |data| {
            format!("Success! Roles of {}: {}\n", plain(&data["name"]), view::names(&data["roles"]))
        })
    }
}

/// Warns, and on a terminal asks, if revoking the caller's token would leave no administrator.
pub(super) async fn confirm_own_revocation(
    context: &Context,
    confirmation: &Confirmation,
) -> Result<(), Failure> {
    let query = [("last_administrator".into(), "true".into())].into();
    // Other servers lack the route.
    let account = context.plain_api().await?.read("sys/account", &query).await.ok().flatten();
    if account.is_none_or(|account| account.data["last_administrator"] != true) {
        return Ok(());
    }
    crate::terminal::warn(&format!(
        "no other administrator is known to be able to sign in. {WAY_BACK}"
    ));
    confirmation.ask(context, "Revoke the last administrator's token")
}

const WAY_BACK: &str =
    "The way back is `conclaved recover-admin`, with the recovery or unseal shares.";
