//! `conclave read`.

use clap::Args;
use conclave_sdk::Operation;

use crate::flags::is_true;
use crate::{Context, Failure, Format, Output, Response, Style, path, values};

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
        context.check_field_by_flag(self.field.as_deref())?;
        let path = path::clean(&self.path)?;
        let mut query = path::query(&values::parse(&self.data, std::io::stdin())?);
        let mut api = context.wrapping_api().await?;
        // The SDK defaults to Prometheus' text, and only the HTTP API has Vault's JSON format.
        if context.style != Style::Conclave && path == "sys/metrics" {
            query.entry("format".into()).or_default();
            // A request that is only printed has no client.
            if let Ok(client) = context.http_client().await {
                api = api.with_client(client);
            }
        }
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
            Some(response) if !is_blank(&response) => response,
            _ => return Err(Failure::no_value(&path)),
        };
        if is_raw && self.field.is_none() && response.is_bare && response.body().is_none() {
            return Ok(
                Output::document(format, &response.data).with_notes(&response.warning_text())
            );
        }
        response.show(format, self.field.as_deref())
    }
}

/// Whether there is nothing to print, as for `pki/ca/pem` before the mount has a CA.
fn is_blank(response: &Response) -> bool {
    response.is_empty() || (response.is_bare && response.data == "")
}
