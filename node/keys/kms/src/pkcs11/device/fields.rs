//! The fields of a managed key of the type `pkcs11`.

use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use conclave_signer::internal::{DeviceSettings, Fault};
use conclave_x509::{Hash, KeyType, PublicKey};

use crate::pkcs11::messages::{Family, Setup, Shape, TokenSetup};
use crate::pkcs11::parse_key_id;
use crate::pkcs11::token::parse_number;

/// Validates the fields. Also returns the hash function for RSA-OAEP.
pub(super) fn read(settings: &DeviceSettings<'_>, library: &Path) -> Result<(Setup, Hash), String> {
    let text = |field| Some(settings.get(field).to_owned()).filter(|text| !text.is_empty());
    let token = TokenSetup {
        library: library.as_os_str().as_bytes().into(),
        slot: number(settings, "slot")?,
        label: text("token_label"),
        pin: text("pin").ok_or("'pin' is required")?,
        read_write: settings.get("force_rw_session") == "true",
    };
    if token.slot.is_none() && token.label.is_none() {
        return Err("'slot' or 'token_label' is required".into());
    }
    let key_label = settings.get("key_label").to_owned();
    let key_id =
        parse_key_id(settings.get("key_id")).ok_or("'key_id' must have hex bytes after 0x")?;
    if key_label.is_empty() && key_id.is_empty() {
        return Err("'key_label' or 'key_id' is required".into());
    }
    let max_parallel = match number(settings, "max_parallel")? {
        None | Some(0) => PARALLEL_DEFAULT,
        Some(calls @ ..=PARALLEL_MAX) => calls,
        Some(_) => return Err(format!("'max_parallel' must be at most {PARALLEL_MAX}")),
    };
    let oaep_hash = text("rsa_oaep_hash").unwrap_or_else(|| "sha256".into()).to_ascii_lowercase();
    let hash = match oaep_hash.as_str() {
        "sha1" => Hash::Sha1,
        "sha256" => Hash::Sha256,
        "sha384" => Hash::Sha384,
        "sha512" => Hash::Sha512,
        _ => return Err("'rsa_oaep_hash' must be sha1, sha256, sha384 or sha512".into()),
    };
    let shape = read_shape(settings)?;
    Ok((Setup { token, key_label, key_id, shape, max_parallel, oaep_hash }, hash))
}

fn read_shape(settings: &DeviceSettings<'_>) -> Result<Shape, String> {
    let family = match number::<u64>(settings, "mechanism")? {
        None => Family::Any,
        Some(0x1 | 0x9 | 0xd) => Family::Rsa,
        Some(0x1041) => Family::Ecdsa,
        Some(0x1057) => Family::Ed25519,
        Some(0x1087) => Family::Aes,
        Some(0x1081 | 0x1082 | 0x1085 | 0x1086) => return Err(format!("{MECHANISMS}; {NO_MAC}")),
        Some(_) => return Err(MECHANISMS.into()),
    };
    let bits = number(settings, "key_bits")?.filter(|bits| *bits != 0);
    let curve = match settings.get("curve").to_ascii_uppercase().replace('-', "").as_str() {
        "" => return check_bits(family, bits).map(|()| Shape::new(family, bits)),
        "P256" => Shape::new(Family::Ecdsa, Some(256)),
        "P384" => Shape::new(Family::Ecdsa, Some(384)),
        "P521" => Shape::new(Family::Ecdsa, Some(521)),
        "ED25519" => Shape::new(Family::Ed25519, Some(256)),
        _ => return Err("'curve' must be P256, P384, P521 or Ed25519".into()),
    };
    if family != Family::Any && family != curve.family() {
        return Err("'curve' does not fit 'mechanism'".into());
    }
    if bits.is_some() && bits != curve.bits {
        return Err("'key_bits' does not fit 'curve'".into());
    }
    Ok(curve)
}

fn check_bits(family: Family, bits: Option<u32>) -> Result<(), String> {
    let expected = match (family, bits) {
        (Family::Rsa, Some(..2048 | 8193..)) => "from 2048 to 8192",
        (Family::Ecdsa, Some(bits)) if ![256, 384, 521].contains(&bits) => "256, 384 or 521",
        (Family::Ed25519, Some(bits)) if bits != 256 => "256",
        (Family::Aes, Some(bits)) if ![128, 192, 256].contains(&bits) => "128, 192 or 256",
        _ => return Ok(()),
    };
    Err(format!("'key_bits' must be {expected} for this 'mechanism'"))
}

/// Checks that the fields do not contradict the token's key. `aes_bits` is the size of an AES key,
/// if the token reveals it.
pub(in crate::pkcs11) fn check_key(
    wanted: Shape,
    public_key: Option<&PublicKey>,
    aes_bits: Option<u32>,
) -> Result<(), Fault> {
    let (family, name, bits) = match public_key.map(PublicKey::key_type) {
        None => (Family::Aes, "AES", aes_bits),
        Some(Some(KeyType::Rsa(bits))) => (Family::Rsa, "RSA", Some(bits)),
        Some(Some(KeyType::Ed25519)) => (Family::Ed25519, "Ed25519", Some(256)),
        Some(curve) => (Family::Ecdsa, "ECDSA", curve.map(KeyType::bits)),
    };
    let cause = match (wanted.family(), wanted.bits.zip(bits)) {
        (wanted, _) if wanted != Family::Any && wanted != family => {
            let curve =
                if matches!(wanted, Family::Rsa | Family::Aes) { "" } else { " or 'curve'" };
            format!("'mechanism'{curve} does not fit the token's key, which is for {name}")
        }
        (wanted, Some((wanted_bits, bits))) if wanted_bits != bits => {
            let curve = if wanted == Family::Ecdsa { "'curve' or " } else { "" };
            format!("{curve}'key_bits' does not fit the token's key, which has {bits} bits")
        }
        _ => return Ok(()),
    };
    Err(Fault::Unsupported(cause))
}

fn number<T: TryFrom<u64>>(
    settings: &DeviceSettings<'_>,
    field: &str,
) -> Result<Option<T>, String> {
    let parse = |text| parse_number(text).and_then(|number| number.try_into().ok());
    let invalid = || format!("'{field}' must be a number, in decimal or after 0x");
    let text = Some(settings.get(field)).filter(|text| !text.is_empty());
    text.map(|text| parse(text).ok_or_else(invalid)).transpose()
}

const PARALLEL_DEFAULT: u32 = 8;
const PARALLEL_MAX: u32 = 256;
const MECHANISMS: &str = "'mechanism' must be CKM_RSA_PKCS (0x0001), CKM_RSA_PKCS_OAEP (0x0009), \
    CKM_RSA_PKCS_PSS (0x000D), CKM_ECDSA (0x1041), CKM_EDDSA (0x1057) or CKM_AES_GCM (0x1087)";
const NO_MAC: &str = "ECB, CBC and CTR do not authenticate the ciphertext";
