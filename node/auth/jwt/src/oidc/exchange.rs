//! The requests to the provider's token and userinfo endpoints.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_mount::{EngineError, redact};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Request, StatusCode};
use serde_json::Value;
use url::form_urlencoded::{Serializer, byte_serialize};

use super::login_failed;
use super::state::StateRecord;
use crate::config::ConfigRecord;
use crate::fetch::{Client, bearer};
use crate::key_source::Io;
use crate::provider::Provider;

/// What the provider returned for a login. Nothing in it is verified yet.
#[derive(Clone, Default)]
pub(super) struct Grant {
    pub(super) id_token: String,
    /// Empty in the implicit flow.
    pub(super) access_token: String,
    /// The userinfo response, or `null`.
    pub(super) profile: Value,
}

/// Exchanges the authorization code. A code works once, so the caller must not repeat this.
pub(super) async fn redeem(
    io: Io<'_>,
    provider: &Provider,
    state: &StateRecord,
) -> Result<Grant, EngineError> {
    let failed = |cause: String| login_failed(&format!("Error exchanging oidc code: {cause}"));
    let issuer = provider.issuer()?;
    let (set, client) = (issuer.current(io).await.map_err(failed)?, issuer.client(io.network));
    let url = set.discovery.token_endpoint.as_deref();
    let url = url.ok_or_else(|| failed("the provider has no token_endpoint".into()))?;
    let tokens = request_tokens(client, url, &provider.config, state).await.map_err(failed)?;
    let id_token =
        tokens["id_token"].as_str().ok_or_else(|| failed("the response has no id_token".into()))?;
    let access_token = tokens["access_token"].as_str().unwrap_or_default();
    let profile = match &set.discovery.userinfo_endpoint {
        Some(url) if !access_token.is_empty() => client
            .json(bearer(Request::get(url), access_token), String::new())
            .await
            .unwrap_or_default(),
        _ => Value::Null,
    };
    Ok(Grant { id_token: id_token.to_owned(), access_token: access_token.to_owned(), profile })
}

/// Authenticates with `client_secret_basic`, and with `client_secret_post` if the provider refuses
/// that. Discovery does not say which one this client was registered for.
async fn request_tokens(
    client: Client<'_>,
    url: &str,
    config: &ConfigRecord,
    state: &StateRecord,
) -> Result<Value, String> {
    let fields = [
        ("grant_type", "authorization_code"),
        ("code", &state.code),
        ("redirect_uri", &state.redirect_uri),
        ("code_verifier", &state.code_verifier),
        ("client_id", &config.client_id),
        ("client_secret", &config.client_secret),
    ];
    let form =
        |fields: &[(&str, &str)]| Serializer::new(String::new()).extend_pairs(fields).finish();
    let post = || Request::post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    let (basic, body) =
        (post().header(AUTHORIZATION, basic_credentials(config)), form(&fields[..4]));
    let (mut status, mut response) = client.send(basic, body).await?;
    if status.is_client_error() && response["error"] != "invalid_grant" {
        let body = form(&fields);
        (status, response) = client.send(post(), body).await?;
    }
    if status.is_success() { Ok(response) } else { Err(describe(status, &response, config)) }
}

/// RFC 6749, section 2.3.1.
fn basic_credentials(config: &ConfigRecord) -> String {
    let encode = |text: &str| byte_serialize(text.as_bytes()).collect::<String>();
    let pair = format!("{}:{}", encode(&config.client_id), encode(&config.client_secret));
    format!("Basic {}", STANDARD.encode(pair))
}

/// Names the error code only: a provider's description may quote the request.
fn describe(status: StatusCode, response: &Value, config: &ConfigRecord) -> String {
    let is_code =
        |code: &&str| code.len() <= 40 && code.bytes().all(|b| b.is_ascii_lowercase() || b == b'_');
    match response["error"].as_str().filter(is_code) {
        Some(code) => {
            format!("the provider responded with {}", redact(code, [&config.client_secret]))
        }
        None => format!("the provider responded with {status}"),
    }
}
