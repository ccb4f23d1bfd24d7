//! Generates, imports and exports the key material of one version.

use aws_lc_rs::encoding::{AsBigEndian, AsDer, AsRawBytes, Pkcs8V1Der, PublicKeyX509Der};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::signature::{
    EcdsaKeyPair, Ed25519KeyPair, KeyPair, ParsedPublicKey, PqdsaKeyPair, RsaKeyPair,
};
use conclave_mount::EngineError;
use zeroize::Zeroizing;

use super::kind::ParameterSet;
use super::{Kind, VersionRecord};
use crate::crypto::{Secret, der, failed, make_secret, symmetric};
use crate::text;

/// Generates a version. The caller sets its number and time. RSA can take seconds.
pub(crate) fn make(kind: Kind, hmac_bytes: u64) -> Result<VersionRecord, EngineError> {
    let secret = match kind {
        Kind::Aead(algorithm) => make_secret(algorithm.key_len())?,
        Kind::Hmac => make_secret(check_hmac_size(hmac_bytes)?)?,
        Kind::Managed => return Err(kind.lacks("key generation")),
        Kind::Ed25519 | Kind::MlDsa(_) => make_secret(SEED_BYTES)?,
        Kind::Ecdsa(curve) => EcdsaKeyPair::generate(curve.signing())
            .and_then(|pair| Ok(copy(pair.to_pkcs8v1()?.as_ref())))
            .map_err(failed)?,
        Kind::Rsa(size) => {
            RsaKeyPair::generate(size).and_then(|pair| pkcs8(&pair)).map_err(failed)?
        }
    };
    from_private(kind, &secret)
}

/// Checks a private key and builds a version from it. It is raw bytes for symmetric types and
/// PKCS #8 for the others; Ed25519 and ML-DSA keys may also be raw.
pub(crate) fn from_private(kind: Kind, key: &[u8]) -> Result<VersionRecord, EngineError> {
    let (secret, public) = normalize(kind, key).map_err(|_| {
        EngineError::invalid(format!("the key material is not a valid {} key", kind.id()))
    })?;
    let mut version = if kind.signs() { from_public(kind, &public)? } else { blank()? };
    if kind == Kind::Hmac {
        check_hmac_size(key.len() as u64)?;
        version.hmac_key = secret.to_vec();
    }
    version.secret = secret.to_vec();
    Ok(version)
}

/// Checks a `SubjectPublicKeyInfo` and builds a version without a private key.
pub(crate) fn from_public(kind: Kind, public: &[u8]) -> Result<VersionRecord, EngineError> {
    let algorithm = kind
        .verification()
        .ok_or_else(|| EngineError::invalid("provided type does not support public_key import"))?;
    let public = ParsedPublicKey::new(algorithm, public).ok().and_then(|key| spki(&key).ok());
    let public = public.filter(|public| has_size(kind, public)).ok_or_else(|| {
        EngineError::invalid(format!("the key material is not a valid {} key", kind.id()))
    })?;
    let mut version = blank()?;
    version.public = public;
    Ok(version)
}

/// The private key in the form that [`from_private`] and other systems import.
pub(crate) fn to_transport(kind: Kind, secret: &[u8]) -> Result<Secret, EngineError> {
    match kind {
        Kind::Ed25519 => ed25519(secret).and_then(|pair| pkcs8(&pair)).map_err(failed),
        Kind::MlDsa(set) if secret.len() == SEED_BYTES => {
            ml_dsa(set, secret).and_then(|pair| pkcs8(&pair.private_key())).map_err(failed)
        }
        _ => Ok(copy(secret)),
    }
}

/// The Ed25519 key of a derived version for `context`.
pub(crate) fn derive_ed25519(
    version: &VersionRecord,
    context: &[u8],
) -> Result<Ed25519KeyPair, EngineError> {
    ed25519(&symmetric::derive(version.private_key()?, context, SEED_BYTES)?).map_err(failed)
}

/// A public key as the API shows it: PEM for ECDSA and RSA, base64 of the raw key for the others.
pub(crate) fn public_text(kind: Kind, version: &VersionRecord) -> String {
    match kind {
        Kind::Ecdsa(_) | Kind::Rsa(_) => der::write_pem("PUBLIC KEY", &version.public),
        _ => text::encode(&der::public_key_bytes(&version.public).unwrap_or_default()),
    }
}

/// Builds a version without a private key from PEM, or from the base64 of [`public_text`].
pub(crate) fn from_public_text(kind: Kind, public: &str) -> Result<VersionRecord, EngineError> {
    let block = der::read_pem("PUBLIC KEY", public).into_iter().next();
    let raw = || text::decode("public_key", Some(public.trim())).unwrap_or_default();
    from_public(kind, &block.unwrap_or_else(raw))
}

