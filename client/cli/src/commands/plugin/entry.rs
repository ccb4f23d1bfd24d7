//! `plugin info`, `deregister`, `pin` and `unpin`.

use std::collections::BTreeMap;

use clap::Args;
use conclave_sdk::Operation;
use serde_json::json;

use super::{CATALOG, TYPES};
use crate::api::Api;
use crate::{Context, Failure, Output, output, response};

#[derive(Debug, Args)]
pub(crate) struct Name {
    /// Type of the plugin
    #[arg(value_name = "TYPE", value_parser = TYPES)]
    kind: String,
    /// Name of the plugin
    #[arg(value_name = "NAME")]
    name: String,
}

impl Name {
    pub(super) async fn unpin(&self, context: &Context) -> Result<Output, Failure> {
        let (format, name) = (context.message_format()?, &self.name);
        context.api().await?.delete(&format!("unpinning {name}"), &self.below(PINS)).await?;
        Ok(Output::message(format, &format!("Success! Unpinned plugin: {name}")))
    }

    /// A line that names the registered versions; empty if there are none or they cannot be read.
    async fn version_hint(&self, api: &Api) -> String {
        let Ok(Some(catalog)) = api.read(CATALOG, &BTreeMap::new()).await else {
            return String::new();
        };
        let all = catalog.data["detailed"].as_array().into_iter().flatten();
        let own = all.filter(|it| it["type"] == self.kind && it["name"] == self.name);
        let versions = own.filter_map(|it| it["version"].as_str()).filter(|it| !it.is_empty());
        match Vec::from_iter(versions).join(", ").as_str() {
            "" => String::new(),
            versions => format!("Set -version to one of: {versions}\n"),
        }
    }

    fn below(&self, route: &str) -> String {
        format!("{route}/{}/{}", self.kind, self.name)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Entry {
    /// Version of the plugin, as `plugin list` shows it
    #[arg(long, value_name = "VERSION")]
    version: Option<String>,
    #[command(flatten)]
    plugin: Name,
}

impl Entry {
    pub(super) async fn deregister(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.message_format()?, context.api().await?);
        let (Name { kind, name }, path) = (&self.plugin, self.plugin.below(CATALOG));
        // A caller may be allowed to delete the entry, but not to read it.
        match api.read(&path, &self.query()).await {
            Ok(None) => {
                return Ok(Output::message(format, &self.absent())
                    .with_notes(&self.plugin.version_hint(&api).await));
            }
            Ok(Some(found)) if found.data["builtin"] == true => {
                return Err(Failure::local(format!(
                    "{name} is built in and cannot be deregistered"
                )));
            }
            _ => {}
        }
        let action = format!("deregistering {name}");
        let response = api.call(&action, Operation::Delete, &path, &self.query(), None).await?;
        let done = format!("Success! Deregistered {kind} plugin: {name}");
        Ok(Output::message(format, &done).with_notes(&response.warning_text()))
    }

    pub(super) async fn pin(&self, context: &Context) -> Result<Output, Failure> {
        let (format, name) = (context.message_format()?, &self.plugin.name);
        let (path, body) = (self.plugin.below(PINS), json!(self.query()));
        context.api().await?.write(&format!("pinning {name}"), &path, &body).await?;
        Ok(Output::message(format, &format!("Success! Pinned plugin: {name}")))
    }

    fn query(&self) -> BTreeMap<String, String> {
        self.version.iter().map(|version| ("version".to_owned(), version.clone())).collect()
    }

    fn absent(&self) -> String {
        let (Name { kind, name }, version) = (&self.plugin, self.version.as_deref().unwrap_or(""));
        format!(
            "Plugin {name:?} (type: {kind:?}, version {version:?}) does not exist in the catalog"
        )
    }
}

#[derive(Debug, Args)]
pub(crate) struct Info {
    /// Print only this field
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
    #[command(flatten)]
    entry: Entry,
}

impl Info {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, path) = (context.format()?, self.entry.plugin.below(CATALOG));
        let api = context.api().await?;
        let Some(found) = api.read(&path, &self.entry.query()).await? else {
            let hint = self.entry.plugin.version_hint(&api).await;
            return Err(Failure::no_value(format!("{path}\n{hint}").trim_end()));
        };
        let mut fields = found.object().cloned().unwrap_or_default();
        // Vault's CLI prints these even if they are unset.
        for name in ["deprecation_status", "oci_image", "runtime"] {
            fields.entry(name).or_insert(json!(""));
        }
        match &self.field {
            Some(field) => response::one_field(format, fields.get(field).cloned(), field),
            None if format.is_table() => Ok(Output::new(output::object_table(&fields))),
            None => Ok(Output::document(format, &fields.into())),
        }
    }
}

const PINS: &str = "sys/plugins/pins";
