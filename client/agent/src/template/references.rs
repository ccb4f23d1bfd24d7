//! `resolvedSecret`: the fields of a KV secret, with their references resolved.

use conclave_references::{Field, Resolver, Scope};

use super::formats::json;
use super::functions::Args;
use super::secrets;
use super::value::Value;
use crate::dependency::{Query, Stop};

type Fetch<'a> = &'a mut dyn FnMut(Query) -> Result<Value, Stop>;

/// The arguments are the secret's path, and the paths that its values may refer to.
pub(super) fn call(args: Args, fetch: Fetch<'_>) -> Result<Value, Stop> {
    let path = secrets::path(args)?;
    let allowed: Result<Vec<_>, _> = (1..args.0.len()).map(|index| args.text(index)).collect();
    let (scope, mut entries) = (Scope::new(allowed?)?, fields(&path, fetch)?.entries());
    let mut lookup =
        |path: &str, key: &str| fields(path, fetch)?.get(key).as_ref().map(field).transpose();
    let mut resolver = Resolver::new(&scope, &mut lookup);
    for (key, value) in &mut entries {
        if let Value::String(text) = value {
            *value = resolver.resolve(&path, key, &String::from_utf8_lossy(text))?.into();
        }
    }
    Ok(Value::map(entries))
}

/// Checks the engine first, because a read from another one could issue a credential.
fn fields(path: &str, fetch: Fetch<'_>) -> Result<Value, Stop> {
    let get = |value: &Value, key| value.get(key).unwrap_or_default();
    let name = path.split_once('?').map_or(path, |(name, _)| name);
    let mount = get(&fetch(Query::Read(format!("sys/internal/ui/mounts/{name}")))?, "Data");
    let has_versions = matches!(get(&get(&mount, "options"), "version").bytes(), Some(b"2"));
    let is_plugin = get(&mount, "running_sha256").is_true();
    let is_kv = matches!(get(&mount, "type").bytes(), Some(b"kv" | b"generic"));
    if is_kv || (is_plugin && has_versions) {
        let data = get(&fetch(Query::Read(path.to_owned()))?, "Data");
        if let fields @ Value::Map(_) = if has_versions { get(&data, "data") } else { data } {
            return Ok(fields);
        }
    }
    Err("a path is not that of a KV secret".to_owned().into())
}

fn field(value: &Value) -> Result<Field, Stop> {
    Ok(match value {
        Value::String(text) => Field::String(String::from_utf8_lossy(text).into_owned()),
        Value::Nil => Field::Verbatim(String::new()),
        other => Field::Verbatim(json::compact(other)?),
    })
}
