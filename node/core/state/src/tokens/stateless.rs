//! Credentials that carry an encrypted record, so that nothing is stored.
//!
//! ```text
//! base64url(salt ‖ AES-256-GCM(key = HMAC-SHA-256(cluster key, salt), record)), salt: 32 random bytes
//! ```
//!
//! Each credential has its own key, so the nonce is constant. Its kind is authenticated, so one
//! kind never decrypts as another.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_barrier::{Barrier, HashPurpose};
use conclave_ports::Ports;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use zeroize::Zeroizing;

use super::STATELESS_BYTES_MAX;
use crate::Error;

#[doc(hidden)]
#[expect(deprecated, reason = "a released path")]
pub use crate::deprecated::{Opened, open, seal};

const SALT_BYTES: usize = 32;

/// A decrypted credential.
pub struct Decrypted {
    /// The random salt, which is unique to this credential.
    pub salt: [u8; SALT_BYTES],
    /// The plaintext record.
    pub record: Zeroizing<Vec<u8>>,
}

/// Encrypts a record. `kind` must be unique to its purpose and never change.
pub fn encrypt(
    barrier: &Barrier,
    ports: &Ports,
    kind: &[u8],
    mut record: Zeroizing<Vec<u8>>,
) -> Result<Zeroizing<String>, Error> {
    let salt: [u8; SALT_BYTES] = ports.random();
    key(barrier, &salt)
        .seal_in_place_append_tag(nonce(), Aad::from(kind), &mut *record)
        .map_err(|_| Error::internal("cannot encrypt a self-contained token"))?;
    Ok(Zeroizing::new(URL_SAFE_NO_PAD.encode([salt.as_slice(), record.as_slice()].concat())))
}

/// Decrypts a credential. `None` unless this cluster created it with this kind.
pub fn decrypt(barrier: &Barrier, kind: &[u8], text: &str) -> Option<Decrypted> {
    if text.len() > STATELESS_BYTES_MAX {
        return None;
    }
    let bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(text).ok()?);
    let (salt, ciphertext) = bytes.split_first_chunk::<SALT_BYTES>()?;
    let mut record = Zeroizing::new(ciphertext.to_vec());
    let key = key(barrier, salt);
    let length = key.open_in_place(nonce(), Aad::from(kind), &mut record).ok()?.len();
    record.truncate(length);
    Some(Decrypted { salt: *salt, record })
}

fn key(barrier: &Barrier, salt: &[u8]) -> LessSafeKey {
    let key = Zeroizing::new(barrier.keyed_hash(HashPurpose::BatchToken, salt));
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &*key).expect("a keyed hash has 32 bytes"))
}

/// A constant nonce is safe, because each key encrypts only one message.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Fixture;

    #[test]
    fn one_kind_of_credential_never_decrypts_as_another() {
        let fixture = Fixture::default();
        let record = || Zeroizing::new(b"record".to_vec());
        let text = encrypt(&fixture.barrier, &fixture.ports, b"a", record()).unwrap();
        let decrypted = decrypt(&fixture.barrier, b"a", &text).unwrap();
        assert_eq!(decrypted.record.as_slice(), b"record");
        assert!(decrypt(&fixture.barrier, b"b", &text).is_none());
        let other = encrypt(&fixture.barrier, &fixture.ports, b"a", record()).unwrap();
        assert_ne!(decrypt(&fixture.barrier, b"a", &other).unwrap().salt, decrypted.salt);
    }
}
