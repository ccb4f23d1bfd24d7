//! The discovery document and key set (OpenID Connect Discovery §4, RFC 7517 §5).

use conclave_barrier::Transaction;
use conclave_jose::{Algorithm, JwkSet};
use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Response};
use serde_json::json;

use crate::key_users::{self, User};
use crate::signing_key::{ALGORITHMS, KeyRecord};
use crate::{config, store};

pub(crate) fn discovery(cx: &mut Context<'_>) -> Result<Response, Error> {
    document(&config::issuer(cx.call, cx.kernel, cx.tx)?)
}

pub(crate) fn document(issuer: &str) -> Result<Response, Error> {
    Response::json(&json!({
        "issuer": issuer,
        "jwks_uri": format!("{issuer}/.well-known/keys"),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ALGORITHMS.map(Algorithm::name),
    }))
}

/// The public keys that verify identity tokens.
pub(crate) fn keys(cx: &mut Context<'_>) -> Result<Response, Error> {
    key_set(&role_keys(cx.tx)?, cx.call.now_ms)
}

/// The keys that roles use. Providers have separate key sets.
pub(crate) fn role_keys(tx: &mut Transaction) -> Result<Vec<KeyRecord>, Error> {
    let mut keys = Vec::new();
    for name in store::names::<KeyRecord>(tx)? {
        if key_users::any(tx, &name, User::Role)? {
            keys.extend(store::load::<KeyRecord>(tx, &name)?);
        }
    }
    Ok(keys)
}

/// The JWK set of all published pairs.
pub(crate) fn key_set(keys: &[KeyRecord], now_ms: u64) -> Result<Response, Error> {
    let mut set = JwkSet::default();
    for pair in keys.iter().flat_map(|key| key.published(now_ms)) {
        set.push(&pair.id, pair.algorithm(), &pair.public);
    }
    Response::json(&set)
}
