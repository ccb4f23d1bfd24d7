//! ID token validation (OpenID Connect Core, section 3.1.3.7).

use conclave_jose::Token;
use conclave_mount::EngineError;
use serde_json::Value;
use subtle::ConstantTimeEq;

use super::exchange::Grant;
use super::state::StateRecord;
use crate::claims;
use crate::key_source::Io;
use crate::provider::Provider;
use crate::role::Role;

/// The login that the token must belong to.
#[derive(Clone, Copy)]
pub(super) struct Expected<'a> {
    pub(super) provider: &'a Provider,
    pub(super) role: &'a Role,
    pub(super) state: &'a StateRecord,
    /// Seconds since the Unix epoch.
    pub(super) now: i64,
}

/// The claims of a valid ID token, as a JSON object.
pub(super) async fn verify(
    io: Io<'_>,
    grant: &Grant,
    expected: Expected<'_>,
) -> Result<Value, EngineError> {
    // Vault's clients recognise this prefix.
    let failed =
        |cause: String| EngineError::invalid(format!("Token verification failed. {cause}"));
    let token = Token::parse(&grant.id_token).map_err(|cause| failed(cause.into()))?;
    let claims = expected.provider.verify(io, &token).await.map_err(failed)?;
    let set = expected.provider.issuer()?.current(io).await.map_err(failed)?;
    expected.check(&claims, &set.discovery.issuer).map_err(failed)?;
    for (name, value) in [("at_hash", &grant.access_token), ("c_hash", &expected.state.code)] {
        let hash = claims.get(name).filter(|_| !value.is_empty());
        if hash.is_some_and(|hash| *hash != token.algorithm().half_hash(value)) {
            return Err(failed(format!("invalid {name} claim")));
        }
    }
    Ok(claims)
}

impl Expected<'_> {
    fn check(self, claims: &Value, issuer: &str) -> Result<(), String> {
        // Google's tokens may name their issuer without its scheme.
        let is_google =
            issuer == "https://accounts.google.com" && claims["iss"] == "accounts.google.com";
        if claims["iss"] != issuer && !is_google {
            return Err("invalid issuer (iss) claim".into());
        }
        let nonce = claims["nonce"].as_str().unwrap_or_default();
        if !bool::from(nonce.as_bytes().ct_eq(self.state.nonce.as_bytes())) {
            return Err("invalid nonce claim".into());
        }
        if !claims["sub"].is_string() || claims::time(claims, "exp")?.is_none() {
            return Err("the sub or exp claim is missing".into());
        }
        self.check_client(claims)?;
        let max_age = self.role.record.max_age;
        let oldest =
            self.now.saturating_sub(max_age).saturating_sub(self.role.leeways().clock_skew());
        if max_age > 0 && claims::time(claims, "auth_time")?.is_none_or(|time| time < oldest) {
            return Err("the auth_time claim is missing or older than the role's max_age".into());
        }
        self.role.check(claims, self.now)
    }

    /// The token must have been issued to this client: as its only audience, or as its authorized party.
    fn check_client(self, claims: &Value) -> Result<(), String> {
        let client_id = self.provider.config.client_id.as_str();
        let audiences = claims::audiences(claims)?;
        let is_ours = match claims.get("azp").filter(|party| !party.is_null()) {
            Some(party) => {
                *party == client_id && (audiences.len() == 1 || audiences.contains(&client_id))
            }
            None => audiences == [client_id],
        };
        if is_ours {
            Ok(())
        } else {
            Err("invalid audience (aud) or authorized party (azp) claim".into())
        }
    }
}
