//! Compares transit keys without exporting them.
//!
//! `backup` would be recorded in the key, and `encrypt` creates a key that was just deleted.

use serde_json::{Value, json};

use super::compare::{self, differs};
use crate::Error;
use crate::fields::{entries, text};
use crate::pass::{Outcome, Pass};
use crate::reader::{Query, absent_if_invalid};

pub(super) async fn compare(pass: &Pass<'_>, mount: &str, path: &str) -> Result<Outcome, Error> {
    let (source, target) = (pass.source.object(path).await?, pass.target.object(path).await?);
    let outcome = compare::values(source.as_ref(), target.as_ref());
    let (Outcome::Equal, Some(key)) = (&outcome, source) else { return Ok(outcome) };
    let number = |field: &str| key[field].as_u64().unwrap_or(0);
    // Public keys have been compared with the other fields.
    if entries(&key["keys"]).any(|(_, version)| !text(version, "public_key").is_empty()) {
        return Ok(outcome);
    }
    let oldest = number("min_encryption_version").max(number("min_decryption_version")).max(1);
    for version in versions(&key, oldest, number("latest_version")) {
        if !has_same_material(pass, mount, &key, version).await? {
            return Ok(differs(format!("the key material of version {version} differs")));
        }
    }
    Ok(outcome)
}

/// The numbers from `first` to `latest`, without those that a Conclave key has skipped.
fn versions(key: &Value, mut first: u64, latest: u64) -> impl Iterator<Item = u64> + use<> {
    let mut runs = Vec::new();
    for gap in key["skipped_versions"].as_array().into_iter().flatten() {
        let [from, to] = [0, 1].map(|end: usize| gap[end].as_u64().unwrap_or(0));
        runs.push(first..from);
        first = first.max(to.saturating_add(1));
    }
    runs.into_iter().flatten().chain(first..=latest)
}

/// Whether the target decrypts a random data key of the source, or else computes the same HMAC.
async fn has_same_material(
    pass: &Pass<'_>,
    mount: &str,
    key: &Value,
    version: u64,
) -> Result<bool, Error> {
    let name = text(key, "name");
    if key["supports_encryption"] != true {
        let body = json!({"input": SAMPLE, "key_version": version});
        let source = pass.source.query(mount, Query::Hmac(name), &body).await?;
        let target = pass.target.query(mount, Query::Hmac(name), &body).await?;
        return Ok(agree("hmac", source, target));
    }
    let context = if key["derived"] == true { SAMPLE } else { "" };
    let body = json!({"context": context, "key_version": version});
    let source = pass.source.query(mount, Query::DataKey(name), &body).await?.unwrap_or_default();
    let body = json!({"context": context, "ciphertext": source["ciphertext"]});
    let target = absent_if_invalid(pass.target.query(mount, Query::Decrypt(name), &body).await)?;
    Ok(agree("plaintext", Some(source), target))
}

fn agree(field: &str, source: Option<Value>, target: Option<Value>) -> bool {
    source
        .zip(target)
        .is_some_and(|(one, other)| one[field].is_string() && one[field] == other[field])
}

/// "conclave migrate verify" in base64.
const SAMPLE: &str = "Y29uY2xhdmUgbWlncmF0ZSB2ZXJpZnk=";
