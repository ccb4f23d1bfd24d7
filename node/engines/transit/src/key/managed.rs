//! Keys of the type `managed_key`, whose versions refer to keys in an HSM or a key service.
//!
//! All versions of such a key are managed, and of one family: RSA, ECDSA, Ed25519 or symmetric. Only
//! a repair mixes managed and software versions, as twins. The directory `bound` has an empty row for
//! each key that may have a managed version or twin.

use std::mem::discriminant;

use aws_lc_rs::rsa::KeySize;
use conclave_mount::internal::managed_keys::{self, Binding, BoundKey, Selector};
use conclave_mount::{Context, EngineError, Storage};
use conclave_x509::{Algorithm, Hash, KeyType};

use super::merge::WholeKey;
use super::record::ManagedRecord;
use super::{KeyRecord, Kind, Settings, VersionRecord, material, store};
use crate::crypto::ecdsa::Curve;

pub(crate) const TYPE: &str = "managed_key";
const INDEX: &str = "bound";

/// Makes a version of the managed key that a request names. The caller sets its number and time.
pub(crate) async fn bind(
    cx: &mut Context<'_>,
    selector: Selector<'_>,
) -> Result<VersionRecord, EngineError> {
    let key = managed_keys::bind(cx, selector).await?;
    let (binding, only) = (key.binding().clone(), key.only_algorithm());
    let only_hash_bits = match only.and_then(Algorithm::hash) {
        Some(Hash::Sha256) => 256,
        Some(Hash::Sha384) => 384,
        Some(Hash::Sha512) => 512,
        Some(Hash::Sha1) | None => 0,
    };
    let only_pkcs1 = matches!(only, Some(Algorithm::Rsa(_)));
    let mut version = material::blank()?;
    version.public.clone_from(&binding.public_key);
    version.managed = Some(ManagedRecord { binding, only_hash_bits, only_pkcs1 }.into());
    Ok(version)
}

/// Checks that `next` can follow the key's latest version.
pub(crate) fn check_rotation(key: &KeyRecord, next: &VersionRecord) -> Result<(), EngineError> {
    let (Some(old), Some(new)) = (key.latest.binding(), next.binding()) else {
        return Err(EngineError::internal("transit: a version has no managed key"));
    };
    if old.id == new.id || key.latest.has_key_of(next) {
        return Err(EngineError::invalid(
            "the latest version already has this managed key; register another one to rotate to",
        ));
    }
    if key.settings.shows_version_type {
        return check_type(next, &type_name(old));
    }
    if discriminant(&kind(old)) != discriminant(&kind(new)) {
        return Err(other_type(new, &type_name(old)));
    }
    Ok(())
}

/// Checks that a managed version has exactly this type.
pub(crate) fn check_type(version: &VersionRecord, expected: &str) -> Result<(), EngineError> {
    let other = version.binding().filter(|binding| type_name(binding) != expected);
    other.map_or(Ok(()), |binding| Err(other_type(binding, expected)))
}

fn other_type(binding: &Binding, expected: &str) -> EngineError {
    let (name, own) = (&binding.name, type_name(binding));
    EngineError::invalid(format!(
        "managed key {name:?} is {own}, but this key's 'type' is {expected}"
    ))
}

/// Refuses the settings that need key material in the cluster.
pub(super) fn check_settings(key: &Settings) -> Result<(), EngineError> {
    if !key.is_managed() {
        Ok(())
    } else if key.exportable {
        Err(stays_on_device("'exportable'"))
    } else if key.allow_plaintext_backup {
        Err(stays_on_device("'allow_plaintext_backup'"))
    } else if key.auto_rotate_period_ms > 0 {
        Err(EngineError::invalid(
            "'auto_rotate_period' must be 0, because each rotation must name another managed key",
        ))
    } else {
        Ok(())
    }
}

/// The error for something that would move key material into or out of a device.
pub(crate) fn stays_on_device(what: &str) -> EngineError {
    EngineError::invalid(format!(
        "{what} is not supported for a managed key, whose material exists only on its device"
    ))
}

/// The kind whose public-key operations fit the managed key. They do not depend on an RSA key's size.
pub(super) fn kind(binding: &Binding) -> Kind {
    match key_type(binding) {
        None => Kind::Managed,
        Some(KeyType::Rsa(..=2048)) => Kind::Rsa(KeySize::Rsa2048),
        Some(KeyType::Rsa(..=3072)) => Kind::Rsa(KeySize::Rsa3072),
        Some(KeyType::Rsa(_)) => Kind::Rsa(KeySize::Rsa4096),
        Some(KeyType::P256) => Kind::Ecdsa(Curve::P256),
        Some(KeyType::P384) => Kind::Ecdsa(Curve::P384),
        Some(KeyType::P521) => Kind::Ecdsa(Curve::P521),
        Some(KeyType::Ed25519) => Kind::Ed25519,
    }
}

/// Such as `rsa-8192`, `ecdsa-p256` or `symmetric`.
pub(crate) fn type_name(binding: &Binding) -> String {
    match key_type(binding) {
        None => "symmetric".into(),
        Some(KeyType::Rsa(bits)) => format!("rsa-{bits}"),
        Some(_) => kind(binding).id().into(),
    }
}

fn key_type(binding: &Binding) -> Option<KeyType> {
    binding.public_key()?.key_type()
}

/// Lists each key with the managed keys of its stored versions and twins.
pub(crate) fn bound_keys(storage: &mut dyn Storage) -> Result<Vec<BoundKey>, EngineError> {
    let mut bound = Vec::new();
    for name in storage.list(INDEX, None, usize::MAX)?.names {
        let object = store::key_row(&name);
        let Some(key) = storage.load(&object)? else { continue };
        let key = WholeKey::load(storage, &name, key)?;
        let versions = key.versions().chain(key.twin_versions());
        let mut bindings = Vec::from_iter(versions.filter_map(VersionRecord::binding));
        bindings.sort_by_key(|it| (&it.name, &it.id));
        bindings.dedup();
        let describe = |it: &Binding| BoundKey { object: object.clone(), binding: it.clone() };
        bound.extend(bindings.into_iter().map(describe));
    }
    Ok(bound)
}

pub(super) fn index_row(name: &str) -> String {
    format!("{INDEX}/{name}")
}
