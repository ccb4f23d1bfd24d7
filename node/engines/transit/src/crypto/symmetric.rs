//! AEAD ciphertexts (`nonce || encrypted data || tag`), key derivation and convergent nonces.

use aws_lc_rs::aead::{Aad, Algorithm, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::{hkdf, hmac};
use conclave_mount::EngineError;
use zeroize::Zeroizing;

use super::{Secret, failed};

pub(crate) fn cipher(
    algorithm: &'static Algorithm,
    key: &[u8],
) -> Result<LessSafeKey, EngineError> {
    UnboundKey::new(algorithm, key).map(LessSafeKey::new).map_err(failed)
}

/// Encrypts. **The nonce must not repeat for another input.**
pub(crate) fn seal(
    cipher: &LessSafeKey,
    nonce: [u8; NONCE_LEN],
    associated: &[u8],
    plaintext: &[u8],
) -> Result<Vec<u8>, EngineError> {
    let mut sealed = Vec::with_capacity(NONCE_LEN + plaintext.len() + cipher.algorithm().tag_len());
    sealed.extend_from_slice(&nonce);
    sealed.extend_from_slice(plaintext);
    let nonce = Nonce::assume_unique_for_key(nonce);
    let tag = cipher
        .seal_in_place_separate_tag(nonce, Aad::from(associated), &mut sealed[NONCE_LEN..])
        .map_err(failed)?;
    sealed.extend_from_slice(tag.as_ref());
    Ok(sealed)
}

/// Decrypts in the buffer that holds the ciphertext.
pub(crate) fn open(
    cipher: &LessSafeKey,
    associated: &[u8],
    sealed: Vec<u8>,
) -> Result<Secret, EngineError> {
    let nonce = sealed.first_chunk().copied().map(Nonce::assume_unique_for_key);
    let nonce = nonce.ok_or_else(|| EngineError::invalid("invalid ciphertext length"))?;
    let mut buffer = Zeroizing::new(sealed);
    let length = cipher
        .open_within(nonce, Aad::from(associated), &mut buffer, NONCE_LEN..)
        .map_err(|_| EngineError::invalid(super::AEAD_FAILURE))?
        .len();
    buffer.truncate(length);
    Ok(buffer)
}

/// `HKDF-SHA256(key, no salt, info = context)`, RFC 5869.
pub(crate) fn derive(key: &[u8], context: &[u8], length: usize) -> Result<Secret, EngineError> {
    struct Length(usize);
    impl hkdf::KeyType for Length {
        fn len(&self) -> usize {
            self.0
        }
    }
    require_context(context)?;
    let mut derived = Zeroizing::new(vec![0; length]);
    let extracted = hkdf::Salt::none(hkdf::HKDF_SHA256).extract(key);
    extracted
        .expand(&[context], Length(length))
        .and_then(|output| output.fill(&mut derived))
        .map_err(|_| EngineError::invalid("'context' is too long"))?;
    Ok(derived)
}

/// `HMAC-SHA256(key, 0 || context || 256)` with 32-bit big-endian numbers, cut to `length`. This is
/// one round of the counter mode of NIST SP 800-108. **`length` is at most 32.**
pub(crate) fn derive_by_counter(
    key: &[u8],
    context: &[u8],
    length: usize,
) -> Result<Secret, EngineError> {
    require_context(context)?;
    let input = [&0_u32.to_be_bytes(), context, &256_u32.to_be_bytes()].concat();
    let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), &input);
    Ok(Zeroizing::new(mac.as_ref().iter().take(length).copied().collect()))
}

fn require_context(context: &[u8]) -> Result<(), EngineError> {
    if !context.is_empty() {
        return Ok(());
    }
    Err(EngineError::invalid(
        "missing 'context' for key derivation; the key was created using a derived key, so every \
         request must specify a context",
    ))
}

/// `HMAC-SHA256(k1, plaintext)`, or with associated data
/// `HMAC-SHA256(k2, length(associated) || associated || plaintext)`, cut to 96 bits.
///
/// The first form is Vault's. Vault also uses it with associated data, so one plaintext with two
/// values of associated data repeats a nonce, which reveals the authentication key.
pub(crate) fn convergent_nonce(
    [k1, k2]: [&[u8]; 2],
    associated: &[u8],
    plaintext: &[u8],
) -> [u8; NONCE_LEN] {
    let key = if associated.is_empty() { k1 } else { k2 };
    let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    if !associated.is_empty() {
        mac.update(&(associated.len() as u64).to_be_bytes());
        mac.update(associated);
    }
    mac.update(plaintext);
    *mac.sign().as_ref().first_chunk().expect("SHA-256 is longer than a nonce")
}

/// The length of each of the two keys for nonces, which are derived after the encryption key.
pub(crate) const NONCE_KEY_BYTES: usize = 32;
