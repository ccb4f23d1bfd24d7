//! `identity/oidc/.well-known/…`: what a verifier needs to know, told without a token (OpenID Connect
//! Discovery §4, RFC 7517 §5).

use conclave_barrier::Transaction;
use serde::Serialize;
use serde_json::json;

use super::algorithm::Algorithm;
use super::key::KeyRecord;
use super::key_pair::Jwk;
use super::key_users::{self, User};
use super::{config, store};
use crate::routes::Anybody;
use crate::{Error, Response};

/// Where the tokens are from and where their keys are.
pub(super) fn discovery(ask: Anybody<'_>) -> Result<Response, Error> {
    document(&config::issuer(ask.call, ask.core, ask.tx)?)
}

/// The discovery document of an issuer.
pub(super) fn document(issuer: &str) -> Result<Response, Error> {
    Response::json(&json!({
        "issuer": issuer,
        "jwks_uri": format!("{issuer}/.well-known/keys"),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": Algorithm::ALL.map(Algorithm::name),
    }))
}

/// The public keys that verify identity tokens.
pub(super) fn keys(ask: Anybody<'_>) -> Result<Response, Error> {
    key_set(&of_roles(ask.tx)?, ask.call.now_ms)
}

/// The keys that sign for a role: those of providers have key sets of their own.
pub(super) fn of_roles(tx: &mut Transaction) -> Result<Vec<KeyRecord>, Error> {
    let mut keys = Vec::new();
    for name in store::names::<KeyRecord>(tx)? {
        if key_users::are_there(tx, &name, User::Role)? {
            keys.extend(store::load::<KeyRecord>(tx, &name)?);
        }
    }
    Ok(keys)
}

/// The set of all pairs of these keys that verify tokens at this time.
pub(super) fn key_set(keys: &[KeyRecord], now_ms: u64) -> Result<Response, Error> {
    #[derive(Serialize)]
    struct KeySet<'a> {
        keys: Vec<Jwk<'a>>,
    }
    let pairs = keys.iter().flat_map(|key| key.published(now_ms));
    let keys = pairs.map(|pair| pair.public.jwk(pair.algorithm(), &pair.id)).collect();
    Response::json(&KeySet { keys })
}