/// The certificate chain as PEM.
pub(crate) fn chain_text(version: &VersionRecord) -> String {
    let blocks = version.certificates.iter().map(|block| der::write_pem("CERTIFICATE", block));
    blocks.collect::<String>().trim_end().to_owned()
}

/// Parses a seed, `seed || public key`, or PKCS #8.
pub(crate) fn ed25519(key: &[u8]) -> Result<Ed25519KeyPair, Unspecified> {
    Ok(match key.len() {
        SEED_BYTES => Ed25519KeyPair::from_seed_unchecked(key)?,
        64 => Ed25519KeyPair::from_seed_and_public_key(&key[..SEED_BYTES], &key[SEED_BYTES..])?,
        _ => Ed25519KeyPair::from_pkcs8_maybe_unchecked(key)?,
    })
}

/// Parses a seed, an expanded key, or PKCS #8.
pub(crate) fn ml_dsa(set: ParameterSet, key: &[u8]) -> Result<PqdsaKeyPair, Unspecified> {
    if key.len() == SEED_BYTES {
        return Ok(PqdsaKeyPair::from_seed(set.signing(), key)?);
    }
    Ok(PqdsaKeyPair::from_pkcs8(set.signing(), key)
        .or_else(|_| PqdsaKeyPair::from_raw_private_key(set.signing(), key))?)
}

pub(crate) fn check_hmac_size(bytes: u64) -> Result<usize, EngineError> {
    usize::try_from(bytes).ok().filter(|bytes| (32..=512).contains(bytes)).ok_or_else(|| {
        EngineError::invalid("invalid key_size for HMAC key, must be between 32 and 512 bytes")
    })
}

fn pkcs8(key: &impl AsDer<Pkcs8V1Der<'static>>) -> Result<Secret, Unspecified> {
    Ok(copy(key.as_der()?.as_ref()))
}

/// Returns [`VersionRecord::secret`] and [`VersionRecord::public`].
fn normalize(kind: Kind, key: &[u8]) -> Result<(Secret, Vec<u8>), Unspecified> {
    Ok(match kind {
        Kind::Aead(algorithm) if key.len() != algorithm.key_len() => return Err(Unspecified),
        Kind::Managed => return Err(Unspecified),
        Kind::Aead(_) | Kind::Hmac => (copy(key), Vec::new()),
        Kind::Ed25519 => {
            let pair = ed25519(key)?;
            let seed = pair.seed()?.as_be_bytes()?;
            let secret = [seed.as_ref(), pair.public_key().as_ref()].concat();
            (Zeroizing::new(secret), spki(pair.public_key())?)
        }
        Kind::Ecdsa(curve) => {
            // Rebuilding the pair puts the optional public key into its encoding.
            let parsed = EcdsaKeyPair::from_private_key_der(curve.signing(), key)?;
            let pair = EcdsaKeyPair::from_private_key_and_public_key(
                curve.signing(),
                parsed.private_key().as_be_bytes()?.as_ref(),
                parsed.public_key().as_ref(),
            )?;
            (copy(pair.to_pkcs8v1()?.as_ref()), spki(pair.public_key())?)
        }
        Kind::Rsa(_) => {
            // Going through PKCS #1 also accepts keys that are labelled RSASSA-PSS.
            let inner = Zeroizing::new(der::private_key_bytes(key).unwrap_or_else(|| key.to_vec()));
            let pair = RsaKeyPair::from_der(&inner)?;
            (pkcs8(&pair)?, spki(pair.public_key())?)
        }
        Kind::MlDsa(set) => {
            let pair = ml_dsa(set, key)?;
            let secret = match pkcs8(&pair.private_key()) {
                // The library writes the seed form of RFC 9881, which ends with the seed.
                Ok(encoded) if encoded.len() < 4 * SEED_BYTES => {
                    copy(encoded.last_chunk::<SEED_BYTES>().ok_or(Unspecified)?)
                }
                _ => copy(pair.private_key().as_raw_bytes()?.as_ref()),
            };
            (secret, spki(pair.public_key())?)
        }
    })
}

fn has_size(kind: Kind, public: &[u8]) -> bool {
    let Kind::Rsa(size) = kind else { return true };
    let numbers = der::public_key_bytes(public).and_then(|key| der::read_integers(&key));
    numbers.is_some_and(|[modulus, _]| modulus.len() == size.len() && modulus[0] >= 0x80)
}

/// A version that has only an HMAC key.
pub(super) fn blank() -> Result<VersionRecord, EngineError> {
    let mut version = VersionRecord::default();
    version.hmac_key = make_secret(32)?.to_vec();
    Ok(version)
}

fn spki(key: &impl AsDer<PublicKeyX509Der<'static>>) -> Result<Vec<u8>, Unspecified> {
    Ok(key.as_der()?.as_ref().to_vec())
}

fn copy(bytes: &[u8]) -> Secret {
    Zeroizing::new(bytes.to_vec())
}

const SEED_BYTES: usize = 32;
