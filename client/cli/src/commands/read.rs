//! `conclave read`.

use clap::Args;
use conclave_sdk::Operation;
use serde_json::Value;

use super::context::is_true;
use super::{Context, Failure, path};
use crate::output::{Format, Output};
use crate::values;

#[derive(Debug, Args)]
pub(crate) struct Read {
    /// Print only this field of the response
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// API path, such as `secret/data/app`
    #[arg(value_name = "PATH")]
    path: String,
    /// Query parameters as key=value
    #[arg(value_name = "DATA")]
    data: Vec<String>,
}

impl Read {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let path = path::clean(&self.path)?;
        let mut query = path::query(&values::parse(&self.data, std::io::stdin())?);
        let api = context.wrapping_api().await?;
        // Over HTTP this parameter makes a read a list.
        let lists = query.remove("list").is_some_and(|list| is_true(&list));
        let operation = if lists { Operation::List } else { Operation::Read };
        // In the raw format every 404 is a failure, whatever its body says.
        let is_raw = format == Format::Raw;
        let answer = match api.look(operation, &path, &query).await? {
            Some(answer) if is_raw && answer.is_absent => {
                let told = format!("{}{}", answer.warning_text(), nothing_at(&path));
                return Err(Failure::Server(told));
            }
            Some(answer) => answer,
            None => return Err(nothing_at(&path)),
        };
        if is_raw && self.field.is_none() && answer.is_bare {
            let shown = match &answer.data {
                Value::String(text) => Output::good(text.clone()),
                data => Output::document(format, data),
            };
            return Ok(shown.with_notes(&answer.warning_text()));
        }
        answer.show(format, self.field.as_deref())
    }
}

pub(crate) fn nothing_at(path: &str) -> Failure {
    Failure::Server(format!("No value found at {path}"))
}
