//! The target's limits. Every write is checked against them, also one that is only planned.

use serde_json::Value;

use crate::fields::{entries, items, text};

/// Checks the size and structure of any request body. The error names the limit.
pub(crate) fn check_body(json: &str) -> Result<(), String> {
    let mut body: Value = serde_json::from_str(json)
        .map_err(|_| "it is nested too deeply or has a number that is out of range")?;
    let mut bytes_max = BODY_BYTES_MAX;
    // Only the size of the body limits the members of a group.
    for field in MEMBER_LISTS {
        if let Some(members) = body.get_mut(field) {
            (*members, bytes_max) = (Value::Null, GROUP_BYTES_MAX);
        }
    }
    at_most(json.len(), bytes_max, "bytes in one request")?;
    at_most(count_values(&body, 1)?, VALUES_MAX, "keys and values in one request")
}

/// Checks the fields of an object that is not a secret.
pub(crate) fn check_fields(path: &str, body: &Value) -> Result<(), String> {
    for field in ["policies", "token_policies"] {
        let names = items(&body[field]).iter().filter_map(Value::as_str);
        let bytes = names.map(|name| name.len().clamp(32, 256)).sum();
        at_most(bytes, 64 << 10, "bytes of policy names, counting at least 32 for each")?;
    }
    at_most(items(&body["token_bound_cidrs"]).len(), 128, "networks in token_bound_cidrs")?;
    let members = MEMBER_LISTS.iter().map(|field| items(&body[field]).len());
    at_most(members.sum(), 100_000, "members")?;
    at_most(text(body, "role_id").len(), 512, "bytes in a role ID")?;
    let is_below = |route| path.starts_with(route) || path.contains(&format!("/{route}"));
    if is_below("sys/namespaces/") {
        check_metadata(&body["custom_metadata"], 4096)
    } else if is_below("sys/mounts/") || is_below("sys/auth/") {
        let list_bytes = |list| items(list).iter().filter_map(Value::as_str).map(str::len).sum();
        let lists = entries(body).chain(entries(&body["config"])).map(|(_, list)| list_bytes(list));
        let longest = lists.fold(text(body, "description").len(), usize::max);
        at_most(longest, 2048, "bytes in one setting of a mount")
    } else if is_below("sys/policies/password/") {
        at_most(text(body, "policy").matches("rule \"").count(), 32, "rules")?;
        at_most(text(body, "policy").len(), 64 << 10, "bytes in a password policy")
    } else if is_below("identity/oidc/scope/") {
        at_most(text(body, "template").len(), 64 << 10, "bytes in a template")
    } else if is_below("identity/entity-alias") || is_below("identity/group-alias") {
        at_most(text(body, "name").len(), 1024, "bytes in a name")?;
        check_metadata(&body["custom_metadata"], 16 << 10)
    } else if is_below("identity/entity") || is_below("identity/group") {
        check_name(text(body, "name"))?;
        check_metadata(&body["metadata"], 16 << 10)
    } else {
        Ok(())
    }
}

/// Checks the number of objects that the target would have.
pub(crate) fn at_most(count: usize, limit: usize, what: &str) -> Result<(), String> {
    match count <= limit {
        true => Ok(()),
        false => Err(format!("it exceeds the limit of {limit} {what}")),
    }
}

fn count_values(value: &Value, depth: usize) -> Result<usize, String> {
    let (keys, children) = match value {
        Value::Array(items) => (0, Vec::from_iter(items)),
        Value::Object(fields) => (fields.len(), Vec::from_iter(fields.values())),
        _ => return Ok(1),
    };
    at_most(depth, 64, "levels of nesting")?;
    at_most(children.len(), 10_000, "entries in one object or list")?;
    let counts = children.into_iter().map(|child| count_values(child, depth + 1));
    Ok(1 + keys + counts.sum::<Result<usize, _>>()?)
}

fn check_metadata(metadata: &Value, bytes_max: usize) -> Result<(), String> {
    at_most(entries(metadata).count(), 64, "metadata keys")?;
    let sizes = entries(metadata).map(|(key, _)| key.len() + text(metadata, key).len());
    at_most(sizes.sum(), bytes_max, "bytes of metadata")
}

/// Checks the name of an entity or group.
fn check_name(name: &str) -> Result<(), String> {
    at_most(name.len(), 512, "bytes in a name")?;
    let is_invisible = |c: char| {
        c.is_control()
            || matches!(c, '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{180e}' | '\u{feff}')
            || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}')
            || matches!(c, '\u{2060}'..='\u{206f}' | '\u{fff9}'..='\u{fffb}')
            || matches!(c, '\u{e0000}'..='\u{e007f}')
    };
    let has_dots = name.split(['/', '\\']).any(|segment| matches!(segment, "." | ".."));
    match name.trim() != name || name.contains(is_invisible) || has_dots {
        true => {
            Err("its name has surrounding whitespace, an invisible character or a dot segment")?
        }
        false => Ok(()),
    }
}

pub(crate) const MOUNTS_MAX: usize = 2048;
pub(crate) const LOCKOUT_THRESHOLD_MAX: u64 = 10_000;
pub(crate) const LOCKOUT_S_MAX: u64 = 30 * 24 * 3600;

const BODY_BYTES_MAX: usize = (1 << 20) + (256 << 10);
const GROUP_BYTES_MAX: usize = 4 << 20;
const VALUES_MAX: usize = 20_100;
const MEMBER_LISTS: [&str; 2] = ["member_entity_ids", "member_group_ids"];

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_body_is_counted_as_the_target_counts_it() {
        let fields = |count: usize| Value::from_iter((0..count).map(|n| (n.to_string(), "")));
        let nested = |levels| format!("{}1{}", r#"{"a":"#.repeat(levels), "}".repeat(levels));
        for (body, expected) in [
            (json!({"data": fields(10_000), "options": {"cas": 0}}).to_string(), ""),
            (json!({"member_entity_ids": vec!["a".repeat(36); 50_000]}).to_string(), ""),
            (nested(64), ""),
            (nested(65), "64 levels"),
            (nested(200), "nested too deeply"),
            (fields(10_001).to_string(), "10000 entries"),
            (json!({"a": fields(6_000), "b": fields(6_000)}).to_string(), "20100 keys and values"),
            (json!({"a": "x".repeat(2 << 20)}).to_string(), "bytes in one request"),
        ] {
            let error = check_body(&body).err().unwrap_or_default();
            assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{error}");
        }
    }
}
