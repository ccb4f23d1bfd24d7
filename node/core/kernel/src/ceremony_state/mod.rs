//! The leader's in-memory state of key ceremonies: PGP recipients and rate limits.

mod rate_limit;

use std::sync::{Arc, Mutex, PoisonError};

use subtle::ConstantTimeEq;

use crate::Error;
use crate::pgp::PgpKey;

pub(crate) use rate_limit::CeremonyLimiter;

/// The PGP recipients of the root token generation and the rekey in progress on the leader.
#[derive(Default)]
pub struct Recipients {
    /// The recipient of the generated root token.
    pub root: AttemptEncryption,
    /// The recipients of the new key shares.
    pub rekey: AttemptEncryption,
}

/// The PGP recipients of a generated root token or of new key shares.
#[derive(Default)]
pub struct Encryption {
    /// The PGP public keys; empty if the result is not encrypted.
    pub keys: Vec<PgpKey>,
    /// Whether the encrypted shares are also stored.
    pub backup: bool,
}

impl Encryption {
    /// The fingerprints of the keys, if there are any.
    pub fn fingerprints(&self) -> Option<Vec<String>> {
        (!self.keys.is_empty()).then(|| self.keys.iter().map(PgpKey::fingerprint).collect())
    }
}

/// The PGP recipients of the current attempt, with its nonce. An attempt without an entry accepts
/// no share, so a result that should be encrypted is never returned in plaintext.
#[derive(Default)]
pub struct AttemptEncryption(Mutex<Option<(String, Arc<Encryption>)>>);

impl AttemptEncryption {
    /// Records the recipients of a new attempt.
    pub fn set(&self, nonce: &str, encryption: Encryption) {
        let entry = (nonce.to_owned(), Arc::new(encryption));
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(entry);
    }

    /// The recipients of the attempt with the nonce `current`, which is empty if none is running.
    pub fn of(&self, current: &str) -> Result<Arc<Encryption>, Error> {
        match &*self.0.lock().unwrap_or_else(PoisonError::into_inner) {
            _ if current.is_empty() => Ok(Arc::default()),
            Some((nonce, encryption)) if nonce.as_bytes().ct_eq(current.as_bytes()).into() => {
                Ok(Arc::clone(encryption))
            }
            _ => Err(Error::invalid("the attempt was interrupted; cancel it and start again")),
        }
    }
}
