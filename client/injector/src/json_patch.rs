//! Applies a pod's JSON patch (RFC 6902) to one of the agent's containers.
//!
//! Such patches are written for the container of vault-k8s, which differs from ours in detail. So
//! `add` and `replace` create what is missing, and an operation that still fails is skipped.

use serde_json::{Value, json};

use crate::annotations::{Annotations, invalid};

/// Applies the patch in the annotation `name`, if there is one.
pub(crate) fn apply(
    annotations: &mut Annotations,
    name: &str,
    container: &mut Value,
) -> Result<(), String> {
    let Some(text) = annotations.text(name) else { return Ok(()) };
    let operations =
        serde_json::from_str::<Option<Vec<Value>>>(text).map(Option::unwrap_or_default);
    let operations =
        operations.ok().filter(|all| all.len() <= OPERATIONS_MAX).ok_or_else(|| {
            invalid(name, &format!("must be a JSON patch of at most {OPERATIONS_MAX} operations"))
        })?;
    for (number, operation) in (1..).zip(&operations) {
        if step(container, operation).is_none() {
            if operation["op"] == "test" {
                annotations.warn(name, &format!("ends at operation {number}, whose test fails"));
                break;
            }
            annotations
                .warn(name, &format!("has an operation, number {number}, that does not apply"));
        }
        // `copy` can double the container each time.
        if !container.is_object() || size(container, DEPTH_MAX).is_none_or(|it| it > BYTES_MAX) {
            return Err(invalid(name, "must leave a container of a normal size"));
        }
    }
    Ok(())
}

fn step(document: &mut Value, operation: &Value) -> Option<()> {
    let (path, from) = (operation["path"].as_str()?, operation["from"].as_str());
    let value = match operation["op"].as_str()? {
        "test" => {
            return (*document.pointer(path).unwrap_or(&Value::Null) == operation["value"])
                .then_some(());
        }
        "remove" => return remove(document, path).map(drop),
        "add" => operation["value"].clone(),
        "replace" => {
            remove(document, path);
            operation["value"].clone()
        }
        "copy" => document.pointer(from?)?.clone(),
        "move" => remove(document, from?)?,
        _ => return None,
    };
    let tokens = Vec::from_iter(path.split('/').map(unescape));
    let (root, tokens) = tokens.split_first()?;
    (root.is_empty() && tokens.len() <= DEPTH_MAX).then(|| add(document, tokens, value))?
}

fn add(target: &mut Value, tokens: &[String], value: Value) -> Option<()> {
    let Some((token, rest)) = tokens.split_first() else {
        *target = value;
        return Some(());
    };
    if target.is_null() {
        *target = if token == "-" || token == "0" { json!([]) } else { json!({}) };
    }
    match target {
        Value::Object(fields) => add(fields.entry(token).or_insert(Value::Null), rest, value),
        Value::Array(list) if rest.is_empty() => {
            let index = if token == "-" { list.len() } else { token.parse().ok()? };
            list.insert(index.min(list.len()), value);
            Some(())
        }
        Value::Array(list) => add(list.get_mut(token.parse::<usize>().ok()?)?, rest, value),
        _ => None,
    }
}

fn remove(document: &mut Value, path: &str) -> Option<Value> {
    let (parent, token) = path.rsplit_once('/')?;
    match document.pointer_mut(parent)? {
        Value::Object(fields) => fields.remove(&unescape(token)),
        Value::Array(list) => {
            token.parse().ok().filter(|it| *it < list.len()).map(|it| list.remove(it))
        }
        _ => None,
    }
}

fn unescape(token: &str) -> String {
    token.replace("~1", "/").replace("~0", "~")
}

/// An estimate of the memory in bytes; `None` if the value is nested deeper than `depth`.
fn size(value: &Value, depth: usize) -> Option<usize> {
    let inner = |value: &Value| size(value, depth.checked_sub(1)?);
    let contents = match value {
        Value::String(text) => Some(text.len()),
        Value::Array(list) => list.iter().map(inner).sum(),
        Value::Object(fields) => fields.iter().map(|(key, it)| Some(key.len() + inner(it)?)).sum(),
        _ => Some(0),
    };
    Some(contents? + size_of::<Value>())
}

const OPERATIONS_MAX: usize = 256;
const DEPTH_MAX: usize = 32;
const BYTES_MAX: usize = 1 << 20;
