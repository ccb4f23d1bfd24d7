//! Stores the signing keys, client credentials and issuers of another server.

use std::cmp::Reverse;
use std::sync::Arc;

use conclave_barrier::Transaction;
use conclave_jose::{Algorithm, PublicKey, SigningKey};
use conclave_kernel::Error;

use crate::signing_key::{ALGORITHMS, KeyRecord, NewPair, PairRecord, RETIRED_MAX};
use crate::{config, provider, store};

/// A named key. It has no `Debug`, because it contains private keys.
#[derive(Default)]
#[non_exhaustive]
pub struct Key {
    /// The algorithm of future pairs.
    pub algorithm: Algorithm,
    /// How often the key is rotated.
    pub rotation_period_ms: u64,
    /// How long a retired pair stays published.
    pub verification_ttl_ms: u64,
    /// `*` allows all clients.
    pub allowed_client_ids: Vec<String>,
    /// When the next pair starts to sign.
    pub next_rotation_ms: u64,
    /// The pair that signs. Without one, pairs are generated on first use.
    pub signing: Option<Pair<Arc<SigningKey>>>,
    /// The pair that signs after the next rotation.
    pub next: Option<Pair<Arc<SigningKey>>>,
    /// The public keys of earlier pairs, each with the time until which it is published.
    pub retired: Vec<(Pair<PublicKey>, u64)>,
}

/// A private or public key with its ID.
pub struct Pair<K> {
    id: String,
    algorithm: Algorithm,
    key: K,
}

impl<K> Pair<K> {
    /// `id` is the `kid` in the header of a token.
    pub fn new(id: String, algorithm: Algorithm, key: K) -> Self {
        Self { id, algorithm, key }
    }
}

/// Whether a key or client can have this name.
pub fn is_name(name: &str) -> bool {
    store::check_name(name).is_ok()
}

/// Stores a key. Returns how many retired pairs exceed the limit; those that expire first are
/// dropped.
pub fn key(tx: &mut Transaction, name: &str, key: &Key) -> Result<usize, Error> {
    store::check_name(name)?;
    if !ALGORITHMS.contains(&key.algorithm) || key.rotation_period_ms == 0 {
        return Err(Error::invalid("the key has an unsupported algorithm or no rotation period"));
    }
    let mut install = |Pair { id, algorithm, key }: &Pair<Arc<SigningKey>>| {
        NewPair { id: id.clone(), algorithm: *algorithm, key: key.clone() }.install(tx)
    };
    let published = |(pair, expires_ms): &(Pair<PublicKey>, u64)| PairRecord {
        id: pair.id.clone(),
        algorithm: pair.algorithm as i32,
        public: pair.key.clone(),
        expires_ms: *expires_ms,
        token_ttl_ms_max: 0,
    };
    let mut record = KeyRecord {
        algorithm: key.algorithm as i32,
        rotation_period_ms: key.rotation_period_ms,
        verification_ttl_ms: key.verification_ttl_ms,
        allowed_client_ids: key.allowed_client_ids.clone(),
        next_rotation_ms: key.next_rotation_ms,
        signing: key.signing.as_ref().map(&mut install).transpose()?,
        next: key.next.as_ref().map(&mut install).transpose()?,
        retired: key.retired.iter().map(published).collect(),
    };
    // The next rotation needs room for one more.
    record.retired.sort_by_key(|pair| Reverse(pair.expires_ms));
    record.retired.truncate(RETIRED_MAX - 1);
    store::put(tx, name, &record)?;
    Ok(key.retired.len() - record.retired.len())
}

/// Replaces the ID and secret of an existing client. A public client's secret is empty.
pub fn client_credentials(
    tx: &mut Transaction,
    name: &str,
    client_id: &str,
    secret: &str,
) -> Result<(), Error> {
    provider::set_credentials(tx, name, client_id, secret)
}

/// Sets the issuer of an existing provider, or else that of identity tokens.
pub fn issuer(tx: &mut Transaction, provider: Option<&str>, issuer: &str) -> Result<(), Error> {
    config::check_issuer(issuer)?;
    match provider {
        Some(name) => provider::set_issuer(tx, name, issuer),
        None => config::set_issuer(tx, issuer),
    }
}

/// Sets the address that tokens name where no issuer is configured.
pub fn default_issuer(tx: &mut Transaction, origin: &str) -> Result<(), Error> {
    config::set_default_issuer(tx, origin)
}
