//! The leader's in-memory state of key ceremonies: PGP recipients and rate limits.

mod rate_limit;

use std::sync::{Arc, Mutex, PoisonError};

use subtle::ConstantTimeEq;

use crate::Error;
use crate::pgp::PgpKey;

pub(crate) use rate_limit::CeremonyLimiter;

/// How the leader's current attempts encrypt their results.
#[derive(Default)]
pub struct Recipients {
    /// For root token generation.
    pub root: AttemptEncryption,
    /// For rekeying.
    pub rekey: AttemptEncryption,
}

/// The recipients of one attempt's result.
#[derive(Default)]
pub struct Encryption {
    /// Empty if the result is not encrypted.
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

/// Set for every attempt, with or without keys. An attempt that has no entry accepts no share, so a
/// result that should be encrypted is never returned in clear.
#[derive(Default)]
pub struct AttemptEncryption(Mutex<Option<(String, Arc<Encryption>)>>);

impl AttemptEncryption {
    /// Records the recipients of a new attempt.
    pub fn set(&self, nonce: &str, encryption: Encryption) {
        let entry = (nonce.to_owned(), Arc::new(encryption));
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(entry);
    }

    /// `current` is the nonce of the attempt in progress, or empty if there is none.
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
