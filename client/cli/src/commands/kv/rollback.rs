//! `conclave kv rollback`.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::json;

use super::location::Location;
use super::put::{options, show_written};
use crate::{Api, Context, Failure, Output, Style};

#[derive(Debug, Args)]
pub(crate) struct Rollback {
    #[command(flatten)]
    location: Location,
    /// Version to restore
    #[arg(long, value_name = "VERSION")]
    version: u64,
}

impl Rollback {
    /// Check-and-set makes the write fail if another version was written after the lookup.
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        self.location.check_name()?;
        let api = context.api().await?;
        let target = self.location.secret(&api).await?;
        let path = target.data_for("rollback", context.style)?;
        let current = current_version(&api, &path).await?;
        let query = BTreeMap::from([("version".to_owned(), self.version.to_string())]);
        let old = api.read_even_absent(&path, &query).await?.unwrap_or_default().data;
        let data = &old["data"];
        if !data.is_object() {
            let state = match old["metadata"]["destroyed"].as_bool() {
                Some(true) => "destroyed",
                Some(false) => "deleted",
                None => {
                    return Err(Failure::no_value(&format!("{path}, version {}", self.version)));
                }
            };
            let message = format!("Cannot roll back to a version that has been {state}");
            return Err(Failure::Server(message));
        }
        let body = json!({ "data": data, "options": options(Some(current)) });
        let response =
            api.with_consequences().write(&format!("writing data to {path}"), &path, &body).await?;
        if context.style != Style::Conclave {
            return response.show(format, None);
        }
        show_written(format, &target, &response, None)
    }
}

/// Reads the number from the latest version, even a deleted one. That needs no access to `metadata/`.
async fn current_version(api: &Api, path: &str) -> Result<u64, Failure> {
    let newest = api.read_even_absent(path, &BTreeMap::new()).await?.unwrap_or_default();
    newest.data["metadata"]["version"].as_u64().ok_or_else(|| Failure::no_value(path))
}
