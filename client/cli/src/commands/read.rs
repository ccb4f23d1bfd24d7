//! `conclave read`.

use clap::Args;
use conclave_sdk::Operation;
use serde_json::Value;

use crate::flags::is_true;
use crate::{Context, Failure, Format, Output, path, values};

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
        let response = match api.lookup(operation, &path, &query).await? {
            Some(response) if is_raw && response.is_absent => {
                let message = format!("{}{}", response.warning_text(), Failure::no_value(&path));
                return Err(Failure::Server(message));
            }
            Some(response) => response,
            None => return Err(Failure::no_value(&path)),
        };
        if is_raw && self.field.is_none() && response.is_bare {
            let shown = match &response.data {
                Value::String(text) => Output::new(text.clone()),
                data => Output::document(format, data),
            };
            return Ok(shown.with_notes(&response.warning_text()));
        }
        response.show(format, self.field.as_deref())
    }
}
