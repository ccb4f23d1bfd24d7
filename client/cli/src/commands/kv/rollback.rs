//! `conclave kv rollback`.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Value, json};

use super::location::{Location, Target};
use super::put::{options, show_written};
use crate::{Api, Context, Failure, Output};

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
        let path = target.versioned("data")?;
        let current = current_version(&api, &target).await?;
        let query = BTreeMap::from([("version".to_owned(), self.version.to_string())]);
        let old = api.read(&path, &query).await?;
        let data = old.map(|mut old| old.data["data"].take()).filter(Value::is_object);
        let data = data.ok_or_else(|| {
            let version = self.version;
            Failure::Server(format!("version {version} of {path} is deleted, destroyed or missing"))
        })?;
        let body = json!({ "data": data, "options": options(Some(current)) });
        let response =
            api.with_consequences().write(&format!("writing data to {path}"), &path, &body).await?;
        show_written(format, &target, &response, None)
    }
}

/// Reads the number from the latest version, which needs no access to `metadata/`. Falls back to
/// the metadata if that version is deleted.
async fn current_version(api: &Api, target: &Target) -> Result<u64, Failure> {
    if let Some(newest) = api.read(&target.path("data"), &BTreeMap::new()).await? {
        return Ok(newest.data["metadata"]["version"].as_u64().unwrap_or(0));
    }
    let path = target.path("metadata");
    let metadata =
        api.read(&path, &BTreeMap::new()).await?.ok_or_else(|| Failure::no_value(&path))?;
    Ok(metadata.data["current_version"].as_u64().unwrap_or(0))
}
