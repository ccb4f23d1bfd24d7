//! `conclave kv get`.

use std::collections::BTreeMap;

use clap::Args;
use jiff::Timestamp;
use serde_json::{Map, Value};

use super::history::{History, parse_time};
use super::place::{Place, Target};
use super::{Context, Failure};
use crate::answer::{self, Answer};
use crate::commands::read::nothing_at;
use crate::output::{self, Output};
use crate::style::Style;

#[derive(Debug, Args)]
pub(crate) struct Get {
    #[command(flatten)]
    place: Place,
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
        self.place.check_name()?;
        let api = context.plain_api().await?;
        let target = self.place.secret(&api).await?;
        let path = target.path("data");
        let mut version = self.version;
        if let Some(time) = self.at {
            let absent =
                || Failure::Server(format!("{path} did not exist or was deleted at {time}"));
            version =
                Some(History::read(&api, &target).await?.version_at(time)?.ok_or_else(absent)?);
        }
        let query = version.map(|version| ("version".to_owned(), version.to_string()));
        let asked = context.wrapping_api().await?;
        let answer = asked.read_even_absent(&path, &BTreeMap::from_iter(query)).await?;
        let answer = match answer.ok_or_else(|| nothing_at(&path))? {
            answer if answer.is_absent => self.absent(context.style, &target, answer)?,
            answer => answer,
        };
        if answer.wrap_info.is_some() {
            return answer.show(format, self.field.as_deref());
        }
        if let Some(field) = &self.field {
            let found = match target.has_versions() {
                true => field_of_version(&answer.data, field, context.style),
                false => field_of(&answer.data, field),
            };
            return answer::one_field(
                format,
                found.filter(|value| !value.is_null()).cloned(),
                field,
            );
        }
        if !format.is_table() {
            return Ok(Output::document(format, &answer.envelope()));
        }
        let text = match target.has_versions() {
            true => render(&path, &answer.data),
            false => output::titled("Data", answer.object().unwrap_or(&Map::new())),
        };
        Ok(Output::good(text).with_notes(&answer.warning_text()))
    }

    /// Handles the 404 of a deleted version, whose body has its metadata. Vault's CLI prints that
    /// as a response without data.
    fn absent(&self, style: Style, target: &Target, answer: Answer) -> Result<Answer, Failure> {
        let path = target.path("data");
        let told = Deleted::of(&answer.data).filter(|_| target.has_versions());
        let told = told.ok_or_else(|| nothing_at(&path))?;
        match style {
            Style::Conclave => Err(Failure::Server(told.in_words(&target.path("undelete")))),
            _ if self.field.is_some() => Err(Failure::Server(format!("No data found at {path}"))),
            _ => Ok(answer),
        }
    }
}

pub(crate) fn why_absent(body: &Value) -> Option<String> {
    Some(Deleted::of(body)?.in_words("the secret's undelete/ path"))
}

/// A KV version that was deleted or destroyed.
#[derive(Debug, PartialEq, Eq)]
struct Deleted {
    version: u64,
    /// The deletion time; `None` if the version was destroyed.
    at: Option<String>,
}

impl Deleted {
    /// Parses the body of a 404. Do not pass a live version, whose `deletion_time` may be in the
    /// future.
    fn of(body: &Value) -> Option<Self> {
        let found = body.get("metadata")?;
        let version = found.get("version")?.as_u64()?;
        if found.get("destroyed").and_then(Value::as_bool) == Some(true) {
            return Some(Self { version, at: None });
        }
        let at = found.get("deletion_time")?.as_str().filter(|time| !time.is_empty())?;
        Some(Self { version, at: Some(at.to_owned()) })
    }

    fn in_words(&self, undelete: &str) -> String {
        let version = self.version;
        match &self.at {
            Some(at) => format!(
                "version {version} was deleted at {at}; restore it with 'kv undelete', or write \
                 {{\"versions\": [{version}]}} to {undelete}"
            ),
            None => format!("version {version} was destroyed; select another with -version"),
        }
    }
}

/// One field of a secret. `data` selects the whole secret, unless a field has that name.
fn field_of<'a>(secret: &'a Value, field: &str) -> Option<&'a Value> {
    secret.get(field).or((field == "data").then_some(secret))
}

/// Like [`field_of`], but Conclave's style falls back to the metadata. Scripts for Vault would
/// mistake that for a field of the secret.
fn field_of_version<'a>(answer: &'a Value, field: &str, style: Style) -> Option<&'a Value> {
    let own = field_of(&answer["data"], field);
    match style {
        Style::Conclave => own.or(answer["metadata"].get(field)).or(answer.get(field)),
        Style::Vault | Style::Bao => own,
    }
}

fn render(path: &str, answer: &Value) -> String {
    let place = output::titled_path("Secret Path", path);
    let metadata = metadata_table(answer.get("metadata").and_then(Value::as_object));
    let Some(data) = answer.get("data").and_then(Value::as_object) else {
        return format!("{place}\n{metadata}");
    };
    let data = output::titled("Data", data);
    format!("{place}\n{metadata}\n{data}")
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

    fn answer() -> Value {
        json!({
            "data": {"password": "s3cr3t", "user": "app"},
            "metadata": {
                "created_time": "2026-11-25T00:00:00Z", "custom_metadata": null,
                "deletion_time": "", "destroyed": false, "version": 3,
            },
        })
    }

    #[test]
    fn a_secret_is_shown_as_agreed() {
        crate::golden::check("output/kv-get.txt", &render("secret/data/app", &answer()));
    }

    #[test]
    fn a_deleted_version_has_metadata_only() {
        let mut answer = answer();
        answer["data"] = Value::Null;
        answer["metadata"]["deletion_time"] = json!("2026-11-25T01:00:00Z");
        crate::golden::check("output/kv-get-deleted.txt", &render("secret/data/app", &answer));
    }

    #[test]
    fn a_field_is_taken_from_data_first() {
        let found = |field| field_of_version(&answer(), field, Style::Conclave).cloned();
        assert_eq!(found("password"), Some(json!("s3cr3t")));
        assert_eq!(found("version"), Some(json!(3)));
        assert_eq!(found("nothing"), None);
    }

    #[test]
    fn a_field_is_the_secrets_own_to_other_suites() {
        let found = |field| field_of_version(&answer(), field, Style::Bao).cloned();
        assert_eq!(["version", "metadata"].map(found), [None, None]);
        assert_eq!(found("data").as_ref(), answer().get("data"));
        assert_eq!(field_of(&json!({"a": 1}), "data"), Some(&json!({"a": 1})));
        assert_eq!(field_of(&json!({"data": 1}), "data"), Some(&json!(1)));
    }

    #[test]
    fn the_body_of_a_404_says_what_became_of_a_version() {
        let words = |deletion_time: &str, destroyed: bool| {
            let metadata =
                json!({"deletion_time": deletion_time, "destroyed": destroyed, "version": 3});
            why_absent(&json!({"data": null, "metadata": metadata}))
        };
        let deleted = words("2026-11-25T01:00:00Z", false).expect("it was deleted");
        assert!(deleted.starts_with("version 3 was deleted at 2026-11-25T01:00:00Z"), "{deleted}");
        assert!(words("", true).expect("it is gone").contains("version 3 was destroyed"));
        assert_eq!((words("", false), why_absent(&Value::Null)), (None, None));
    }
}
