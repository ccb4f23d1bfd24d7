//! Copies exportable transit keys with all their versions.

use base64::prelude::{BASE64_STANDARD, Engine};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::pass::{Outcome, Pass};
use crate::reader::Reader;
use crate::{Error, Status, fields};

/// The name of a key that is not copied is reserved. An `encrypt` request would otherwise create
/// another key, whose ciphertexts look like those of the source.
pub(crate) async fn copy(
    pass: &Pass<'_>,
    mount: &str,
    key: &Value,
    existing: Option<&Value>,
) -> Result<Outcome, Error> {
    let outcome = match (obstacle(key), existing) {
        (None, _) => restore(pass, mount, key, existing).await,
        (Some(advice), None) => Ok(Outcome::Noted(Status::Manual, advice.into())),
        // The operator has imported the key material from elsewhere.
        (Some(_), Some(existing)) if existing["imported_key"] == true => Ok(Outcome::Skipped),
        (Some(_), Some(existing)) if is_managed(key) && is_managed(existing) => {
            Ok(Outcome::Skipped)
        }
        (Some(_), Some(_)) => Ok(Outcome::Noted(Status::Conflict, OTHER_KEY.into())),
    };
    if existing.is_some() || matches!(outcome, Ok(Outcome::Changed(_))) {
        return outcome;
    }
    let path = format!("{mount}reserved-keys/{}", fields::text(key, "name"));
    let reserve = async |path: &str| match pass.target.object(path).await? {
        Some(_) => Ok(Outcome::Equal),
        None => pass.write(path, &json!({})).await.map(|()| Outcome::Changed("create".into())),
    };
    pass.each([path], reserve).await?;
    outcome
}

/// Why a key cannot be copied, with advice.
pub(crate) fn obstacle(key: &Value) -> Option<&'static str> {
    if key["type"] == "xchacha20-poly1305" || key["soft_deleted"] == true {
        return Some(
            "XChaCha20 and soft-deleted keys are not supported, so only the name is reserved; \
             re-encrypt the data that you still need with a key of another name",
        );
    }
    if is_managed(key) {
        return Some(
            "a managed key stays on its device, so only the name is reserved; register it with \
             `conclave write sys/managed-keys/TYPE/NAME ...`, delete the reservation, and run \
             `conclave write PATH type=managed_key managed_key_name=NAME`; decrypt its ciphertexts \
             on the source, because they do not carry over",
        );
    }
    let is_complete = key["allow_plaintext_backup"] == true || exported_type(key).is_some();
    (key["exportable"] != true || !is_complete).then_some(
        "the key cannot be exported, so only its name is reserved; set exportable and \
         allow_plaintext_backup on the source, which is permanent, or re-encrypt your data with a \
         key of another name",
    )
}

pub(crate) fn is_managed(key: &Value) -> bool {
    let mut versions = fields::entries(&key["keys"]);
    key["type"] == "managed_key" || versions.any(|(_, it)| it["managed_key_name"].is_string())
}

pub(crate) async fn restore(
    pass: &Pass<'_>,
    mount: &str,
    key: &Value,
    existing: Option<&Value>,
) -> Result<Outcome, Error> {
    let name = fields::text(key, "name");
    let has_backup = key["allow_plaintext_backup"] == true;
    let mut change = "create".to_owned();
    if let Some(existing) = existing {
        if !is_copy(pass, mount, existing).await? {
            return Ok(Outcome::Noted(Status::Conflict, OTHER_KEY.into()));
        }
        let mut wanted = fields::pick(key, SETTINGS);
        // OpenBao includes the parameter set in the type.
        if fields::text(key, "type").starts_with("mldsa-") {
            wanted["type"] = "ml-dsa".into();
        }
        change = match fields::change(&wanted, existing) {
            Some(change) if pass.options.overwrite => change,
            Some(change) => return Ok(Outcome::Refused(change)),
            None if key["latest_version"] == existing["latest_version"] => {
                return Ok(Outcome::Equal);
            }
            None => "add versions".into(),
        };
    }
    // Vault records the time of each backup, so only a pass that needs one requests it.
    if pass.writes() {
        let backup = if has_backup {
            let response = pass.source.object(&format!("{mount}backup/{name}")).await?;
            response.unwrap_or_default()["backup"].take()
        } else {
            assemble_backup(pass.source, mount, key).await?.into()
        };
        let body = json!({"backup": backup, "force": existing.is_some()});
        pass.write(&format!("{mount}restore/{name}"), &body).await?;
    }
    Ok(Outcome::Changed(change))
}

