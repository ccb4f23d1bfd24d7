//! Texts that carry a record, sealed: nothing is stored about them.
//!
//! ```text
//! base64url(salt ‖ AES-256-GCM under HMAC-SHA-256(cluster key, salt) of the record), salt: 32 random bytes
//! ```
//!
//! Every text has a key of its own, so that no count of messages is needed and the nonce can be
//! constant: a random salt of 32 bytes never comes twice. What kind of text it is, is authenticated: one
//! kind never opens as another.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_barrier::{Barrier, HashPurpose};
use conclave_ports::Ports;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use zeroize::Zeroizing;

use super::CARRIED_BYTES_MAX;
use crate::Error;

const SALT_BYTES: usize = 32;

/// A text that was opened.
pub(crate) struct Carried {
    /// No other text has it.
    pub(crate) salt: [u8; SALT_BYTES],
    /// The record.
    pub(crate) record: Zeroizing<Vec<u8>>,
}

/// The text that carries this record. `kind` is of the caller alone, and for ever.
pub(crate) fn seal(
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

/// What a text of this kind carries; `None` for whatever this cluster has not sealed.
pub(crate) fn open(barrier: &Barrier, kind: &[u8], text: &str) -> Option<Carried> {
    if text.len() > CARRIED_BYTES_MAX {
        return None;
    }
    let bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(text).ok()?);
    let (salt, sealed) = bytes.split_first_chunk::<SALT_BYTES>()?;
    let mut record = Zeroizing::new(sealed.to_vec());
    let key = key(barrier, salt);
    let length = key.open_in_place(nonce(), Aad::from(kind), &mut record).ok()?.len();
    record.truncate(length);
    Some(Carried { salt: *salt, record })
}

fn key(barrier: &Barrier, salt: &[u8]) -> LessSafeKey {
    let key = Zeroizing::new(barrier.keyed_hash(HashPurpose::BatchToken, salt));
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &*key).expect("a keyed hash has 32 bytes"))
}

/// Each key seals one message.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Bench;

    #[test]
    fn one_kind_of_text_never_opens_as_another() {
        let bench = Bench::new();
        let record = || Zeroizing::new(b"record".to_vec());
        let text = seal(&bench.barrier, &bench.ports, b"a", record()).unwrap();
        let opened = open(&bench.barrier, b"a", &text).unwrap();
        assert_eq!(opened.record.as_slice(), b"record");
        assert!(open(&bench.barrier, b"b", &text).is_none());
        let other = seal(&bench.barrier, &bench.ports, b"a", record()).unwrap();
        assert_ne!(open(&bench.barrier, b"a", &other).unwrap().salt, opened.salt);
    }
}
