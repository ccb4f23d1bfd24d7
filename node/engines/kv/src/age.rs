//! The ages of a secret's values, for the hygiene report.
//!
//! A value keeps its age when it is written again, under any field name. While a `max_age` applies,
//! a secret's record therefore stores one time for each value, in the order of [`values`]. That order
//! is part of the stored format. A time of 0 is unknown.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use conclave_mount::{Storage, embedded};
use serde_json::value::RawValue;

/// A mount's options, or a secret's custom metadata.
type Settings = BTreeMap<String, String>;

/// When each of a secret's values was first written.
pub(crate) struct Ages {
    values: Vec<Value>,
    pub(crate) value_ms: Vec<u64>,
}

/// A leaf of a secret's JSON.
struct Value {
    field: String,
    /// Without quotes, escapes and surrounding whitespace, which do not make it another value.
    text: String,
}

impl Value {
    /// Its text, and the credentials within it.
    fn forms(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.text.as_str()).chain(embedded::credentials(&self.text))
    }
}

/// Whether a write stores the ages.
pub(crate) fn is_tracked(settings: &[&Settings], storage: &dyn Storage) -> bool {
    settings.iter().any(|it| it.contains_key("max_age")) && storage.has_feature_level(FEATURE_LEVEL)
}

impl Ages {
    /// The values of `data` with their `stored` times, or with `written_ms` if there are none.
    pub(crate) fn new(data: &[u8], stored: &[u64], written_ms: u64) -> Self {
        let values = values(data);
        let value_ms = if stored.len() == values.len() {
            stored.to_vec()
        } else {
            vec![written_ms; values.len()]
        };
        Self { values, value_ms }
    }

    /// Backdates the values that `earlier` has too.
    pub(crate) fn inherit(&mut self, earlier: &Self) {
        let mut known = BTreeMap::new();
        for (value, &ms) in earlier.values.iter().zip(&earlier.value_ms) {
            known.extend(value.forms().map(|form| (form, ms)));
        }
        for (value, ms) in self.values.iter().zip(&mut self.value_ms) {
            *ms = value.forms().filter_map(|form| known.get(form).copied()).fold(*ms, u64::min);
        }
    }

    /// The time of the oldest value that needs rotation.
    pub(crate) fn oldest_ms(&self, settings: &[&Settings]) -> Option<u64> {
        let lists = settings.iter().filter_map(|it| it.get("max_age_ignore"));
        let listed = lists.flat_map(|list| list.split(',')).chain(DESCRIPTIVE);
        let ignored: BTreeSet<_> = listed.map(|field| field.trim().to_lowercase()).collect();
        let all = self.values.iter().zip(&self.value_ms);
        all.filter(|(value, _)| !ignored.contains(&value.field.to_lowercase()))
            .map(|(_, ms)| *ms)
            .min()
    }
}

/// The values of a secret, level by level and then by field name. A list is one value, and so is an
/// object that is too deep or has too many fields.
fn values(data: &[u8]) -> Vec<Value> {
    let root = serde_json::from_slice::<&RawValue>(data).map(|json| ("*".to_owned(), json, 0));
    let (mut open, mut values) = (VecDeque::from_iter(root), Vec::new());
    while let Some((field, json, depth)) = open.pop_front() {
        let (json, room) = (json.get(), VALUES_MAX - values.len() - open.len());
        if depth < DEPTH_MAX
            && json.starts_with('{')
            && let Ok(fields) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json)
            && fields.len() <= room
        {
            open.extend(fields.into_iter().map(|(field, json)| (field, json, depth + 1)));
            continue;
        }
        let string = serde_json::from_str::<String>(json);
        let text = string.as_deref().unwrap_or(json).trim();
        if !["", "null", "true", "false", "[]"].contains(&text) {
            values.push(Value { field, text: text.to_owned() });
        }
    }
    values
}

/// The fields that describe a credential, and stay the same when it is rotated.
const DESCRIPTIVE: [&str; 12] = [
    "user",
    "username",
    "client_id",
    "host",
    "hostname",
    "port",
    "database",
    "region",
    "note",
    "description",
    "ttl",
    "lease",
];

const FEATURE_LEVEL: u32 = 6;
const VALUES_MAX: usize = 1024;
const DEPTH_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_as_old_as_its_password() {
        let mut ages = Ages::new(br#"{"a": "db://u:same@new", "b": "db://u:new@old"}"#, &[], 2);
        ages.inherit(&Ages::new(br#"{"a": "db://u:same@old"}"#, &[], 1));
        assert_eq!(ages.value_ms, [1, 2]);
    }

    /// Stored times refer to values by position.
    #[test]
    fn golden_order() {
        let data = br#"{"z": 1, "a": {"b": " x\n", "c": null}, "m": [2], "n": true}"#;
        assert_eq!(Vec::from_iter(values(data).into_iter().map(|it| it.text)), ["[2]", "1", "x"]);
    }
}
