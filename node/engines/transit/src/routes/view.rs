//! A key's description: settings and public keys, never private material.

use std::collections::BTreeMap;

use aws_lc_rs::signature::KeyPair;
use conclave_mount::{Context, EngineError, Json, format_time};
use schemars::JsonSchema;
use serde::Serialize;

use crate::key::{Event, KeyRecord, Kind, VersionRecord, managed, material, store};
use crate::text;

#[derive(Serialize, JsonSchema)]
pub(crate) struct KeyView {
    /// The key's name.
    name: String,
    /// The key type.
    #[serde(rename = "type")]
    kind: &'static str,
    /// The ML-DSA parameter set.
    #[serde(skip_serializing_if = "Option::is_none")]
    parameter_set: Option<&'static str>,
    /// The size of an HMAC key in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_size: Option<u64>,
    /// The usable versions: creation times of symmetric keys, or public keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    keys: Option<BTreeMap<String, VersionView>>,
    /// The newest version.
    latest_version: u64,
    /// The first and last number of each range without versions. A rotation skips one after a
    /// restore, quorum recovery or forced promotion.
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped_versions: Option<Vec<[u64; 2]>>,
    /// The numbers under which a key from a lost history decrypts and verifies.
    #[serde(skip_serializing_if = "Option::is_none")]
    decrypt_only_versions: Option<Vec<u64>>,
    /// Set by a read while the old nodes of a forced promotion may still bring further versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) awaits_lost_versions: Option<bool>,
    /// The oldest stored version, or 0 if the key was never trimmed.
    min_available_version: u64,
    /// The oldest version that decrypts and verifies.
    min_decryption_version: u64,
    /// The oldest version that encrypts and signs, or 0 for no limit.
    min_encryption_version: u64,
    /// Seconds between automatic rotations, or 0.
    auto_rotate_period: u64,
    /// Whether the key can be deleted.
    deletion_allowed: bool,
    /// Whether private keys can be exported.
    exportable: bool,
    /// Whether the key can be backed up in plaintext.
    allow_plaintext_backup: bool,
    /// Whether each context has its own key.
    derived: bool,
    /// The derivation function of a derived key.
    #[serde(skip_serializing_if = "Option::is_none")]
    kdf: Option<&'static str>,
    /// Repeats `kdf` if that is `hmac-sha256-counter`.
    #[serde(skip_serializing_if = "Option::is_none")]
    kdf_mode: Option<&'static str>,
    /// Whether a derived key encrypts deterministically.
    #[serde(skip_serializing_if = "Option::is_none")]
    convergent_encryption: Option<bool>,
    /// -1 for convergent keys; 1 or 2 for those that old releases of Vault created.
    #[serde(skip_serializing_if = "Option::is_none")]
    convergent_encryption_version: Option<i32>,
    /// Whether the key was imported and has not been rotated since.
    imported_key: bool,
    /// Whether an imported key can be rotated.
    #[serde(skip_serializing_if = "Option::is_none")]
    imported_key_allow_rotation: Option<bool>,
    /// The last backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup_info: Option<EventView>,
    /// The last restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    restore_info: Option<EventView>,
    /// Whether the type encrypts.
    supports_encryption: bool,
    /// Whether the type decrypts.
    supports_decryption: bool,
    /// Whether the type signs.
    supports_signing: bool,
    /// Whether keys of this type can be derived.
    supports_derivation: bool,
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum VersionView {
    /// The creation time in Unix seconds.
    Symmetric(u64),
    Asymmetric {
        name: &'static str,
        creation_time: String,
        public_key: String,
        certificate_chain: String,
        hybrid_public_key: &'static str,
    },
    Managed {
        name: String,
        creation_time: String,
        public_key: String,
        certificate_chain: String,
        managed_key_name: String,
        managed_key_id: String,
    },
}

#[derive(Serialize, JsonSchema)]
struct EventView {
    time: String,
    version: u64,
}

/// Describes the key in the path. A derived Ed25519 key has public keys only for a `context`.
pub(super) fn describe(
    cx: &mut Context<'_>,
    key: &KeyRecord,
    context: &[u8],
) -> Result<Json<KeyView>, EngineError> {
    let (name, settings, kind) = (cx.param("name"), &key.settings, key.kind()?);
    let mut keys = BTreeMap::new();
    if kind != Kind::Hmac {
        for version in store::versions(cx, name, key, settings.min_decryption_version)? {
            let context = settings.derived.then_some(context);
            let view = describe_version(version.kind(settings)?, &version, context)?;
            keys.insert(version.number.to_string(), view);
        }
    }
    let event = |Event { time_ms, version }| EventView { time: format_time(time_ms), version };
    let kdf_mode = settings.counter_derivation.then_some("hmac-sha256-counter");
    let gaps = settings.gaps.iter().filter(|gap| gap.last >= settings.oldest());
    let skipped = Vec::from_iter(gaps.map(|gap| [gap.first.max(settings.oldest()), gap.last]));
    Ok(Json(KeyView {
        name: name.into(),
        kind: key.shown_kind()?.name(),
        parameter_set: kind.parameter_set(),
        key_size: (kind == Kind::Hmac).then_some(settings.key_size),
        keys: (kind != Kind::Hmac).then_some(keys),
        latest_version: key.latest.number,
        skipped_versions: (!skipped.is_empty()).then_some(skipped),
        decrypt_only_versions: (!settings.twins.is_empty()).then(|| settings.twins.clone()),
        awaits_lost_versions: None,
        min_available_version: settings.min_available_version,
        min_decryption_version: settings.min_decryption_version,
        min_encryption_version: settings.min_encryption_version,
        auto_rotate_period: settings.auto_rotate_period_ms / 1000,
        deletion_allowed: settings.deletion_allowed,
        exportable: settings.exportable,
        allow_plaintext_backup: settings.allow_plaintext_backup,
        derived: settings.derived,
        kdf: settings.derived.then_some(kdf_mode.unwrap_or("hkdf_sha256")),
        kdf_mode,
        convergent_encryption: settings.derived.then_some(settings.convergent),
        convergent_encryption_version: settings.convergent_version(),
        imported_key: settings.imported,
        imported_key_allow_rotation: settings.imported.then_some(settings.allow_imported_rotation),
        backup_info: settings.backed_up.map(event),
        restore_info: settings.restored.map(event),
        supports_encryption: kind.encrypts(),
        supports_decryption: kind.encrypts(),
        supports_signing: kind.signs(),
        supports_derivation: settings.kind()?.derives(),
    }))
}

fn describe_version(
    kind: Kind,
    version: &VersionRecord,
    context: Option<&[u8]>,
) -> Result<VersionView, EngineError> {
    if let Some(binding) = version.binding() {
        return Ok(VersionView::Managed {
            name: match kind {
                Kind::Ecdsa(curve) => curve.name().into(),
                _ => managed::type_name(binding),
            },
            creation_time: format_time(version.created_ms),
            public_key: material::public_text(kind, version),
            certificate_chain: material::chain_text(version),
            managed_key_name: binding.name.clone(),
            managed_key_id: binding.id.clone(),
        });
    }
    if !kind.signs() {
        return Ok(VersionView::Symmetric(version.created_ms / 1000));
    }
    Ok(VersionView::Asymmetric {
        name: if let Kind::Ecdsa(curve) = kind { curve.name() } else { kind.id() },
        creation_time: format_time(version.created_ms),
        public_key: match context {
            None => material::public_text(kind, version),
            Some([]) => String::new(),
            Some(context) => {
                text::encode(material::derive_ed25519(version, context)?.public_key().as_ref())
            }
        },
        certificate_chain: material::chain_text(version),
        hybrid_public_key: "",
    })
}
