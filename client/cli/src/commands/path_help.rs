//! `conclave path-help`.

use std::collections::BTreeMap;

use clap::Args;
use conclave_sdk::Operation;
use serde_json::Value;

use crate::{Context, Failure, Format, Output, Response, path};

#[derive(Debug, Args)]
pub(crate) struct PathHelp {
    /// API path, such as `auth/token/create`
    #[arg(value_name = "PATH")]
    path: String,
}

impl PathHelp {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let path = path::clean(&self.path)?;
        of_path(context, &path).await
    }
}

/// Fetches a path's help: text for the table format, otherwise its OpenAPI document.
pub(crate) async fn of_path(context: &Context, path: &str) -> Result<Output, Failure> {
    let format = context.format()?;
    let query = BTreeMap::from([("help".to_owned(), "1".to_owned())]);
    let action = format!("retrieving help for {path}");
    let api = context.api().await?;
    let response = api.call(&action, Operation::Read, path, &query, None).await?;
    show(&response, format, path)
}

fn show(response: &Response, format: Format, path: &str) -> Result<Output, Failure> {
    let no_help = || Failure::Server(format!("No help available for {path}"));
    if !format.is_table() {
        let document = response.data.get("openapi").ok_or_else(no_help)?;
        return Ok(Output::document(format, document));
    }
    let help = response.data.get("help").and_then(Value::as_str).ok_or_else(no_help)?;
    Ok(Output::new(format!("{}\n", help.trim_end())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_table_prints_the_help_and_json_the_openapi_document() {
        let openapi = json!({"openapi": "3.0.2"});
        let data = json!({"help": "Makes a token.\n\n", "see_also": null, "openapi": openapi});
        let response = Response { data, ..Response::default() };
        let shown = |format| show(&response, format, "a").expect("there is help").text;
        assert_eq!(shown(Format::Table), "Makes a token.\n");
        assert_eq!(shown(Format::Raw).trim_end(), openapi.to_string());
        for format in [Format::Table, Format::Raw] {
            assert_eq!(show(&Response::default(), format, "a").map_err(|e| e.exit_code()), Err(2));
        }
    }
}
