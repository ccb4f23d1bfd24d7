//! `conclave kv patch`.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use conclave_sdk::Operation;
use serde_json::{Map, Value, json};

use super::place::Place;
use super::put::{options, show_written};
use super::{Context, Failure};
use crate::commands::read::nothing_at;
use crate::output::Output;
use crate::values;

/// Change some fields of a secret; the others stay. Needs a mount with versions.
#[derive(Args)]
pub(crate) struct Patch {
    #[command(flatten)]
    place: Place,
    /// Write only if this is the current version
    #[arg(long, value_name = "VERSION")]
    cas: Option<u64>,
    /// How: by one call, or by reading and writing, which needs no right to patch
    #[arg(long, value_enum, default_value = "patch", value_name = "METHOD")]
    method: Method,
    /// A field to take away; may be given again
    #[arg(long, value_name = "KEY")]
    remove_data: Vec<String>,
    /// Print only this field of what was written: `version`
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// key=value, key=@file, key=- (standard input), @file.json or - (JSON on standard input). A
    /// field that is null in JSON is taken away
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
        let mut data = values::parse(&self.data, std::io::stdin())?;
        data.extend(self.remove_data.iter().map(|key| (key.clone(), Value::Null)));
        let api = context.api().await?;
        let target = self.place.secret(&api).await?;
        let path = target.versioned("data")?;
        let doing = format!("writing data to {path}");
        let none = BTreeMap::new();
        let answer = if self.method == Method::Patch {
            let body = json!({ "data": data, "options": options(self.cas) });
            api.call(&doing, Operation::Patch, &path, &none, Some(&body)).await?
        } else {
            let found = api.read(&path, &none).await?.ok_or_else(|| nothing_at(&path))?;
            api.write(&doing, &path, &changed(&found.data, data, self.cas)).await?
        };
        show_written(format, &target, &answer, self.field.as_deref())
    }
}

/// What is written in the place of what was read: only if nobody wrote in between.
fn changed(found: &Value, data: Map<String, Value>, cas: Option<u64>) -> Value {
    let mut whole = found["data"].as_object().cloned().unwrap_or_default();
    for (name, value) in data {
        match value {
            Value::Null => drop(whole.remove(&name)),
            value => drop(whole.insert(name, value)),
        }
    }
    let version = cas.or(found["metadata"]["version"].as_u64());
    json!({ "data": whole, "options": options(version) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_read_is_written_with_the_changes_over_its_own_version() {
        let found = json!({"data": {"a": "1", "b": "2"}, "metadata": {"version": 7}});
        let data = Map::from_iter([("b".into(), Value::Null), ("c".into(), json!("3"))]);
        let expected = json!({"data": {"a": "1", "c": "3"}, "options": {"cas": 7}});
        assert_eq!(changed(&found, data.clone(), None), expected);
        assert_eq!(changed(&found, data, Some(6))["options"]["cas"], 6);
    }
}
