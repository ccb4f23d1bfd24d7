//! `conclave patch`.

use clap::Args;
use conclave_sdk::Operation;

use super::write::Change;
use crate::{Context, Failure, Output};

#[derive(Args)]
pub(crate) struct Patch {
    /// Print only this field of the response
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// Allow a request without data
    #[arg(short, long)]
    force: bool,
    /// API path, without /v1/
    #[arg(value_name = "PATH")]
    path: String,
    /// key=value, key=@file, key=- (standard input), @file.json or - (JSON on standard input). A
    /// JSON null removes the field
    #[arg(value_name = "DATA")]
    data: Vec<String>,
}

impl std::fmt::Debug for Patch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Patch").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Patch {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let change = Change { operation: Operation::Patch, field: self.field.as_deref(), mfa: &[] };
        change.send(context, &self.path, &self.data, self.force).await
    }
}
