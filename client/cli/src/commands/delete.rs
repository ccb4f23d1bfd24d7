//! `conclave delete`.

use clap::Args;
use conclave_sdk::Operation;

use super::{Context, Failure, path};
use crate::output::{Format, Output};
use crate::values;

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Print only this field of the response
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// API path, without /v1/
    #[arg(value_name = "PATH")]
    path: String,
    /// Query parameters as key=value
    #[arg(value_name = "DATA")]
    data: Vec<String>,
}

impl Delete {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let path = path::clean(&self.path)?;
        let query = path::query(&values::parse(&self.data, std::io::stdin())?);
        let doing = format!("deleting {path}");
        let api = context.wrapping_api().await?;
        let answer = api.call(&doing, Operation::Delete, &path, &query, None).await?;
        if answer.is_empty() {
            return Ok(deleted(format, &path).unless_for(self.field.as_deref()));
        }
        answer.show(format, self.field.as_deref())
    }
}

pub(crate) fn deleted(format: Format, path: &str) -> Output {
    Output::done(format, &format!("Success! Data deleted (if it existed) at: {path}"))
}
