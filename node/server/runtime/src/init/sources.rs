//! Values of `initialize` requests that come from the environment, a file or an earlier request.
//! Errors name the source, never the value.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use conclave_system::text::{decode, parse_boolean};
use serde::Deserialize;
use serde_json::Value;

/// The requests that have succeeded and their responses, by name.
#[derive(Default)]
pub(super) struct History {
    requests: BTreeMap<String, Value>,
    responses: BTreeMap<String, Value>,
}

#[derive(Deserialize)]
#[serde(tag = "eval_source", rename_all = "lowercase", deny_unknown_fields)]
enum Source {
    Env { env_var: String, require_present: Option<bool> },
    File { path: PathBuf },
    Request { initialize_name: String, request_name: String, field_selector: Value },
    Response { initialize_name: String, response_name: String, field_selector: Value },
}

impl History {
    pub(super) fn add(&mut self, name: &str, request: Value, response: Value) {
        self.requests.insert(name.to_owned(), request);
        self.responses.insert(name.to_owned(), response);
    }

    /// Replaces every object that has an `eval_source` with the value that it refers to. Relative
    /// file paths are resolved against `base`.
    pub(super) fn evaluate(&self, value: &mut Value, base: &Path) -> anyhow::Result<()> {
        match value {
            Value::Object(fields) if fields.contains_key("eval_source") => {
                let kind =
                    fields.remove("eval_type").map_or("any".into(), |kind| to_plain_string(&kind));
                *value = convert(self.fetch(serde_json::from_value(value.take())?, base)?, &kind)?;
                Ok(())
            }
            Value::Object(fields) => fields.iter_mut().try_for_each(|(name, field)| {
                self.evaluate(field, base).with_context(|| format!("`{name}`"))
            }),
            Value::Array(items) => items.iter_mut().try_for_each(|item| self.evaluate(item, base)),
            _ => Ok(()),
        }
    }

    fn fetch(&self, source: Source, base: &Path) -> anyhow::Result<Value> {
        match source {
            Source::Env { env_var, require_present } => match std::env::var(&env_var) {
                Ok(value) => Ok(value.into()),
                Err(_) if require_present == Some(false) => Ok("".into()),
                Err(_) => bail!("the environment variable {env_var} is not set, or not UTF-8"),
            },
            Source::File { path } => {
                let path = base.join(path);
                let bytes = std::fs::read(&path).with_context(|| path.display().to_string())?;
                let content = decode(&bytes);
                // A password must not gain the line ending that an editor added.
                let line = content.trim_end_matches(['\r', '\n']);
                Ok(if line.contains('\n') { content.as_str() } else { line }.into())
            }
            Source::Request { initialize_name: block, request_name: name, field_selector } => {
                select(&self.requests, &format!("{block}.{name}"), &field_selector)
            }
            Source::Response { initialize_name: block, response_name: name, field_selector } => {
                select(&self.responses, &format!("{block}.{name}"), &field_selector)
            }
        }
    }
}

/// Selects a field from the request or response called `name`. `selector` is a field name, or a
/// path of field names and array indexes.
fn select(all: &BTreeMap<String, Value>, name: &str, selector: &Value) -> anyhow::Result<Value> {
    let root = all.get(name).with_context(|| format!("no earlier request `{name}` succeeded"))?;
    let steps = selector.as_array().map_or(std::slice::from_ref(selector), Vec::as_slice);
    let found = steps.iter().try_fold(root, |value, step| match step.as_u64() {
        Some(index) => value.get(index as usize),
        None => value.get(step.as_str()?),
    });
    found.cloned().with_context(|| format!("`{name}` has no field {selector}"))
}

fn convert(value: Value, kind: &str) -> anyhow::Result<Value> {
    let text = to_plain_string(&value);
    let json = serde_json::from_str::<Value>(&text).ok();
    let converted = match kind {
        "any" | "interface{}" => Some(value),
        "string" => Some(text.into()),
        "bool" => parse_boolean(&text).map(Value::from),
        "int" => json.filter(Value::is_i64),
        "float64" => json.filter(Value::is_number),
        "[]string" => json.filter(Value::is_array),
        "map" | "map[string]interface{}" => json.filter(Value::is_object),
        _ => bail!("`eval_type` must be string, int, float64, bool, []string, map or any"),
    };
    converted.with_context(|| format!("the value is not of the `eval_type` {kind}"))
}

/// The contents of a string, or the JSON text of any other value.
pub(super) fn to_plain_string(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
