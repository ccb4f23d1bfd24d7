//! How a mount authenticates to its provider.

use std::sync::Arc;
use std::time::Duration;

use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError};
use futures::lock::Mutex;

use crate::{Schedule, Seconds, require, settings};

settings! {
    /// Authentication with the cluster's own identity tokens.
    pub struct Federation, FederationRequest {
        /// Authenticate with identity tokens for this audience instead of a stored key.
        identity_token_audience: String = 1,
        /// The TTL of those tokens. Defaults to one hour.
        #[schemars(transform = Meaning::Limit)]
        identity_token_ttl: Seconds = 2,
    }
}

impl Federation {
    /// Whether an audience is set.
    pub fn is_enabled(&self) -> bool {
        !self.identity_token_audience.is_empty()
    }

    /// Checks a configuration whose field `name` holds the stored `key`, which may be empty. Signing
    /// a first token publishes the verification key, which the provider needs for its own set-up.
    ///
    /// # Errors
    /// The settings contradict each other, or no token can be signed.
    pub async fn check(
        &self,
        cx: &mut Context<'_>,
        (name, key): (&str, &str),
        schedule: &Schedule,
    ) -> Result<(), EngineError> {
        require!(!key.is_empty() || !schedule.is_enabled(), "automatic rotation needs '{name}'");
        if self.is_enabled() {
            require!(
                key.is_empty(),
                "only one of '{name}' or 'identity_token_audience' can be set"
            );
            cx.identity_token(&self.identity_token_audience, self.ttl()).await?;
        }
        Ok(())
    }

    fn ttl(&self) -> Duration {
        Duration::from_secs(self.identity_token_ttl.or(3600))
    }
}

/// What a mount presents to its provider.
pub enum Proof {
    /// The key in its configuration.
    Key,
    /// This identity token.
    Token(String),
    /// The node's own credentials.
    Ambient,
}

/// A mount's provider identity `T`. It is rebuilt halfway through its identity token's lifetime.
pub struct Session<T>(Mutex<Option<(Arc<T>, u64)>>);

impl<T> Default for Session<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Session<T> {
    /// Returns the current identity, or builds one. `key` is the stored key, which may be empty.
    ///
    /// # Errors
    /// `build` fails, or a mount outside the root namespace has no credentials of its own.
    pub async fn identity(
        &self,
        cx: &mut Context<'_>,
        federation: &Federation,
        key: &str,
        build: impl FnOnce(Proof) -> Result<T, EngineError>,
    ) -> Result<Arc<T>, EngineError> {
        let (mut current, now_ms) = (self.0.lock().await, cx.wall_time_ms());
        if let Some((identity, _)) = current.as_ref().filter(|(_, until_ms)| now_ms < *until_ms) {
            return Ok(identity.clone());
        }
        let (proof, until_ms) = if !key.is_empty() {
            (Proof::Key, u64::MAX)
        } else if federation.is_enabled() {
            let ttl = federation.ttl();
            let token = cx.identity_token(&federation.identity_token_audience, ttl).await?;
            (Proof::Token(token.to_string()), now_ms + ttl.as_secs().min(3600) * 1000 / 2)
        } else {
            require!(
                cx.is_root_namespace(),
                "configure credentials for this mount; only the root namespace may use the node's"
            );
            (Proof::Ambient, u64::MAX)
        };
        Ok(current.insert((Arc::new(build(proof)?), until_ms)).0.clone())
    }
}
