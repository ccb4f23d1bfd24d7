//! Key types, key generation and signature algorithms as requests name them.

use std::sync::Arc;

use conclave_mount::Context;
use conclave_x509::{Algorithm, Hash, KeyType, PrivateKey};

use crate::error::{Cause, Result, invalid};
use crate::fields::no_effect;
use crate::role::Role;

pub(crate) fn key_type(name: &str, bits: i64) -> Result<KeyType> {
    match (name, bits) {
        ("rsa", 0) => Ok(KeyType::Rsa(2048)),
        ("rsa", 2048 | 3072 | 4096 | 8192) => Ok(KeyType::Rsa(bits as u32)),
        ("rsa", _) => {
            Err(invalid!("key_bits must be 2048, 3072, 4096 or 8192 for an RSA key, not {bits}"))
        }
        ("ec", 0 | 256) => Ok(KeyType::P256),
        ("ec", 384) => Ok(KeyType::P384),
        ("ec", 521) => Ok(KeyType::P521),
        ("ec", _) => Err(invalid!("key_bits must be 256, 384 or 521 for an EC key, not {bits}")),
        ("ed25519", _) => Ok(KeyType::Ed25519),
        _ => Err(invalid!("key_type must be rsa, ec or ed25519, not \"{name:.64}\"")),
    }
}

pub(crate) async fn generate(cx: &mut Context<'_>, key_type: KeyType) -> Result<Arc<PrivateKey>> {
    let generate = move || PrivateKey::generate(key_type).map(Arc::new).internal();
    if matches!(key_type, KeyType::Rsa(_)) {
        return cx.once(key_type, cx.blocking(generate)).await;
    }
    // Faster than a hand-over to another thread.
    generate()
}

pub(crate) fn hash(signature_bits: i64) -> Result<Hash> {
    match signature_bits {
        0 | 256 => Ok(Hash::Sha256),
        384 => Ok(Hash::Sha384),
        512 => Ok(Hash::Sha512),
        _ => Err(invalid!("signature_bits must be 256, 384 or 512, not {signature_bits}")),
    }
}

/// The role chooses for RSA keys. For other keys, the curve decides.
pub(crate) fn algorithm(signing_key: KeyType, role: &Role) -> Result<Algorithm> {
    let hash = hash(role.signature_bits)?;
    Ok(match signing_key {
        KeyType::Rsa(_) if role.use_pss => Algorithm::RsaPss(hash),
        KeyType::Rsa(_) => Algorithm::Rsa(hash),
        other => other.algorithm(),
    })
}

/// Warns of the role's choices that a device has overridden by signing with `used`.
pub(crate) fn overridden_choices(used: Algorithm, role: &Role) -> Vec<String> {
    let (Algorithm::Rsa(used_hash) | Algorithm::RsaPss(used_hash)) = used else {
        return Vec::new();
    };
    let is_met =
        hash(role.signature_bits).is_ok_and(|hash| [Hash::Sha256, used_hash].contains(&hash));
    let lacks_pss = role.use_pss && matches!(used, Algorithm::Rsa(_));
    if is_met && !lacks_pss {
        return Vec::new();
    }
    let fields = [("use_pss", lacks_pss), ("signature_bits", !is_met)];
    no_effect(fields, &format!("the managed key signs only with {used}"))
}

/// Warns of the role's choices that [`algorithm`] cannot apply to this key.
pub(crate) fn unused_choices(signing_key: KeyType, role: &Role) -> Vec<String> {
    if matches!(signing_key, KeyType::Rsa(_)) {
        return Vec::new();
    }
    // Roles read back 256 as their default.
    let is_met = hash(role.signature_bits).is_ok_and(|hash| {
        hash == Hash::Sha256 || signing_key.algorithm() == Algorithm::Ecdsa(hash)
    });
    let fields = [("use_pss", role.use_pss), ("signature_bits", !is_met)];
    no_effect(fields, "the signing key is not an RSA key")
}
