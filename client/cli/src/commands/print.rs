//! `conclave print`: what this program would use.

use clap::Subcommand;
use serde_json::json;

use super::{Context, Failure};
use crate::output::Output;

/// What this program would use.
#[derive(Debug, Subcommand)]
pub(crate) enum Print {
    /// Print the token that commands currently use
    Token,
}

impl Print {
    pub(crate) fn run(&self, context: &Context) -> Result<Output, Failure> {
        let Self::Token = self;
        // The lines of -output-curl-string call this, whatever variables are set.
        let format = context.format_by_flag();
        let token = context.token()?.unwrap_or_default();
        Ok(if format.is_table() {
            Output::good(format!("{token}\n"))
        } else {
            Output::document(format, &json!({ "token": token }))
        })
    }
}
