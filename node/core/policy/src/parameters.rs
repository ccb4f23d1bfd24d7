//! `allowed_parameters` and `denied_parameters`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use conclave_mount::fields::{Boolean, DurationMs, Integer};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::fold::one_sigma;

/// Values by lower-case parameter name. An empty list matches any value.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct ParameterRules(BTreeMap<String, Vec<Value>>);

/// Matches any parameter name.
const ANY: &str = "*";

/// The maximum number of list elements compared with denied values.
const PARTS_MAX: usize = 4_096;

/// Roughly the bytes that comparing one parameter with its listed values may read. Beyond it, the
/// request is denied.
const COST_MAX: usize = 64 << 20;

/// The fixed cost of comparing with an allowed and with a denied value.
const ALLOWED_COST: usize = 8;
const DENIED_COST: usize = 256;

impl ParameterRules {
    pub(crate) fn add(&mut self, name: &str, values: &[Value]) {
        let any = values.is_empty();
        let known = self.0.get_mut(&name.to_lowercase());
        match known {
            None => drop(self.0.insert(name.to_lowercase(), values.to_vec())),
            Some(known) if any || known.is_empty() => known.clear(),
            Some(known) => known.extend(values.iter().cloned()),
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (name, values) in &other.0 {
            self.add(name, values);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The names, in lower case.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The names with their values.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &[Value])> {
        self.0.iter().map(|(name, values)| (name.as_str(), values.as_slice()))
    }

    /// Applies the rules as `denied_parameters`. Returns the name of the entry that forbids
    /// `value`.
    pub(crate) fn forbids(&self, name: &str, value: &Value) -> Option<&str> {
        if let Some((any, _)) = self.0.get_key_value(ANY) {
            return Some(any);
        }
        let (known, values) = self.find(name)?;
        (values.is_empty()
            || is_too_costly(value, values, DENIED_COST)
            || any_part_in(value, values))
        .then_some(known)
    }

    /// Applies the rules as `allowed_parameters`.
    pub(crate) fn permits(&self, name: &str, value: &Value) -> Permitted<'_> {
        match self.find(name) {
            Some((known, values)) if is_too_costly(value, values, ALLOWED_COST) => {
                Permitted::ValueMissing(known)
            }
            Some((_, values)) if values.is_empty() || every_part_in(value, values) => {
                Permitted::Yes
            }
            Some((known, _)) => Permitted::ValueMissing(known),
            None if self.is_empty() || self.0.contains_key(ANY) => Permitted::Yes,
            None => Permitted::NameMissing,
        }
    }

    /// Looks up a parameter. One that is literally named `*` does not match the wildcard entry.
    fn find(&self, name: &str) -> Option<(&str, &[Value])> {
        let found = if name.chars().any(char::is_uppercase) {
            self.0.get_key_value(&name.to_lowercase())
        } else {
            self.0.get_key_value(name)
        };
        let (known, values) = found?;
        (known != ANY).then_some((known.as_str(), values.as_slice()))
    }
}

/// Whether a parameter is permitted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Permitted<'a> {
    Yes,
    /// The name is listed, but the value is not.
    ValueMissing(&'a str),
    /// The name is not listed.
    NameMissing,
}

/// Each part of `value` is compared with each of `values`, so the cost is their product.
fn is_too_costly(value: &Value, values: &[Value], fixed_cost: usize) -> bool {
    let length = |value: &Value| value.as_str().map_or(0, str::len);
    let (mut parts, mut bytes) = (0, 0);
    for element in std::iter::once(value).chain(value.as_array().into_iter().flatten()) {
        parts += element.as_str().map_or(1, |text| text.split(',').count());
        bytes += length(element);
    }
    let listed_bytes: usize = values.iter().map(length).sum();
    values.len() * (parts * fixed_cost + bytes) + parts * listed_bytes > COST_MAX
}

/// Whether `value` or all its elements are listed. A list is an array or a comma-separated string,
/// and an empty one has no listed element.
fn every_part_in(value: &Value, values: &[Value]) -> bool {
    is_in(value, values)
        || match value {
            Value::Array(parts) => !parts.is_empty() && parts.iter().all(|p| is_in(p, values)),
            Value::String(text) => {
                text.contains(',') && text.split(',').all(|part| string_is_in(part.trim(), values))
            }
            _ => false,
        }
}

/// Whether `value` or any element may equal a listed value. An oversized list counts as a match.
fn any_part_in(value: &Value, values: &[Value]) -> bool {
    let is_listed = |value: &Value| values.iter().any(|listed| may_parse_as(listed, value));
    let elements = std::iter::once(value).chain(value.as_array().into_iter().flatten());
    let parts = elements.clone().filter_map(Value::as_str).flat_map(|text| text.split(','));
    let mut all =
        elements.map(Cow::Borrowed).chain(parts.map(|part| Cow::Owned(part.trim().into())));
    all.by_ref().take(PARTS_MAX).any(|part| is_listed(&part)) || all.next().is_some()
}

/// Whether a handler might parse `value` as `listed`. Handlers fold names, and read `"t"` as
/// `true`, `"07"` as 7, `"1m"` as 60 and `null` as an empty list, 0 or `false`.
fn may_parse_as(listed: &Value, value: &Value) -> bool {
    fn parse_equal<T: DeserializeOwned + PartialEq>(one: &Value, other: &Value) -> bool {
        T::deserialize(one).is_ok_and(|one| T::deserialize(other).is_ok_and(|other| one == other))
    }
    let fold = |text: &str| one_sigma(&text.to_lowercase());
    let is_named = match (listed, value) {
        (Value::String(glob), Value::String(text)) => glob_matches(&fold(glob), &fold(text)),
        // A handler converts a number or boolean to a string. A float's original text is unknown
        // here, so it counts as a match.
        (Value::String(glob), Value::Number(_) | Value::Bool(_)) => {
            value.is_f64() || glob_matches(&fold(glob), &value.to_string())
        }
        _ => deep_equal(listed, value),
    };
    let integer = |value: &Value| value.as_i64().or_else(|| value.as_str()?.parse().ok());
    is_named
        || integer(listed).is_some_and(|listed| integer(value) == Some(listed))
        || (is_empty_value(listed) && is_empty_value(value))
        || (value.is_null() && may_parse_as(listed, &"".into()))
        || parse_equal::<Boolean>(listed, value)
        || parse_equal::<Integer>(listed, value)
        || parse_equal::<DurationMs>(listed, value)
}

fn is_empty_value(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.split(',').all(|part| part.trim().is_empty()),
        Value::Array(parts) => parts.iter().all(is_empty_value),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

fn is_in(value: &Value, values: &[Value]) -> bool {
    match value {
        Value::String(text) => string_is_in(text, values),
        _ => values.iter().any(|listed| deep_equal(listed, value)),
    }
}

/// `*` never matches a comma, or `dev-*` would allow the list `dev-a,admin`.
fn string_is_in(text: &str, values: &[Value]) -> bool {
    let commas = |text: &str| text.matches(',').count();
    let mut globs = values.iter().filter_map(Value::as_str);
    globs.any(|glob| glob_matches(glob, text) && commas(glob) == commas(text))
}

/// A leading or trailing `*` matches anything. Unlike in `matches_glob`, an inner or lone `*` is
/// literal, as in Vault's policies.
fn glob_matches(glob: &str, text: &str) -> bool {
    if glob.len() < 2 {
        return glob == text;
    }
    match (glob.strip_prefix('*'), glob.strip_suffix('*')) {
        (Some(end), None) => text.ends_with(end),
        (None, Some(start)) => text.starts_with(start),
        (Some(_), Some(_)) => text.contains(&glob[1..glob.len() - 1]),
        (None, None) => glob == text,
    }
}

/// Deep equality in which `1` and `1.0` are one number.
fn deep_equal(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => {
            a == b || ((a.is_f64() || b.is_f64()) && a.as_f64() == b.as_f64())
        }
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| deep_equal(a, b))
        }
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len()
                && a.iter().all(|(key, a)| b.get(key).is_some_and(|other| deep_equal(a, other)))
        }
        _ => a == b,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rules(list: &[(&str, &[Value])]) -> ParameterRules {
        let mut rules = ParameterRules::default();
        for (name, values) in list {
            rules.add(name, values);
        }
        rules
    }

    #[test]
    fn a_star_is_a_wildcard_only_at_either_end() {
        let cases = [
            ("good", "good", true),
            ("good", "goods", false),
            ("bad*", "bad glob", true),
            ("*good3", "glob good3", true),
            ("*mid*", "a mid b", true),
            ("a*b", "axb", false),
            ("a*b", "a*b", true),
            ("*", "anything", false),
            ("*", "*", true),
            ("**", "", true),
            ("", "", true),
        ];
        for (glob, text, expected) in cases {
            assert_eq!(glob_matches(glob, text), expected, "{glob} {text}");
        }
    }

    #[test]
    fn values_are_compared_deeply() {
        assert!(deep_equal(&json!({"a": [1, {"b": null}]}), &json!({"a": [1.0, {"b": null}]})));
        assert!(!deep_equal(&json!({"a": [1]}), &json!({"a": [1, 2]})));
        assert!(!deep_equal(&json!({"a": 1}), &json!({"a": 1, "b": 2})));
        assert!(!deep_equal(&json!(1), &json!("1")));
        assert!(!deep_equal(&json!(false), &json!(null)));
    }

    #[test]
    fn two_long_lists_are_not_compared() {
        let listed = Vec::from_iter((0..10_000).map(|number| json!(format!("v{number}"))));
        let rules = rules(&[("a", &listed)]);
        assert_eq!(rules.permits("a", &json!(vec!["v1"; 100])), Permitted::Yes);
        assert_eq!(rules.permits("a", &json!(vec!["v1"; 1000])), Permitted::ValueMissing("a"));
        assert_eq!(rules.forbids("a", &json!("x,y")), None);
        assert_eq!(rules.forbids("a", &json!(vec!["x"; 100])), Some("a"));
    }

    #[test]
    fn a_denied_value_is_found_inside_a_list() {
        let denied = rules(&[("policies", &[json!("root")])]);
        for value in [
            json!("root"),
            json!(["a", "root"]),
            json!("a, root"),
            json!(["a,root"]),
            json!(["root"]),
        ] {
            assert_eq!(denied.forbids("Policies", &value), Some("policies"), "{value}");
        }
        for value in [json!("roots"), json!([]), json!(""), json!(null), json!(["a"])] {
            assert_eq!(denied.forbids("policies", &value), None, "{value}");
        }
    }

    #[test]
    fn a_list_too_long_to_scan_is_denied() {
        let denied = rules(&[("a", &[json!("root")])]);
        assert_eq!(denied.forbids("a", &json!("b,".repeat(PARTS_MAX - 2))), None);
        assert_eq!(denied.forbids("a", &json!("b,".repeat(PARTS_MAX - 1))), Some("a"));
    }

    #[test]
    fn a_denied_value_is_found_in_equivalent_encodings() {
        for (listed, equivalents, others) in [
            (json!("Admin*"), json!(["ADMIN", "admins", ["a", " aDmin"]]), json!(["an-admin"])),
            (json!("ΟΔΟΣ*"), json!(["ΟΔΟΣΑ", "οδος"]), json!(["ΟΔΟΙ"])),
            (json!(true), json!(["true", "T", "1", 1]), json!([false, "false", "0"])),
            (json!("12*"), json!([123, 1.5]), json!([21, true])),
            (json!(-1), json!(["-1", "-01"]), json!([1, "1"])),
            (json!(0), json!(["0", "+00", "", "0s", null]), json!([1, "1"])),
            (json!(false), json!(["f", "", null]), json!([true])),
            (json!([]), json!([null, "", " , ", [""], {}]), json!([0, "a", ["a"]])),
            (json!("1h"), json!([3600, "3600", "60m"]), json!([1, "2h"])),
        ] {
            let denied = rules(&[("a", std::slice::from_ref(&listed))]);
            for (values, expected) in [(equivalents, Some("a")), (others, None)] {
                for value in values.as_array().unwrap() {
                    assert_eq!(denied.forbids("a", value), expected, "{listed} {value}");
                }
            }
        }
    }

    #[test]
    fn every_part_of_a_list_must_be_allowed() {
        let allowed = rules(&[("policies", &[json!("a"), json!("b*"), json!("x,y*")])]);
        for value in [json!("a"), json!("a, bc"), json!(["a", "bc"]), json!("x,yz")] {
            assert_eq!(allowed.permits("POLICIES", &value), Permitted::Yes, "{value}");
        }
        let others = json!(["a,c", "b,c", ["b,c"], "x,y,c", ["a", "c"], [], "", null]);
        for value in others.as_array().unwrap() {
            let verdict = allowed.permits("policies", value);
            assert_eq!(verdict, Permitted::ValueMissing("policies"), "{value}");
        }
        assert_eq!(allowed.permits("other", &json!(1)), Permitted::NameMissing);
    }

    #[test]
    fn an_empty_value_list_wins_a_merge() {
        let mut one = rules(&[("a", &[json!(1)]), ("b", &[])]);
        one.merge(&rules(&[("A", &[]), ("b", &[json!(2)]), ("c", &[json!(3)])]));
        assert_eq!(one, rules(&[("a", &[]), ("b", &[]), ("c", &[json!(3)])]));
    }
}
