//! `conclave kv get`.

use std::collections::BTreeMap;

use clap::Args;
use jiff::Timestamp;
use serde_json::{Map, Value};

use super::history::{History, parse_time};
use super::location::{Location, Target};
use crate::api::DeletedVersion;
use crate::{Context, Failure, Output, Response, Style, output, response};

#[derive(Debug, Args)]
pub(crate) struct Get {
    #[command(flatten)]
    location: Location,
    /// Version to read [default: the latest]
    #[arg(long, value_name = "VERSION")]
    version: Option<u64>,
    /// Read the version of this time: RFC 3339, or a duration before now such as 2h
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "version")]
    at: Option<Timestamp>,
    /// Print only this field of the response
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
}

impl Get {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        self.location.check_name()?;
        context.check_field(self.field.as_deref()).map_err(|failure| {
            let (path, key) = (self.location.as_typed(), self.field.as_deref().unwrap_or_default());
            Failure::local(format!("{failure}; to send one key, run `conclave share {path}#{key}`"))
        })?;
        let api = context.plain_api().await?;
        let target = self.location.secret(&api).await?;
        let path = target.path("data");
        let mut version = self.version;
        if let Some(time) = self.at {
            let absent =
                || Failure::Server(format!("{path} did not exist or was deleted at {time}"));
            version =
                Some(History::read(&api, &target).await?.version_at(time)?.ok_or_else(absent)?);
        }
        let query = version.map(|version| ("version".to_owned(), version.to_string()));
        let wrapping_api = context.wrapping_api().await?;
        let response = wrapping_api.read_even_absent(&path, &BTreeMap::from_iter(query)).await?;
        let response = match response {
            None => return Err(target.no_value(&api, "data").await),
            Some(response) if response.is_absent => {
                self.absent(context.style, &target, response)?
            }
            Some(response) => response,
        };
        if response.wrap_info.is_some() {
            return response.show(format, self.field.as_deref());
        }
        if let Some(field) = &self.field {
            let found = match target.has_versions() {
                true => field_of_version(&response.data, field, context.style),
                false => field_of(&response.data, field),
            };
            return response::one_field(
                format,
                found.filter(|value| !value.is_null()).cloned(),
                field,
            );
        }
        if !format.is_table() {
            return Ok(Output::document(format, &response.envelope()));
        }
        let text = match target.has_versions() {
            true => render(&path, &response.data),
            false => output::titled("Data", response.object().unwrap_or(&Map::new())),
        };
        Ok(Output::new(text).with_notes(&response.warning_text()))
    }

    /// Handles the 404 of a deleted version, whose body has its metadata. Vault's CLI prints that
    /// as a response without data.
    fn absent(
        &self,
        style: Style,
        target: &Target,
        response: Response,
    ) -> Result<Response, Failure> {
        let path = target.path("data");
        let deleted = DeletedVersion::of(&response.data).filter(|_| target.has_versions());
        let deleted = deleted.ok_or_else(|| Failure::no_value(&path))?;
        match style {
            Style::Conclave => Err(Failure::Server(deleted.describe(&target.path("undelete")))),
            _ if self.field.is_some() => Err(Failure::Server(format!("No data found at {path}"))),
            _ => Ok(response),
        }
    }
}

/// One field of a secret. `data` selects the whole secret, unless a field has that name.
fn field_of<'a>(secret: &'a Value, field: &str) -> Option<&'a Value> {
    secret.get(field).or((field == "data").then_some(secret))
}

/// Like [`field_of`], but Conclave's style falls back to the metadata. Scripts for Vault would
/// mistake that for a field of the secret.
fn field_of_version<'a>(response: &'a Value, field: &str, style: Style) -> Option<&'a Value> {
    let own = field_of(&response["data"], field);
    match style {
        Style::Conclave => own.or(response["metadata"].get(field)).or(response.get(field)),
        Style::Vault | Style::Bao => own,
    }
}

fn render(path: &str, response: &Value) -> String {
    let heading = output::titled_path("Secret Path", path);
    let metadata = metadata_table(response.get("metadata").and_then(Value::as_object));
    let Some(data) = response.get("data").and_then(Value::as_object) else {
        return format!("{heading}\n{metadata}");
    };
    let data = output::titled("Data", data);
    format!("{heading}\n{metadata}\n{data}")
}

/// Renders a version's metadata. An empty deletion time becomes `n/a`.
pub(super) fn metadata_table(metadata: Option<&Map<String, Value>>) -> String {
    let mut metadata = metadata.cloned().unwrap_or_default();
    if let Some(time) = metadata.get_mut("deletion_time").filter(|time| *time == "") {
        *time = Value::from("n/a");
    }
    output::titled("Metadata", &metadata)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::golden;

    fn response() -> Value {
        json!({
            "data": {"password": "s3cr3t", "user": "app"},
            "metadata": {
                "created_time": "2026-11-25T00:00:00Z", "custom_metadata": null,
                "deletion_time": "", "destroyed": false, "version": 3,
            },
        })
    }

    #[test]
    fn a_secret_matches_the_golden_output() {
        golden("output/kv-get.txt", &render("secret/data/app", &response()));
    }

    #[test]
    fn a_deleted_version_has_metadata_only() {
        let mut response = response();
        response["data"] = Value::Null;
        response["metadata"]["deletion_time"] = json!("2026-11-25T01:00:00Z");
        golden("output/kv-get-deleted.txt", &render("secret/data/app", &response));
    }

    #[test]
    fn a_field_is_taken_from_data_first() {
        let found = |field| field_of_version(&response(), field, Style::Conclave).cloned();
        assert_eq!(found("password"), Some(json!("s3cr3t")));
        assert_eq!(found("version"), Some(json!(3)));
        assert_eq!(found("nothing"), None);
    }

    #[test]
    fn vault_style_does_not_fall_back_to_metadata() {
        let found = |field| field_of_version(&response(), field, Style::Bao).cloned();
        assert_eq!(["version", "metadata"].map(found), [None, None]);
        assert_eq!(found("data").as_ref(), response().get("data"));
        assert_eq!(field_of(&json!({"a": 1}), "data"), Some(&json!({"a": 1})));
        assert_eq!(field_of(&json!({"data": 1}), "data"), Some(&json!(1)));
    }
}
