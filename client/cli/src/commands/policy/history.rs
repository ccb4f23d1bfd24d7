//! `conclave policy history` and `conclave policy diff`.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::Value;

use super::arguments::clean_name;
use crate::{Context, Failure, Output, output};

#[derive(Debug, Args)]
pub(crate) struct History {
    /// Print the text of this version
    #[arg(long, value_name = "N")]
    version: Option<u64>,
    /// Name of the policy
    #[arg(value_name = "NAME")]
    name: String,
}

impl History {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let data = read(context, "versions", &self.name, &[("version", self.version)]).await?;
        if !format.is_table() {
            return Ok(Output::document(format, &data));
        }
        if let Some(text) = data["policy"].as_str() {
            return Ok(Output::new(format!("{}\n", text.trim())));
        }
        let row = |version: &Value| {
            let text = |field: &str| version[field].as_str().unwrap_or_default().to_owned();
            vec![
                version["version"].to_string(),
                text("modified"),
                text("author"),
                text("entity_id"),
            ]
        };
        let rows: Vec<_> = data["versions"].as_array().into_iter().flatten().map(row).collect();
        Ok(Output::new(output::table(&["Version", "Modified", "Author", "Entity"], &rows)))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Diff {
    /// Old version; the default is the one before the new version
    #[arg(long, value_name = "N")]
    from: Option<u64>,
    /// New version; the default is the current one
    #[arg(long, value_name = "N")]
    to: Option<u64>,
    /// Name of the policy
    #[arg(value_name = "NAME")]
    name: String,
}

impl Diff {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let data =
            read(context, "diff", &self.name, &[("from", self.from), ("to", self.to)]).await?;
        Ok(match format.is_table() {
            true => Output::new(output::plain(&data["diff"])),
            false => Output::document(format, &data),
        })
    }
}

async fn read(
    context: &Context,
    route: &str,
    name: &str,
    versions: &[(&str, Option<u64>)],
) -> Result<Value, Failure> {
    let name = clean_name(name)?.to_lowercase();
    let given =
        versions.iter().filter_map(|&(field, number)| Some((field.into(), number?.to_string())));
    let query: BTreeMap<String, String> = given.collect();
    let response =
        context.api().await?.read(&format!("sys/policies/{route}/{name}"), &query).await?;
    Ok(response.ok_or_else(|| Failure::Server(format!("No policy named: {name}")))?.data)
}
