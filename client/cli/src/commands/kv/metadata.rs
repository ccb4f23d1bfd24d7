//! `conclave kv metadata`: settings and history of a secret.

use std::collections::BTreeMap;

use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand};
use conclave_sdk::Operation;
use serde_json::{Map, Value, json};

use super::location::Location;
use crate::flags::Count;
use crate::{Context, Failure, Output, output, response};

#[derive(Debug, Subcommand)]
pub(crate) enum Metadata {
    /// Show a secret's metadata and version history
    Get(Get),
    /// Write a secret's metadata, replacing all custom metadata
    Put(Put),
    /// Update a secret's metadata, keeping other custom metadata
    Patch(Patch),
    /// Delete a secret with all versions and metadata
    Delete(Delete),
}

impl Metadata {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::Get(get) => get.run(context).await,
            Self::Put(put) => put.settings.write(context, Operation::Write, &[]).await,
            Self::Patch(patch) => {
                patch.settings.write(context, Operation::Patch, &patch.remove_custom_metadata).await
            }
            Self::Delete(delete) => delete.run(context).await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Get {
    #[command(flatten)]
    location: Location,
    /// Print only this field of the response
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
}

impl Get {
    async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        self.location.check_name()?;
        let api = context.api().await?;
        let path = self.location.secret(&api).await?.versioned("metadata")?;
        let response = api.read(&path, &BTreeMap::new()).await?;
        let response = response.ok_or_else(|| Failure::no_value(&path))?;
        if let Some(field) = &self.field {
            return response::one_field(format, response.data.get(field).cloned(), field);
        }
        if !format.is_table() {
            return Ok(Output::document(format, &response.envelope()));
        }
        Ok(Output::new(render(&path, response.object().unwrap_or(&Map::new()))))
    }
}

/// Renders the settings, then each version from the oldest.
fn render(path: &str, data: &Map<String, Value>) -> String {
    let mut settings = data.clone();
    let versions = settings.remove("versions").unwrap_or_default();
    let mut text = output::titled_path("Metadata Path", path);
    text += "\n";
    text += &output::titled("Metadata", &settings);
    let mut versions: Vec<(u64, &Map<String, Value>)> = versions
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(|(number, version)| Some((number.parse().ok()?, version.as_object()?)))
        .collect();
    versions.sort_by_key(|(number, _)| *number);
    for (number, version) in versions {
        text += "\n";
        text += &output::titled(&format!("Version {number}"), version);
    }
    text
}

#[derive(Debug, Args)]
pub(crate) struct Put {
    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, Args)]
pub(crate) struct Patch {
    #[command(flatten)]
    settings: Settings,
    /// Custom metadata key to remove; can be repeated
    #[arg(long, value_name = "KEY")]
    remove_custom_metadata: Vec<String>,
}

#[derive(Debug, Args)]
struct Settings {
    #[command(flatten)]
    location: Location,
    /// Number of versions to keep; 0 uses the mount's setting, -1 leaves it unchanged
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    max_versions: Option<Count>,
    /// Require -cas on every write
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    cas_required: Option<bool>,
    /// Soft-delete each version after this duration, such as 30m or 768h
    #[arg(long, value_name = "DURATION")]
    delete_version_after: Option<String>,
    /// Custom metadata as key=value; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    custom_metadata: Vec<String>,
}

impl Settings {
    async fn write(
        &self,
        context: &Context,
        operation: Operation,
        removed: &[String],
    ) -> Result<Output, Failure> {
        let format = context.format()?;
        self.location.check_name()?;
        let body = self.body(removed)?;
        let api = context.api().await?;
        let path = self.location.secret(&api).await?.versioned("metadata")?;
        let action = format!("writing data to {path}");
        let response = api.call(&action, operation, &path, &BTreeMap::new(), Some(&body)).await?;
        Ok(Output::written(format, &path).with_notes(&response.warning_text()))
    }

    fn body(&self, removed: &[String]) -> Result<Value, Failure> {
        let mut body = Map::new();
        if let Some(count) = self.max_versions.and_then(Count::given) {
            body.insert("max_versions".into(), count.into());
        }
        if let Some(required) = self.cas_required {
            body.insert("cas_required".into(), required.into());
        }
        if let Some(after) = &self.delete_version_after {
            body.insert("delete_version_after".into(), after.as_str().into());
        }
        let mut custom = Map::new();
        for pair in &self.custom_metadata {
            let (key, value) = pair.split_once('=').ok_or_else(|| {
                Failure::local(format!(
                    "-custom-metadata expects key=value, but {pair:?} has no '='"
                ))
            })?;
            custom.insert(key.to_owned(), value.into());
        }
        custom.extend(removed.iter().map(|key| (key.clone(), Value::Null)));
        if !custom.is_empty() {
            body.insert("custom_metadata".into(), custom.into());
        }
        Ok(json!(body))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    #[command(flatten)]
    location: Location,
}

impl Delete {
    async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.message_format()?;
        self.location.check_name()?;
        let api = context.api().await?;
        let path = self.location.secret(&api).await?.versioned("metadata")?;
        let response = api.with_consequences().delete(&format!("deleting {path}"), &path).await?;
        Ok(response.confirm(Output::deleted(format, &path)).with_notes(&response.warning_text()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_follow_the_settings_in_order() {
        let version = json!({"created_time": "t", "deletion_time": "", "destroyed": false});
        let data = json!({
            "current_version": 10, "max_versions": 0,
            "versions": {"10": version, "2": version},
        });
        let text = render("secret/metadata/a", data.as_object().expect("an object"));
        let at = |title: &str| text.find(title).unwrap_or_else(|| panic!("{title}: {text}"));
        assert!(at("Metadata Path") < at("current_version"), "{text}");
        assert!(at("Version 2") < at("Version 10"), "{text}");
    }
}
