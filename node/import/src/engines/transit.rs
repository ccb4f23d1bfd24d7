//! The `transit` secrets engine.
//!
//! A key's two records, its policy and its archive, are the two halves of a backup. The engine
//! decodes that format itself.

use std::collections::BTreeMap;
use std::rc::Rc;

use conclave_mount::Operation;
use conclave_transit::import::Key;
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};

use super::managed_keys::advice;
use crate::snapshot::decompress;
use crate::{Error, Fields, Kind, Mount, Result, Rule};

pub(super) const KIND: Kind = Kind::new(import);

fn import(mount: &Mount) -> Result {
    let source = &mount.source;
    source.one("config/keys", |config| {
        mount.write("config/keys", &config.body(&[Rule::Flags(&["disable_upsert"])])?)
    })?;
    source.one("config/cache", |config| {
        source.report_as("cache-config");
        mount.write("cache-config", &config.body(&[Rule::Same(&["size"])])?)
    })?;
    for name in source.keys("policy/") {
        source.object(&format!("keys/{name}"), || match name {
            WRAPPING_KEY => wrapping_key(mount),
            _ => key(mount, name).map_err(|error| reserve(mount, name, error)),
        })?;
    }
    // Vault deletes a key's archive after its policy.
    source.discard("archive/", "archives of deleted transit keys");
    Ok(())
}

fn key(mount: &Mount, name: &str) -> Result {
    let key = Rc::new(read(mount, name, name)?);
    (0..key.parts()).try_for_each(|index| {
        let key = key.clone();
        mount.store(move |cx| key.store_part(cx, index))
    })
}

fn wrapping_key(mount: &Mount) -> Result {
    mount.source.report_as("wrapping_key");
    let key = read(mount, WRAPPING_KEY, "wrapping_key")?;
    mount.store(move |cx| key.store_as_wrapping_key(cx))
}

fn read(mount: &Mount, stored_name: &str, name: &str) -> Result<Key> {
    let take = |directory: &str| mount.source.get_raw(&format!("{directory}/{stored_name}"));
    let (policy, archive) = (take("policy"), take("archive"));
    let (policy, archive) = (policy?.unwrap_or_default(), archive?);
    let fields = mount.source.parse(&policy)?;
    refuse_managed(mount, name, &fields)?;
    check(&fields)?;
    let (mut policy, period) = (decompress(&policy)?, fields.get::<i64>(PERIOD)?);
    let nearest = if period > 0 { period.clamp(HOUR_NS, PERIOD_NS_MAX) } else { 0 };
    if nearest != period {
        policy = with_period(&policy, nearest).map_err(|_| fields.malformed(PERIOD))?.into();
        let hours = nearest / HOUR_NS;
        mount.source.note(&format!("imported with the nearest valid {PERIOD}, which is {hours}h"));
    }
    let archive = decompress(archive.as_deref().map_or(&b"null"[..], Vec::as_slice))?;
    let parts: [&[u8]; 5] = [b"{\"policy\":", &policy, b",\"archived_keys\":", &archive, b"}"];
    Ok(Key::from_backup(name, &parts.concat())?)
}

/// The other fields keep their text, because keys contain big integers.
fn with_period(policy: &[u8], period_ns: i64) -> serde_json::Result<Vec<u8>> {
    let mut fields: BTreeMap<String, Box<RawValue>> = serde_json::from_slice(policy)?;
    fields.insert(PERIOD.into(), to_raw_value(&period_ns)?);
    serde_json::to_vec(&fields)
}

/// Vault's format for the ciphertexts of a managed key is not published, so only signatures carry over.
fn refuse_managed(mount: &Mount, name: &str, policy: &Fields) -> Result {
    let mut ids = Vec::new();
    for (number, version) in policy.entries("keys")? {
        version.ignore_all();
        if version.is_set("managed_key_id") {
            ids.push(format!("{} for version {number}", version.text("managed_key_id")?));
        }
    }
    if ids.is_empty() {
        return Ok(());
    }
    let advice = advice(mount, &format!("keys/{name} type=managed_key managed_key_name=NAME"));
    Err(Error::manual(format!(
        "{advice} once you have deleted {}reserved-keys/{name}. Vault's key has the UUID {}. \
         Ciphertexts do not carry over",
        mount.record.path,
        ids.join(", ")
    )))
}

/// Marks the fields that the engine decodes as read, so that any other is reported.
fn check(policy: &Fields) -> Result {
    if policy.flag("soft_deleted")? {
        return Err(Error::manual("the key is soft-deleted; undo that in OpenBao if you need it"));
    }
    policy.ignore(POLICY_FIELDS);
    policy.entries("keys")?.iter().for_each(|(_, version)| version.ignore(VERSION_FIELDS));
    Ok(())
}

/// Keeps an `encrypt` request from generating another key under the name of one that is missing.
fn reserve(mount: &Mount, name: &str, error: Error) -> Error {
    let (Error::Manual(cause) | Error::Failed(cause)) = &error else { return error };
    let is_unsupported = matches!(error, Error::Manual(_)) || cause.contains("not supported");
    let finding = if is_unsupported { Error::Manual } else { Error::Failed };
    let cause = cause.strip_prefix("not imported, because ").unwrap_or(cause);
    match mount.request(Operation::Write, &format!("reserved-keys/{name}"), &json!({})) {
        Ok(_) => finding(format!(
            "not imported: {cause}. Its name is reserved; move its data to another key before the \
             cut-over"
        )),
        Err(fatal @ Error::Fatal(_)) => fatal,
        // No key can have this name.
        Err(_) => error,
    }
}

