//! The JWT of a login: signed by Google for a metadata server, or by a service account itself.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use conclave_cloud::escape;
use conclave_jwt::RemoteKeys;
use conclave_mount::{Context, EngineError};
use conclave_provider::require;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::config::AuthConfig;
use super::instance::Instance;
use super::role::Role;
use crate::access::{ROW, cloud, connect};
use crate::client::Endpoints;

/// The configuration, and this node's copy of Google's keys.
pub(crate) struct Verifier {
    pub(crate) config: AuthConfig,
    endpoints: Endpoints,
    google: RemoteKeys,
}

/// What a verified JWT proves. It is kept with the token, as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct Caller {
    /// The service account's email or unique ID.
    pub(crate) account: String,
    pub(crate) instance: Option<Instance>,
}

impl Verifier {
    pub(crate) fn load(cx: &mut Context<'_>) -> Result<Arc<Self>, EngineError> {
        let cloud = cloud(cx);
        let build = |config: AuthConfig| {
            let endpoints = config.access.endpoints(&cloud);
            let google = match config.google_certs_endpoint.as_str() {
                "" => RemoteKeys::new(&endpoints.url("www", "oauth2/v3/certs")),
                url => RemoteKeys::new(url),
            };
            Ok(Self { config, endpoints, google })
        };
        cx.cached(ROW, build)?.ok_or_else(|| EngineError::invalid("the mount is not configured"))
    }

    pub(crate) async fn verify(
        &self,
        cx: &mut Context<'_>,
        jwt: &str,
        role_name: &str,
        role: &Role,
    ) -> Result<Caller, EngineError> {
        let claims = unverified_claims(jwt).unwrap_or_default();
        let account = claims["sub"].as_str().unwrap_or_default().to_owned();
        let is_account = account.contains('@') || account.parse::<u128>().is_ok();
        require!(is_account, "invalid 'jwt': it is malformed, or 'sub' is not a service account");
        let expected = format!("vault/{}", role_name.to_lowercase());
        let audience = claims["aud"].as_str().or(claims["aud"][0].as_str()).unwrap_or_default();
        require!(
            audience.to_lowercase().ends_with(&expected),
            "invalid 'jwt': its audience must end in {expected}"
        );
        if claims["iss"] == "https://accounts.google.com" {
            require!(role.is_gce() || role.allow_gce_inference, "'allow_gce_inference' is off");
            let claims = self.google.verify(cx, jwt).await?;
            let instance = Instance::deserialize(&claims["google"]["compute_engine"]).ok();
            return Ok(Caller { account, instance });
        }
        let claims = self.keys_of(cx, &account).await?.verify(cx, jwt).await?;
        let latest = cx.wall_time_ms() / 1000 + role.max_jwt_exp.or(900) + CLOCK_SKEW_SECONDS;
        require!(
            claims["exp"].as_f64().is_some_and(|expiry| expiry <= latest as f64),
            "invalid 'jwt': it must expire within the role's 'max_jwt_exp'"
        );
        // An account can sign any claims, so those about an instance prove nothing.
        Ok(Caller { account, instance: None })
    }

    /// They are not cached, so that a deleted key stops working at once.
    async fn keys_of(
        &self,
        cx: &mut Context<'_>,
        account: &str,
    ) -> Result<RemoteKeys, EngineError> {
        let email = match account.contains('@') {
            true => account.to_owned(),
            false => connect::<AuthConfig>(cx).await?.service_account(account).await?.email,
        };
        let path = format!("service_accounts/v1/jwk/{}", escape(&email));
        Ok(RemoteKeys::new(&self.endpoints.url("www", &path)))
    }
}

/// They select the keys, whose signature then covers the same bytes.
fn unverified_claims(jwt: &str) -> Option<Value> {
    let payload = jwt.split('.').nth(1)?.trim_end_matches('=');
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(payload).ok()?).ok()
}

const CLOCK_SKEW_SECONDS: u64 = 60;
