//! Compares and converts the fields of configuration objects.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};

/// A string field; empty if it is missing.
pub fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}

/// An object's fields; none for another value.
pub fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// A list's items; none for another value.
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// An object with exactly these fields; a missing one is null.
pub fn pick(object: &Value, names: &[&str]) -> Value {
    names.iter().map(|name| (*name, object[*name].clone())).collect()
}

/// Whether the value is one of the ways in which servers report an unset field.
pub fn is_unset(value: &Value) -> bool {
    *value == unset_like(value) || *value == "0s" || *value == json!(0.0)
}

fn unset_like(value: &Value) -> Value {
    match value {
        Value::Null => Value::Null,
        Value::Bool(_) => json!(false),
        Value::Number(_) => json!(0),
        Value::String(_) => json!(""),
        Value::Array(_) => json!([]),
        Value::Object(_) => json!({}),
    }
}

/// Names the fields of `wanted` that differ in `existing`, if there are any.
pub fn change(wanted: &Value, existing: &Value) -> Option<String> {
    let differing = entries(wanted)
        .filter(|(name, value)| !is_equal(name, value, &existing[*name]))
        .filter(|(name, _)| !(existing[*name].is_null() && is_openbao_default(wanted, name)));
    let names: Vec<_> = differing.map(|(name, _)| name.as_str()).collect();
    (!names.is_empty()).then(|| format!("update {}", names.join(", ")))
}

/// Whether a setting that only OpenBao has is at its default, which is how Conclave behaves.
fn is_openbao_default(object: &Value, name: &str) -> bool {
    let value = &object[name];
    match name {
        "callback_mode" => value == "client",
        "issuer_ref" => value == "default",
        "not_after_bound" | "not_before_bound" => value == "permit",
        "page_size" => value == 1000,
        "revoked_safety_buffer" => *value == object["safety_buffer"],
        _ => false,
    }
}

fn is_equal(name: &str, left: &Value, right: &Value) -> bool {
    let sorted = |list: &[Value]| {
        let mut texts: Vec<_> = list.iter().map(Value::to_string).collect();
        texts.sort();
        texts.dedup();
        texts
    };
    match (left, right) {
        (Value::Array(left), Value::Array(right)) if !name.ends_with("statements") => {
            sorted(left) == sorted(right)
        }
        (Value::Number(left), Value::Number(right)) => left.as_f64() == right.as_f64(),
        // Conclave stores a policy's expiry in milliseconds of the cluster's clock.
        (Value::String(left), Value::String(right)) if name == "expiration" => {
            match [left, right].map(|text| text.parse::<Timestamp>()) {
                [Ok(left), Ok(right)] => left.duration_since(right).as_secs() == 0,
                _ => left == right,
            }
        }
        _ => left == right || (is_unset(left) && is_unset(right)),
    }
}

/// The body that turns `existing` into `wanted`. A null would leave a field as it is.
pub fn request(wanted: &Value, existing: &Value) -> Value {
    entries(wanted)
        .map(|(name, value)| match value {
            Value::Null => (name, unset_like(&existing[name])),
            value => (name, value.clone()),
        })
        .filter(|(_, value)| !value.is_null())
        .collect()
}

/// Removes the fields of a response that cannot be written back.
pub fn writable(object: &Value) -> Value {
    let keeps = |(name, value): &(&String, &Value)| match name.as_str() {
        // The server generates these.
        "role_id" | "token_reviewer_jwt_set" => false,
        "signature_bits" | "local_secret_ids" => !is_unset(value),
        // These deprecated names duplicate the `token_` fields.
        "policies" | "period" | "ttl" | "max_ttl" | "explicit_max_ttl" | "num_uses"
        | "bound_cidrs" => {
            object.get(format!("token_{name}")).is_none_or(|new| is_unset(new) && !is_unset(value))
        }
        _ => true,
    };
    entries(object).filter(keeps).map(|(name, value)| (name, value.clone())).collect()
}

/// Replaces accessors and IDs in all strings, such as the templates of a policy.
pub fn remap(value: &mut Value, ids: &BTreeMap<String, String>) {
    match value {
        Value::String(text) => *text = remap_text(text, ids),
        Value::Array(list) => list.iter_mut().for_each(|item| remap(item, ids)),
        Value::Object(object) => object.values_mut().for_each(|item| remap(item, ids)),
        _ => {}
    }
}

fn remap_text(text: &str, ids: &BTreeMap<String, String>) -> String {
    let is_separator = |c: char| !(c.is_ascii_alphanumeric() || c == '_' || c == '-');
    let mut result = String::new();
    for piece in text.split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        // Secrets keep their paths, even if these contain an ID.
        let names_secret = result.ends_with('/')
            && !["entity/id/", "group/id/"].iter().any(|route| result.ends_with(route));
        result.push_str(ids.get(word).filter(|_| !names_secret).map_or(word, String::as_str));
        result.push_str(&piece[word.len()..]);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn openbao_settings_differ_only_if_they_have_an_effect() {
        let existing = json!({"safety_buffer": 60, "expiration": "2030-01-01T00:00:05.512Z"});
        for (name, same, different) in [
            ("callback_mode", json!("client"), json!("device")),
            ("issuer_ref", json!("default"), json!("next")),
            ("not_after_bound", json!("permit"), json!("forbid")),
            ("revoked_safety_buffer", json!(60), json!(120)),
            (
                "expiration",
                json!("2030-01-01T01:00:05.512015817+01:00"),
                json!("2030-01-01T00:00:00Z"),
            ),
        ] {
            let change =
                |value: Value| change(&json!({"safety_buffer": 60, name: value}), &existing);
            assert_eq!([same, different].map(change), [None, Some(format!("update {name}"))]);
        }
        assert!(change(&json!({"issuer_ref": "default"}), &json!({"issuer_ref": "old"})).is_some());
    }
}
