//! One object of an inventory. Baselines store its JSON, so names and digests must not change.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::fields;

/// An object. Its paths are relative to its namespace.
#[derive(Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Entry {
    /// Its API path.
    pub path: String,
    /// The mount that it is, or is stored in. Empty for the objects of the namespace itself.
    pub mount: String,
    /// How it is read and written.
    pub kind: Kind,
    /// The digests of its [view](crate::view()).
    pub fields: Fingerprint,
}

/// The kind of an object.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Kind {
    /// A child namespace.
    Namespace,
    /// A secrets engine or auth method.
    Mount,
    /// A secret of KV version 1.
    Value,
    /// A secret of KV version 2.
    Secret,
    /// A role or another object that is written as it is read.
    Object,
    /// Settings that exist before anybody writes them.
    Settings,
    /// An ACL policy.
    Policy,
    /// An AppRole role with its role ID.
    AppRole,
    /// A userpass user.
    User,
    /// A transit key.
    TransitKey,
    /// An entity.
    Entity,
    /// A group.
    Group,
    /// The alias of an entity or group.
    Alias,
    /// An object whose credentials or keys cannot be read.
    Opaque,
    /// Stored data that no known route returns, such as a plugin's.
    Storage,
    /// A token, by its accessor.
    Token,
    /// A secret ID, by its accessor.
    SecretId,
    /// A lease on a secret.
    Lease,
    /// An issued certificate.
    Certificate,
    /// The revocation of a certificate.
    Revocation,
    /// An object or directory that could not be read.
    Unreadable,
}

/// The digest of each field that is set.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint(BTreeMap<String, u64>);

impl Fingerprint {
    /// Ignores the order of keys, and of all lists except statements.
    pub fn of(view: &Value) -> Self {
        let digest = |(name, value): (&String, &Value)| {
            let hash = Sha256::digest(canonical(value, name.ends_with("statements")));
            (name.clone(), u64::from_be_bytes(std::array::from_fn(|index| hash[index])))
        };
        let set = fields::entries(view).filter(|(_, value)| !fields::is_unset(value));
        Self(set.map(digest).collect())
    }

    /// A field's digest; `None` if it is unset.
    pub fn get(&self, name: &str) -> Option<u64> {
        self.0.get(name).copied()
    }

    /// The names of the fields that are set.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The names of the fields that differ, sorted.
    pub fn differing<'a>(&'a self, other: &'a Self) -> Vec<&'a str> {
        let names: BTreeSet<_> = self.names().chain(other.names()).collect();
        names.into_iter().filter(|name| self.get(name) != other.get(name)).collect()
    }
}

fn canonical(value: &Value, is_ordered: bool) -> String {
    let mut parts: Vec<_> = match value {
        Value::Array(items) if !is_ordered => items.iter().map(|it| canonical(it, false)).collect(),
        Value::Object(object) => {
            let name = |name: &str| Value::from(name).to_string();
            object.iter().map(|(key, it)| name(key) + &canonical(it, false)).collect()
        }
        // Vault writes the rate 5.0 as 5.
        Value::Number(number) if number.is_f64() => {
            return number.as_f64().unwrap_or_default().to_string();
        }
        _ => return value.to_string(),
    };
    parts.sort();
    parts.dedup();
    format!("[{}]", parts.join(","))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn golden_layout() {
        let fields = Fingerprint::of(&json!({"list": ["b", {"k": 1}, "a"], "unset": "0s"}));
        let entry = Entry { path: "m/r".into(), mount: "m/".into(), kind: Kind::Object, fields };
        assert_eq!(
            serde_json::to_string(&entry).unwrap(),
            r#"{"path":"m/r","mount":"m/","kind":"Object","fields":{"list":15386806450162487271}}"#
        );
    }
}
