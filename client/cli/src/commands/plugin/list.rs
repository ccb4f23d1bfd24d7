//! `plugin list`.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Value, json};

use super::{CATALOG, TYPES};
use crate::{Context, Failure, Output, output};

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Show more columns
    #[arg(long)]
    detailed: bool,
    /// List only this type
    #[arg(value_name = "TYPE", value_parser = TYPES)]
    kind: Option<String>,
}

impl List {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let found = context.api().await?.read(CATALOG, &BTreeMap::new()).await?;
        let catalog = found.ok_or_else(|| Failure::no_value(CATALOG))?.data;
        let kinds = self.kind.as_deref().map_or(TYPES.to_vec(), |kind| vec![kind]);
        let mut plugins = catalog["detailed"].as_array().cloned().unwrap_or_default();
        plugins.retain(|plugin| kinds.iter().any(|kind| plugin["type"] == *kind));
        if !format.is_table() {
            let mut document = json!({"details": plugins});
            kinds.into_iter().for_each(|kind| document[kind] = catalog[kind].clone());
            return Ok(Output::document(format, &document));
        }
        let mut columns = vec![("Name", "name"), ("Type", "type"), ("Version", "version")];
        if context.is_detailed(self.detailed) {
            columns
                .extend([("Container", "container"), ("Deprecation Status", "deprecation_status")]);
        } else if self.kind.is_some() {
            columns.remove(1);
        }
        let (titles, fields): (Vec<_>, Vec<_>) = columns.into_iter().unzip();
        let row = |plugin| fields.iter().map(|field| cell(plugin, field)).collect();
        let rows: Vec<Vec<String>> = plugins.iter().map(row).collect();
        Ok(Output::new(output::table(&titles, &rows)))
    }
}

fn cell(plugin: &Value, field: &str) -> String {
    match field {
        "container" => plugin["oci_image"].is_string().to_string(),
        _ => output::cell(field, plugin.get(field).unwrap_or(&json!(""))),
    }
}
