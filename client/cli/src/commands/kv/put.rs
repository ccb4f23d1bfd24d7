//! `conclave kv put`.

use clap::Args;
use serde_json::{Map, Value, json};

use super::location::{Location, Target};
use crate::flags::Count;
use crate::{Api, Context, Failure, Format, Output, Response, output, response, values};

#[derive(Args)]
pub(crate) struct Put {
    #[command(flatten)]
    location: Location,
    /// Check-and-set: write only if this is the current version; 0 requires a new secret, -1
    /// disables the check
    #[arg(long, value_name = "VERSION", allow_negative_numbers = true)]
    cas: Option<Count>,
    /// Print only this field of the response, such as `version`
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// key=value, key=@file, key=- (standard input), @file.json or - (JSON on standard input)
    #[arg(value_name = "DATA", required = true)]
    data: Vec<String>,
}

impl std::fmt::Debug for Put {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Put").field("location", &self.location).finish_non_exhaustive()
    }
}

impl Put {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        self.location.check_name()?;
        // Unset shell variables must not replace a secret with an empty one.
        if self.data.iter().all(String::is_empty) {
            return Err(Failure::local("Must supply data".into()));
        }
        let data = values::parse_exact(&self.data, std::io::stdin())?;
        let api = context.api().await?.with_consequences();
        let target = self.location.secret(&api).await?;
        let cas = self.cas.and_then(Count::given);
        let response = write(&api, &target, data, cas).await?;
        show_written(format, &target, &response, self.field.as_deref())
    }
}

/// Replaces the secret's fields.
pub(super) async fn write(
    api: &Api,
    target: &Target,
    data: Map<String, Value>,
    cas: Option<u64>,
) -> Result<Response, Failure> {
    let body = match target.has_versions() {
        true => json!({ "data": data, "options": options(cas) }),
        false if cas.is_some() => {
            return Err(Failure::local("-cas requires a KV version 2 mount".into()));
        }
        false => Value::Object(data),
    };
    let path = target.path("data");
    api.write(&format!("writing data to {path}"), &path, &body).await
}

/// The `options` field of a KV version 2 write.
pub(super) fn options(cas: Option<u64>) -> Value {
    cas.map_or_else(|| json!({}), |cas| json!({ "cas": cas }))
}

/// Renders the path and the new version's metadata.
pub(super) fn show_written(
    format: Format,
    target: &Target,
    response: &Response,
    field: Option<&str>,
) -> Result<Output, Failure> {
    let path = target.path("data");
    if response.is_empty() {
        return Ok(Output::written(format, &path).unless_field(field));
    }
    if let Some(field) = field {
        return response::one_field(format, response.data.get(field).cloned(), field);
    }
    Ok(match format.is_table() {
        true => Output::new(render(&path, response.object())).with_notes(&response.warning_text()),
        false => Output::document(format, &response.envelope()),
    })
}

fn render(path: &str, metadata: Option<&Map<String, Value>>) -> String {
    let heading = output::titled_path("Secret Path", path);
    let metadata = super::get::metadata_table(metadata);
    format!("{heading}\n{metadata}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;

    #[test]
    fn a_write_matches_the_golden_output() {
        let metadata = json!({
            "created_time": "2026-11-25T00:00:00Z", "custom_metadata": null,
            "deletion_time": "", "destroyed": false, "version": 3,
        });
        let text = render("secret/data/app", metadata.as_object());
        golden("output/kv-put.txt", &text);
    }
}