const PERIOD: &str = "auto_rotate_period";
const HOUR_NS: i64 = 3_600_000_000_000;
const PERIOD_NS_MAX: i64 = 100 * 366 * 24 * HOUR_NS;

const WRAPPING_KEY: &str = "import/wrapping-key";

const POLICY_FIELDS: &[&str] = &[
    "AllowImportedKeyRotation",
    "Imported",
    "ParameterSet",
    "allow_plaintext_backup",
    "archive_min_version",
    "archive_version",
    "auto_rotate_period",
    "backup_info",
    "cipher_mode",
    "convergent_encryption",
    "convergent_version",
    "deletion_allowed",
    "derived",
    "exportable",
    "kdf",
    "kdf_mode",
    "key",
    "key_size",
    "latest_version",
    "min_available_version",
    "min_decryption_version",
    "min_encryption_version",
    "name",
    "restore_info",
    "type",
    "version_template",
];

const VERSION_FIELDS: &[&str] = &[
    "certificate_chain",
    "convergent_version",
    "creation_time",
    "ec_d",
    "ec_x",
    "ec_y",
    "hmac_key",
    "key",
    "public_key",
    "rsa_key",
    "rsa_public_key",
    "time",
];

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use serde_json::json;

    use crate::testing::Vault;

    #[test]
    fn keys_of_the_first_releases_decrypt() {
        let mut vault = Vault::default();
        let (prefix, key) = (vault.mount("transit/", "transit"), STANDARD.encode([7; 32]));
        let mut policy = json!({
            "derived": true, "kdf_mode": "hmac-sha256-counter", "cipher_mode": "aes-gcm",
            "convergent_encryption": true, "key": key, "keys": null,
        });
        vault.put(&format!("{prefix}policy/single"), policy.clone());
        (policy["key"], policy["keys"]) = (json!(null), json!({"1": {"key": key}}));
        vault.put(&format!("{prefix}policy/unarchived"), policy);
        let imported = vault.import();
        for name in ["single", "unarchived"] {
            let request = json!({
                "ciphertext": "vault:v0:yOrFoGwChegvfYkMfyg1mM8EArUrnCJJg778nV52Z4DoRWA=",
                "context": "b3RoZXI=", "nonce": "bm5ubm5ubm5ubm5u",
            });
            let response = imported.write(&format!("transit/decrypt/{name}"), request).unwrap();
            assert_eq!(response["data"]["plaintext"], STANDARD.encode("the quick brown fox"));
        }
        assert_eq!(imported.findings(), [""; 0]);
    }

    #[test]
    fn a_key_that_exceeds_one_log_entry_keeps_every_version() {
        let mut vault = Vault::default();
        let prefix = vault.mount("transit/", "transit");
        let version =
            |number: u16| json!({"key": STANDARD.encode(number.to_be_bytes().repeat(256))});
        let policy = json!({
            "type": 11, "exportable": true, "latest_version": 1500, "min_decryption_version": 1500,
            "keys": {"1500": version(1500)},
        });
        vault.put(&format!("{prefix}policy/k"), policy);
        let archive = json!({"keys": Vec::from_iter((0..=1500).map(version))});
        vault.put(&format!("{prefix}archive/k"), archive);
        let imported = vault.import();
        imported.write("transit/keys/k/config", json!({"min_decryption_version": 1})).unwrap();
        for number in [1, 777, 1499, 1500] {
            let exported = imported.read(&format!("transit/export/hmac-key/k/{number}"));
            assert_eq!(exported["keys"][number.to_string()], version(number)["key"]);
        }
    }

    #[test]
    fn the_name_of_a_key_that_is_not_imported_is_reserved() {
        let mut vault = Vault::default();
        let prefix = vault.mount("transit/", "transit");
        let keys = json!({"1": {"key": STANDARD.encode([7; 32])}});
        let policies = [
            ("cut", json!({"latest_version": 2, "keys": keys}), "version 2"),
            ("damaged", json!("text"), "not a JSON object"),
            ("deleted", json!({"soft_deleted": true, "keys": keys}), "soft-deleted"),
            (
                "managed",
                json!({"type": 10, "keys": {"1": {"managed_key_id": "a"}}}),
                "conclave write transit/keys/managed type=managed_key",
            ),
            ("xchacha", json!({"type": 11, "soft_deleted": false, "keys": keys}), "key type"),
        ];
        for (name, policy, _) in &policies {
            vault.put(&format!("{prefix}policy/{name}"), policy.clone());
        }
        let imported = vault.import();
        let findings = imported.findings();
        assert_eq!(findings.len(), policies.len(), "{findings:?}");
        for (name, _, cause) in policies {
            let path = format!("transit/keys/{name}:");
            assert!(
                findings.iter().any(|it| it.starts_with(&path) && it.contains(cause)),
                "{name}"
            );
            let refusal =
                imported.write(&format!("transit/encrypt/{name}"), json!({"plaintext": ""}));
            assert!(refusal.unwrap_err().message.contains("is reserved"));
        }
    }
}
