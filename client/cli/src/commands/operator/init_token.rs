//! The token that a node with `init_token_file` requires before it belongs to a cluster.

use std::path::{Path, PathBuf};

use clap::Args;
use conclave_sdk::{Client, Token};

use crate::{Context, Failure, input};

#[derive(Debug, Default, Args)]
pub(super) struct InitToken {
    /// The node's `init_token_file`, or a copy of it [env: CONCLAVE_INIT_TOKEN_FILE]
    #[arg(long, value_name = "FILE")]
    init_token_file: Option<PathBuf>,
}

impl InitToken {
    /// Makes `client` send the token, if there is one. The variable's file may be missing, because
    /// a member of a cluster does not create it.
    pub(super) fn apply(&self, context: &Context, client: Client) -> Result<Client, Failure> {
        let variable = context.environment().get("INIT_TOKEN_FILE").map(Path::new);
        let variable = variable.filter(|path| !matches!(path.try_exists(), Ok(false)));
        let Some(path) = self.init_token_file.as_deref().or(variable) else { return Ok(client) };
        let text = std::fs::read(path).and_then(|bytes| input::decode(&bytes));
        let text = text.map_err(|error| {
            Failure::local(format!("cannot read the init token in {}: {error}", path.display()))
        })?;
        Ok(client.with_token(&Token::new(text.trim()))?)
    }
}
