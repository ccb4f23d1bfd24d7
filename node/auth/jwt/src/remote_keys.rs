//! Token verification for other auth methods.

use conclave_jose::Token;
use conclave_mount::{Context, EngineError};
use serde_json::Value;

use crate::claims::{Leeways, check_times, time};
use crate::key_source::KeySource;
use crate::provider::{io, now_seconds};

/// The keys at a JWKS URL. They are cached, and fetched again when a token names an unknown key.
pub struct RemoteKeys(KeySource);

impl RemoteKeys {
    /// Fetches nothing yet.
    pub fn new(url: &str) -> Self {
        Self(KeySource::jwks(url, ""))
    }

    /// The claims of an unexpired token that one of the keys signed. **The caller must check the
    /// issuer and the audience.**
    ///
    /// # Errors
    /// `InvalidRequest`, without quoting the token.
    pub async fn verify(&self, cx: &mut Context<'_>, jwt: &str) -> Result<Value, EngineError> {
        let (io, now) = (io(cx), now_seconds(cx));
        let verify = async {
            let claims = self.0.verify(io, &Token::parse(jwt)?).await?;
            let claims = claims.ok_or("no known key verifies its signature")?;
            time(&claims, "exp")?.ok_or("it has no expiration time (exp) claim")?;
            let leeways = Leeways { clock_skew: 0, expiration: 0, not_before: i64::MAX };
            check_times(&claims, leeways, now).map(|()| claims)
        };
        verify.await.map_err(|cause| EngineError::invalid(format!("invalid 'jwt': {cause}")))
    }
}