/// Whether the target's latest version came from the source. Its random HMAC key identifies it.
async fn is_copy(pass: &Pass<'_>, mount: &str, existing: &Value) -> Result<bool, Error> {
    if existing["exportable"] != true {
        return Ok(false);
    }
    let source = export(pass.source, mount, "hmac-key", existing).await?;
    let target = export(&pass.target, mount, "hmac-key", existing).await?;
    let latest = existing["latest_version"].to_string();
    Ok(source[&latest].is_string() && source[&latest] == target[&latest])
}

async fn export(server: &Reader, mount: &str, part: &str, key: &Value) -> Result<Value, Error> {
    let path = format!("{mount}export/{part}/{}", fields::text(key, "name"));
    Ok(server.object(&path).await?.unwrap_or_default()["keys"].take())
}

/// The type's number in the backup format, if `export` returns all that a backup holds. It omits
/// versions below `min_decryption_version` and the parameters of derivation.
fn exported_type(key: &Value) -> Option<u8> {
    match fields::text(key, "type") {
        _ if key["derived"] == true || key["min_decryption_version"] != 1 => None,
        "aes256-gcm96" => Some(0),
        "chacha20-poly1305" => Some(5),
        "aes128-gcm96" => Some(8),
        _ => None,
    }
}

/// Builds a backup of a key that allows only `export`.
async fn assemble_backup(source: &Reader, mount: &str, key: &Value) -> Result<String, Error> {
    let material = export(source, mount, "encryption-key", key).await?;
    let hmac = export(source, mount, "hmac-key", key).await?;
    let versions = fields::entries(&key["keys"]).map(|(number, created)| {
        let time = Timestamp::from_second(created.as_i64().unwrap_or(0)).unwrap_or_default();
        let version = json!({
            "key": material[number], "hmac_key": hmac[number],
            "creation_time": created, "time": time.to_string(),
        });
        (number, version)
    });
    let period_s = key["auto_rotate_period"].as_u64().unwrap_or(0);
    let mut policy = fields::pick(key, SETTINGS);
    policy["type"] = exported_type(key).into();
    policy["latest_version"] = key["latest_version"].clone();
    policy["auto_rotate_period"] = period_s.saturating_mul(1_000_000_000).into();
    policy["keys"] = versions.collect();
    let mut backup = json!({"policy": policy});
    if key["skipped_versions"].is_array() {
        backup["sparse_keys"] = backup["policy"]["keys"].take();
        // Vault must reject it, because it would allocate an entry for every skipped number.
        backup["archived_keys"] = "sparse".into();
    }
    Ok(BASE64_STANDARD.encode(backup.to_string()))
}

const OTHER_KEY: &str = "the target has other key material, which is never overwritten; delete that \
    key if no data depends on it, or use -exclude";

pub(crate) const SETTINGS: &[&str] = &[
    "name",
    "type",
    "derived",
    "exportable",
    "allow_plaintext_backup",
    "deletion_allowed",
    "auto_rotate_period",
    "min_available_version",
    "min_decryption_version",
    "min_encryption_version",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_managed_key_is_never_exported() {
        let typed = json!({"type": "rsa-3072", "keys": {"1": {"managed_key_name": "a"}}});
        for key in [json!({"type": "managed_key", "exportable": true}), typed] {
            assert!(obstacle(&key).unwrap().contains("type=managed_key managed_key_name="));
        }
    }
}
