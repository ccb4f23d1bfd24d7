//! A mount's configuration with its keys, as each node caches it.

use std::sync::Arc;

use conclave_jose::{Token, VerifyingKey};
use conclave_mount::{Context, EngineError, Network};
use futures::future::{select_ok, try_join_all};
use serde_json::Value;
use zeroize::Zeroize;

use crate::config::{self, ConfigRecord};
use crate::groups::Dialect;
use crate::key_source::{Io, KeySource};
use crate::oidc::Redeemed;

/// Lives until the configuration changes.
pub(crate) struct Provider {
    pub(crate) config: ConfigRecord,
    pub(crate) dialect: Dialect,
    pub(crate) redeemed: Redeemed,
    static_keys: Vec<VerifyingKey>,
    sources: Vec<KeySource>,
}

impl Provider {
    pub(crate) fn load(cx: &mut Context<'_>) -> Result<Arc<Self>, EngineError> {
        let provider = cx.cached(config::ROW, Self::new)?;
        provider.ok_or_else(|| EngineError::invalid("could not load configuration"))
    }

    pub(crate) fn new(config: ConfigRecord) -> Result<Self, EngineError> {
        let mut static_keys = Vec::new();
        for pem in &config.public_keys {
            static_keys
                .extend(VerifyingKey::from_pem(pem).ok_or_else(|| EngineError::invalid(BAD_KEY))?);
        }
        let pairs = config.jwks_pairs.iter();
        let mut sources: Vec<_> =
            pairs.map(|pair| KeySource::jwks(&pair.jwks_url, pair.jwks_ca_pem())).collect();
        if !config.jwks_url.is_empty() {
            sources.push(KeySource::jwks(&config.jwks_url, &config.jwks_ca_pem));
        }
        if !config.discovery_url.is_empty() {
            sources.push(KeySource::issuer(&config.discovery_url, &config.discovery_ca_pem));
        }
        let dialect = Dialect::of(&config.provider_config);
        Ok(Self { config, dialect, redeemed: Redeemed::default(), static_keys, sources })
    }

    pub(crate) async fn check_reachable(&self, network: &dyn Network) -> Result<(), EngineError> {
        let checks = self.sources.iter().map(|source| source.check(network));
        try_join_all(checks).await.map(drop).map_err(EngineError::invalid)
    }

    /// The provider of browser logins.
    pub(crate) fn issuer(&self) -> Result<&KeySource, EngineError> {
        let source = self.sources.first().filter(|_| !self.config.client_id.is_empty());
        source.ok_or_else(|| EngineError::invalid("OIDC login is not configured for this mount"))
    }

    /// The claims of a token that a configured key signed with an allowed algorithm.
    pub(crate) async fn verify(&self, io: Io<'_>, token: &Token<'_>) -> Result<Value, String> {
        let allowed = &self.config.algorithms;
        if !allowed.is_empty() && !allowed.iter().any(|name| name == token.algorithm().name()) {
            return Err("the signing algorithm is not in jwt_supported_algs".into());
        }
        if self.sources.is_empty() {
            return token.verify(&self.static_keys).ok_or_else(|| NO_KEY.into());
        }
        let mut fresh = self.sources.iter().filter_map(|source| source.fresh(io.clock));
        if let Some(claims) = fresh.find_map(|set| token.verify(&set.keys)) {
            return Ok(claims);
        }
        // Concurrently, so that a source that hangs does not delay the tokens of the others.
        let attempts: Vec<_> =
            self.sources.iter().map(|source| Box::pin(verify_with(source, io, token))).collect();
        select_ok(attempts).await.map(|(claims, _)| claims)
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.config.client_secret.zeroize();
    }
}

async fn verify_with(source: &KeySource, io: Io<'_>, token: &Token<'_>) -> Result<Value, String> {
    source.verify(io, token).await?.ok_or_else(|| NO_KEY.into())
}

pub(crate) fn io<'a>(cx: &Context<'a>) -> Io<'a> {
    Io { network: &**cx.network(), clock: &*cx.ports().clock }
}

/// The wall clock in the unit of time claims.
pub(crate) fn now_seconds(cx: &Context<'_>) -> i64 {
    i64::try_from(cx.wall_time_ms() / 1000).unwrap_or(i64::MAX)
}

const NO_KEY: &str = "no known key successfully validated the token signature";
const BAD_KEY: &str = "error parsing public key: 'jwt_validation_pubkeys' must hold PEM public keys \
                       or certificates: RSA of at least 2048 bits, P-256, P-384, P-521 or Ed25519";
