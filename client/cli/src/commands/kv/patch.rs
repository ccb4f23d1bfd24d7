//! `conclave kv patch`.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use conclave_sdk::{ErrorCode, Operation};
use serde_json::{Map, Value, json};

use super::place::Place;
use super::put::{options, show_written};
use super::{Context, Failure};
use crate::commands::read::nothing_at;
use crate::flags::Count;
use crate::output::Output;
use crate::style::Style;
use crate::values;

#[derive(Args)]
pub(crate) struct Patch {
    #[command(flatten)]
    place: Place,
    /// Check-and-set: write only if this is the current version; 0 or -1 disables the check
    #[arg(long, value_name = "VERSION", allow_negative_numbers = true)]
    cas: Option<Count>,
    /// patch sends one PATCH request. rw reads and then writes, which needs no patch capability and
    /// replaces nested objects. By default, rw is used if patch is denied
    #[arg(long, value_enum, value_name = "METHOD")]
    method: Option<Method>,
    /// Field to remove; can be repeated
    #[arg(long, value_name = "KEY")]
    remove_data: Vec<String>,
    /// Print only this field of the response, such as `version`
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// key=value, key=@file, key=- (standard input), @file.json or - (JSON on standard input). A
    /// JSON null removes the field
    #[arg(value_name = "DATA", required_unless_present = "remove_data")]
    data: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Method {
    Patch,
    #[value(name = "rw")]
    ReadAndWrite,
}

impl std::fmt::Debug for Patch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Patch").field("place", &self.place).finish_non_exhaustive()
    }
}

impl Patch {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        self.place.check_name()?;
        let mut data = values::parse_exact(&self.data, std::io::stdin())?;
        data.extend(self.remove_data.iter().map(|key| (key.clone(), Value::Null)));
        let api = context.api().await?;
        let target = self.place.secret(&api).await?;
        let path = target.versioned("data")?;
        let doing = format!("writing data to {path}");
        let none = BTreeMap::new();
        let cas = self.cas.and_then(Count::positive);
        let show = |answer| show_written(format, &target, &answer, self.field.as_deref());
        if self.method != Some(Method::ReadAndWrite) {
            let body = json!({ "data": data, "options": options(cas) });
            let patched = api.call(&doing, Operation::Patch, &path, &none, Some(&body)).await;
            let code = patched.as_ref().err().and_then(Failure::code);
            // Policies that predate the `patch` capability grant only `read` and `update`.
            if self.method.is_some() || code != Some(ErrorCode::PermissionDenied) {
                return show(patched?);
            }
        }
        let found = api.read(&path, &none).await?.ok_or_else(|| nothing_at(&path))?;
        // The fallback merges as PATCH would, so the result does not depend on the token's
        // capabilities. Vault's CLI replaces nested objects instead.
        let merges = self.method.is_none() && context.style == Style::Conclave;
        let old = &found.data["data"];
        let whole = if merges { merged(old, data) } else { replaced(old, data) };
        show(api.write(&doing, &path, &changed(&found.data, whole, cas)).await?)
    }
}

/// The body of the write. Check-and-set makes it fail if the secret changed after the read.
fn changed(found: &Value, whole: Value, cas: Option<u64>) -> Value {
    let version = cas.or(found["metadata"]["version"].as_u64());
    json!({ "data": whole, "options": options(version) })
}

/// Replaces or removes top-level fields, without merging nested objects.
fn replaced(old: &Value, changes: Map<String, Value>) -> Value {
    let mut whole = old.as_object().cloned().unwrap_or_default();
    for (name, value) in changes {
        match value {
            Value::Null => drop(whole.remove(&name)),
            value => drop(whole.insert(name, value)),
        }
    }
    Value::Object(whole)
}

/// Applies a JSON merge patch (RFC 7396), as the server does.
fn merged(old: &Value, changes: Map<String, Value>) -> Value {
    let mut whole = old.as_object().cloned().unwrap_or_default();
    for (name, value) in changes {
        match value {
            Value::Null => drop(whole.remove(&name)),
            Value::Object(inner) => drop(whole.insert(name.clone(), merged(&old[&name], inner))),
            value => drop(whole.insert(name, value)),
        }
    }
    Value::Object(whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_read_is_written_with_the_changes_over_its_own_version() {
        let found = json!({"data": {"a": "1", "b": "2"}, "metadata": {"version": 7}});
        let data = Map::from_iter([("b".into(), Value::Null), ("c".into(), json!("3"))]);
        let expected = json!({"data": {"a": "1", "c": "3"}, "options": {"cas": 7}});
        let whole = replaced(&found["data"], data);
        assert_eq!(changed(&found, whole.clone(), None), expected);
        assert_eq!(changed(&found, whole, Some(6))["options"]["cas"], 6);
    }

    #[test]
    fn fields_of_an_inner_object_stay_unless_they_are_named() {
        let changes = Map::from_iter([("db".into(), json!({"user": "bob", "port": null}))]);
        let old = json!({"db": {"user": "ada", "password": "x", "port": 1}});
        assert_eq!(merged(&old, changes), json!({"db": {"user": "bob", "password": "x"}}));
    }
}
