//! The `oidc/auth_url` endpoint.

use conclave_jose::base64url;
use conclave_mount::{Context, EngineError, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use url::Url;

use super::redirect;
use super::state::{StateRecord, hash, make_secret};
use crate::config::ConfigRecord;
use crate::provider::{Provider, io};
use crate::role::{Role, RoleRecord};

#[derive(Deserialize, JsonSchema)]
pub(crate) struct AuthUrlRequest {
    /// The role to log in with; the configuration's `default_role` by default.
    role: Option<String>,
    /// Where the provider sends the browser: one of the role's `allowed_redirect_uris`.
    redirect_uri: Option<String>,
    /// A secret of the client. If set, the callback must repeat it.
    client_nonce: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct AuthUrlResponse {
    /// The URL to open in the browser.
    auth_url: String,
}

pub(crate) async fn auth_url(
    mut cx: Context<'_>,
    body: AuthUrlRequest,
) -> Result<Json<AuthUrlResponse>, EngineError> {
    let provider = Provider::load(&mut cx)?;
    let issuer = provider.issuer()?;
    let role = Role::load(&mut cx, &provider, body.role.as_deref())?;
    role.admit(&cx)?;
    let uri = body.redirect_uri.unwrap_or_default();
    let (redirect_uri, namespace) = check_redirect(uri, &provider.config, &role.record)?;
    let set = issuer.current(io(&cx)).await.map_err(EngineError::invalid)?;
    let endpoint = set.discovery.authorization_endpoint.as_deref();
    // An issuer of plain JWTs names no such endpoint. Clients expect a URL from it all the same.
    let endpoint = Url::parse(endpoint.unwrap_or(&set.discovery.issuer)).ok();
    let mut url =
        endpoint.filter(|url| matches!(url.scheme(), "http" | "https")).ok_or_else(|| {
            EngineError::invalid("the provider's authorization_endpoint is not a web URL")
        })?;

    let client_nonce = body.client_nonce.filter(|nonce| !nonce.is_empty());
    let login = StateRecord {
        role: role.name.clone(),
        redirect_uri,
        nonce: format!("n_{}", make_secret(&cx)),
        code_verifier: make_secret(&cx),
        client_nonce_hash: client_nonce.as_deref().map(hash).unwrap_or_default(),
        ..StateRecord::default()
    };
    add_parameters(&mut url, &provider.config, &role.record, &login);
    let mut state = login.create(&mut cx)?;
    state.extend(namespace.map(|namespace| format!(",ns={namespace}")));
    url.query_pairs_mut().append_pair("state", &state);
    Ok(Json(AuthUrlResponse { auth_url: url.into() }))
}

/// The URI to send to the provider, and the namespace to carry in the state.
fn check_redirect(
    uri: String,
    config: &ConfigRecord,
    role: &RoleRecord,
) -> Result<(String, Option<String>), EngineError> {
    if uri.is_empty() {
        return Err(EngineError::invalid("missing redirect_uri"));
    }
    let (uri, namespace) =
        if config.namespace_in_state { redirect::take_namespace(&uri) } else { (uri, None) };
    if !role.allowed_redirect_uris.iter().any(|allowed| redirect::matches(allowed, &uri)) {
        return Err(EngineError::invalid(
            "redirect_uri is not in the role's allowed_redirect_uris",
        ));
    }
    Ok((uri, namespace))
}

fn add_parameters(url: &mut Url, config: &ConfigRecord, role: &RoleRecord, login: &StateRecord) {
    let scopes = role.oidc_scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
    let scopes: Vec<_> = std::iter::once("openid").chain(scopes).collect();
    let mut query = url.query_pairs_mut();
    query.append_pair("client_id", &config.client_id);
    query.append_pair("nonce", &login.nonce);
    query.append_pair("redirect_uri", &login.redirect_uri);
    query.append_pair("scope", &scopes.join(" "));
    if role.max_age > 0 {
        query.append_pair("max_age", &role.max_age.to_string());
    }
    if config.is_implicit() {
        query.append_pair("response_type", "id_token").append_pair("response_mode", "form_post");
    } else {
        query.append_pair("response_type", "code").append_pair("code_challenge_method", "S256");
        query.append_pair("code_challenge", &base64url::encode(hash(&login.code_verifier)));
    }
}
