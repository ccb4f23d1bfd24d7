//! `conclave print`.

use clap::Subcommand;
use serde_json::json;

use crate::{Context, Failure, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Print {
    /// Print the token that commands currently use
    Token,
}

impl Print {
    pub(crate) fn run(&self, context: &Context) -> Result<Output, Failure> {
        let Self::Token = self;
        // The format variable is ignored, because `-output-curl-string` embeds this command.
        let format = context.format_by_flag();
        let token = context.token()?.unwrap_or_default();
        Ok(if format.is_table() {
            Output::new(format!("{token}\n"))
        } else {
            Output::document(format, &json!({ "token": token }))
        })
    }
}
