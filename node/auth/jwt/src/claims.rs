//! What a role requires of verified claims, and what it takes from them. No I/O and no clock.

use std::collections::BTreeMap;

use conclave_mount::pattern::{check_comparisons, matches_glob};
use serde_json::{Map, Value};

/// Tolerances in seconds, as a role stores them: 0 is the default and a negative value is none.
#[derive(Clone, Copy)]
pub(crate) struct Leeways {
    /// Applies to every time claim.
    pub(crate) clock_skew: i64,
    /// The lifetime of a token without `exp`.
    pub(crate) expiration: i64,
    /// How long before `exp` a token without `nbf` and `iat` becomes valid.
    pub(crate) not_before: i64,
}

impl Leeways {
    pub(crate) fn clock_skew(self) -> i64 {
        leeway(self.clock_skew, 60)
    }
}

/// Checks `exp`, `nbf` and `iat` against `now`, in seconds since the Unix epoch.
pub(crate) fn check_times(claims: &Value, leeways: Leeways, now: i64) -> Result<(), String> {
    let (issued, not_before) = (time(claims, "iat")?, time(claims, "nbf")?);
    let derived = || Some(issued.max(not_before)?.saturating_add(leeway(leeways.expiration, 150)));
    let Some(expires) = time(claims, "exp")?.or_else(derived) else {
        return Err(
            "no issued at (iat), not before (nbf), or expiration time (exp) claims in token".into(),
        );
    };
    let derived = expires.saturating_sub(leeway(leeways.not_before, 150));
    let latest_now = now.saturating_add(leeways.clock_skew());
    if latest_now < not_before.or(issued).unwrap_or(derived) {
        return Err("invalid not before (nbf) claim: token not yet valid".into());
    }
    if now.saturating_sub(leeways.clock_skew()) > expires {
        return Err("invalid expiration time (exp) claim: token is expired".into());
    }
    if issued.is_some_and(|issued| latest_now < issued) {
        return Err("invalid issued at (iat) claim: token issued in the future".into());
    }
    Ok(())
}

/// A time claim in whole seconds. Zero counts as absent.
pub(crate) fn time(claims: &Value, name: &str) -> Result<Option<i64>, String> {
    let Some(value) = top_level(claims, name) else { return Ok(None) };
    let seconds = value.as_f64().ok_or_else(|| format!("the {name} claim is not a number"))?;
    Ok(Some(seconds as i64).filter(|seconds| *seconds != 0))
}

fn leeway(configured: i64, default: i64) -> i64 {
    if configured == 0 { default } else { configured.max(0) }
}

/// The entries of `aud`, which is a string or a list of strings.
pub(crate) fn audiences(claims: &Value) -> Result<Vec<&str>, String> {
    let entries = top_level(claims, "aud").map(as_list).unwrap_or_default();
    let audiences: Option<_> = entries.iter().map(Value::as_str).collect();
    audiences
        .ok_or_else(|| "invalid audience (aud) claim: not a string or a list of strings".into())
}

/// Requires every bound claim to match. If either side is a list, one matching pair is enough.
pub(crate) fn check_bound(
    claims: &Value,
    bound: &Map<String, Value>,
    glob: bool,
) -> Result<(), String> {
    for (name, expected) in bound {
        let actual = find(claims, name).ok_or_else(|| format!("claim {name:?} is missing"))?;
        check_comparisons("bound_claims", texts(expected), texts(actual))
            .map_err(|error| error.message)?;
        let matched =
            |expected| as_list(actual).iter().any(|actual| matches(expected, actual, glob));
        if !as_list(expected).iter().any(matched) {
            return Err(format!("claim {name:?} does not match any associated bound claim values"));
        }
    }
    Ok(())
}

fn texts(value: &Value) -> impl Iterator<Item = &str> {
    as_list(value).iter().map(|entry| entry.as_str().unwrap_or_default())
}

fn matches(expected: &Value, actual: &Value, glob: bool) -> bool {
    match (expected, actual) {
        (Value::String(pattern), Value::String(text)) if glob => matches_glob(pattern, text),
        // Integers compare exactly: neighbouring 64-bit ids are equal as floats.
        (Value::Number(a), Value::Number(b)) if a.is_f64() || b.is_f64() => {
            a.as_f64() == b.as_f64()
        }
        _ => expected == actual,
    }
}

