//! `conclave token`.

mod capabilities;
mod create;
mod lookup;
mod renew;
mod revoke;

use clap::Subcommand;

use super::{Context, Failure};
use crate::output::Output;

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

/// The token that a command applies to. It never appears in a message.
enum Subject<'a> {
    Own,
    Token(&'a str),
    Accessor(&'a str),
}

impl<'a> Subject<'a> {
    /// The argument is a token, or an accessor with `-accessor`.
    fn new(word: Option<&'a str>, is_accessor: bool) -> Result<Self, Failure> {
        match (word.map(str::trim).filter(|word| !word.is_empty()), is_accessor) {
            (Some(accessor), true) => Ok(Self::Accessor(accessor)),
            (Some(token), false) => Ok(Self::Token(token)),
            (None, false) => Ok(Self::Own),
            (None, true) => Err(Failure::local(
                "Not enough arguments with -accessor (expected 1, got 0)".into(),
            )),
        }
    }

    /// The path and body of `verb`, such as `renew`.
    fn request(&self, verb: &str) -> (String, serde_json::Value) {
        use serde_json::json;
        match self {
            Self::Own => (format!("auth/token/{verb}-self"), json!({})),
            Self::Token(token) => (format!("auth/token/{verb}"), json!({ "token": token })),
            Self::Accessor(accessor) => {
                (format!("auth/token/{verb}-accessor"), json!({ "accessor": accessor }))
            }
        }
    }
}
