//! Recognizes a secret's value without storing it.
//!
//! A version number is not enough: a new version may repeat all or some of the old one's fields.
//! A fingerprint is 32 bits of a keyed hash of one field's value. A collision reports a changed
//! field as unchanged, which errs on the safe side.

use std::collections::BTreeMap;

use conclave_barrier::{Barrier, HashPurpose};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

/// The most fields of one read whose fingerprints are kept.
pub(crate) const FIELDS_MAX: usize = 1024;
const HASH_STACK_BYTES_MAX: usize = 16 << 10;

/// The layout of a response that contains a secret.
#[derive(Clone, Copy)]
pub(crate) enum Format {
    /// KV version 1.
    Plain,
    /// KV version 2.
    Versioned,
    /// A static role's credentials, beside its rotation schedule.
    Rotated,
}

/// Parses a response, and returns the secret's version and each field's name and fingerprint.
pub(crate) fn of(barrier: &Barrier, format: Format, data: &[u8]) -> (u64, Vec<(String, u32)>) {
    let (version, fields) = parse(format, data).unwrap_or_default();
    let hash = |(name, value): (String, &RawValue)| (name, fingerprint(barrier, value.get()));
    let fingerprints = fields.into_iter().map(hash).collect();
    // The hash leaves a value's last block on the stack, where it would outlive sealing.
    zeroize::zeroize_stack::<HASH_STACK_BYTES_MAX>();
    (version, fingerprints)
}

type Fields<'a> = BTreeMap<String, &'a RawValue>;

fn parse(format: Format, data: &[u8]) -> serde_json::Result<(u64, Fields<'_>)> {
    #[derive(Deserialize)]
    struct Versioned<'a> {
        #[serde(borrow)]
        data: Fields<'a>,
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    struct Metadata {
        version: u64,
    }
    if let Format::Versioned = format {
        let Versioned { data, metadata } = serde_json::from_slice(data)?;
        return Ok((metadata.version, data));
    }
    let mut fields: Fields<'_> = serde_json::from_slice(data)?;
    if let Format::Rotated = format {
        match ["password", "secret_key"].into_iter().find(|name| fields.contains_key(*name)) {
            Some(only) => fields.retain(|name, _| name == only),
            None => fields.retain(|name, _| {
                name != "ttl" && name != "username" && !name.contains("rotation")
            }),
        }
    }
    Ok((0, fields))
}

/// Computes the fingerprint of a JSON value, ignoring its escaping, spacing and key order. It is
/// never inlined, so that the caller can wipe its stack frame.
#[inline(never)]
fn fingerprint(barrier: &Barrier, json: &str) -> u32 {
    let may_vary = json.starts_with(['{', '[']) || json.contains('\\');
    let parsed = may_vary.then(|| serde_json::from_str::<Value>(json).ok()).flatten();
    let canonical = parsed.map(|mut value| {
        value.sort_all_objects();
        value.to_string()
    });
    let text = canonical.as_deref().unwrap_or(json);
    let [a, b, c, d, ..] = barrier.keyed_hash(HashPurpose::Fingerprint, text.as_bytes());
    u32::from_le_bytes([a, b, c, d])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_static_roles_schedule_and_username_are_not_its_secret() {
        for (data, secret) in [
            (r#"{"dn": "d", "password": "p", "last_password": "o", "ttl": 1}"#, "password"),
            (r#"{"access_key": "a", "secret_key": "s"}"#, "secret_key"),
            (r#"{"username": "u", "api_key": "k", "rotation_period": 5, "ttl": 1}"#, "api_key"),
        ] {
            let (_, fields) = parse(Format::Rotated, data.as_bytes()).unwrap();
            assert_eq!(Vec::from_iter(fields.into_keys()), [secret]);
        }
    }
}