/// The name of the user's entity alias.
pub(crate) fn user<'a>(claims: &'a Value, name: &str, pointer: bool) -> Result<&'a str, String> {
    let value = if pointer { find(claims, name) } else { top_level(claims, name) };
    match value.map(Value::as_str) {
        None => Err(format!("claim {name:?} not found in token")),
        Some(None) => Err(format!("claim {name:?} could not be converted to string")),
        Some(Some("")) => Err(format!("claim {name:?} is empty")),
        Some(Some(user)) => Ok(user),
    }
}

/// Copies claims to metadata keys. A claim that is absent is left out.
pub(crate) fn metadata(
    claims: &Value,
    mappings: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, String> {
    let mut metadata = BTreeMap::new();
    for (name, key) in mappings {
        let text = match find(claims, name) {
            None => continue,
            Some(Value::String(text)) => text.clone(),
            Some(value @ (Value::Number(_) | Value::Bool(_))) => value.to_string(),
            Some(_) => return Err(format!("error converting claim '{name}' to string")),
        };
        metadata.insert(key.clone(), text);
    }
    Ok(metadata)
}

/// The group names in the value of the claim `name`.
pub(crate) fn groups(value: &Value, name: &str) -> Result<Vec<String>, String> {
    let names = as_list(value).iter().filter(|group| *group != "");
    let names: Option<_> = names.map(|group| group.as_str().map(str::to_owned)).collect();
    names.ok_or_else(|| format!("{name:?} claim could not be converted to string list"))
}

/// A name that starts with `/` is a JSON pointer (RFC 6901). `null` counts as absent.
pub(crate) fn find<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    if !name.starts_with('/') {
        return top_level(claims, name);
    }
    claims.pointer(name).filter(|value| !value.is_null())
}

fn top_level<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    claims.get(name).filter(|value| !value.is_null())
}

pub(crate) fn as_list(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn times_have_the_leeways_that_vault_has() {
        let default = Leeways { clock_skew: 0, expiration: 0, not_before: 0 };
        let none = Leeways { clock_skew: -1, expiration: -1, not_before: -1 };
        for (claims, leeways, error) in [
            (json!({"iat": 900, "exp": 940}), default, ""),
            (json!({"iat": 900, "exp": 939.5}), default, "token is expired"),
            (json!({"iat": 900, "exp": 999}), none, "token is expired"),
            (json!({"nbf": 1060, "exp": 2000}), default, ""),
            (json!({"nbf": 1061, "exp": 2000}), default, "not yet valid"),
            (json!({"iat": 1061, "exp": 2000}), default, "not yet valid"),
            (json!({"iat": 1061, "nbf": 1000, "exp": 2000}), default, "in the future"),
            (json!({"iat": 790}), default, ""),
            (json!({"iat": 789}), default, "token is expired"),
            (json!({"exp": 1210}), default, ""),
            (json!({"exp": 1211}), default, "not yet valid"),
            (json!({"iat": 1000, "exp": 1e300}), default, ""),
            (json!({"iat": 1000, "exp": -1e300}), default, "token is expired"),
            (json!({"iat": 1000, "exp": "2000"}), default, "not a number"),
            (json!({"exp": 0}), default, "no issued at"),
            (json!([1000]), default, "no issued at"),
        ] {
            let actual = check_times(&claims, leeways, 1000).err().unwrap_or_default();
            assert!(
                actual.contains(error) && actual.is_empty() == error.is_empty(),
                "{claims}: {actual}"
            );
        }
    }

    #[test]
    fn bound_claims_compare_by_type() {
        for (expected, actual, glob, matched) in [
            (json!("a"), json!(["b", "a"]), false, true),
            (json!(["a", "b"]), json!("b"), false, true),
            (json!([]), json!("a"), false, false),
            (json!("a*"), json!("ab"), false, false),
            (json!("a*"), json!("ab"), true, true),
            (json!("*"), json!(5), true, false),
            (json!(5), json!(5.0), false, true),
            (json!(5), json!("5"), false, false),
            (json!(9_007_199_254_740_992_u64), json!(9_007_199_254_740_993_u64), false, false),
            (json!(true), json!("true"), false, false),
            (json!(null), json!(null), false, false),
        ] {
            let bound = Map::from_iter([("/a/b~1c".to_owned(), expected.clone())]);
            let result = check_bound(&json!({"a": {"b/c": actual}}), &bound, glob);
            assert_eq!(result.is_ok(), matched, "{expected} {actual}");
        }
    }
}
