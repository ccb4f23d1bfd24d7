//! The `oidc/callback` endpoints. They return JSON only, so no field of a request can become markup.

use conclave_mount::{Context, EngineError, ErrorCode, Login};
use schemars::JsonSchema;
use serde::Deserialize;
use subtle::ConstantTimeEq;

use super::exchange::{self, Grant};
use super::id_token::{self, Expected};
use super::login_failed;
use super::state::{StateRecord, hash};
use crate::login::identify;
use crate::provider::{Provider, io, now_seconds};
use crate::role::Role;

#[derive(Deserialize, JsonSchema)]
pub(crate) struct CallbackRequest {
    /// The state that the provider returned.
    state: Option<String>,
    /// The authorization code that the provider returned.
    code: Option<String>,
    /// The ID token that the provider returned, if `oidc_response_types` contains `id_token`.
    id_token: Option<String>,
    /// The `client_nonce` that started the login.
    client_nonce: Option<String>,
}

pub(crate) async fn callback(
    mut cx: Context<'_>,
    body: CallbackRequest,
) -> Result<Login, EngineError> {
    let provider = Provider::load(&mut cx)?;
    let mut state = StateRecord::find(&mut cx, &body.state.unwrap_or_default())?;
    let first = cx.once(state.state_hash.clone(), async { provider.redeemed.insert(&state) });
    first.await?;
    state.spend(&mut cx)?;
    let client_nonce_hash = hash(&body.client_nonce.unwrap_or_default());
    if !state.client_nonce_hash.is_empty()
        && !bool::from(state.client_nonce_hash.ct_eq(&client_nonce_hash))
    {
        return Err(EngineError::invalid("invalid client_nonce"));
    }
    let role = Role::load(&mut cx, &provider, Some(&state.role))?;
    let login = role.admit(&cx)?;
    for (stored, sent) in [(&mut state.code, body.code), (&mut state.id_token, body.id_token)] {
        *stored = sent.filter(|sent| !sent.is_empty()).unwrap_or_else(|| std::mem::take(stored));
    }

    let (io, now) = (io(&cx), now_seconds(&cx));
    let grant = if provider.config.is_implicit() && !state.id_token.is_empty() {
        Grant { id_token: state.id_token.clone(), ..Grant::default() }
    } else if !state.code.is_empty() {
        let grant = cx.once(state.state_hash.clone(), exchange::redeem(io, &provider, &state));
        let grant = grant.await?;
        cx.request.computed.set_acted();
        grant
    } else {
        return Err(login_failed("No code or id_token received"));
    };
    let expected = Expected { provider: &provider, role: &role, state: &state, now };
    let mut claims = id_token::verify(io, &grant, expected).await?;
    // The user's profile is optional, and belongs to this login only if it has the token's subject.
    if let serde_json::Value::Object(profile) = grant.profile
        && profile.get("sub") == claims.get("sub")
    {
        profile.into_iter().for_each(|(name, value)| claims[name] = value);
    }
    identify(&mut cx, &provider, &role, login, &claims, &grant.access_token).await
}

/// Keeps what the provider posted until the client completes the login with a GET.
pub(crate) async fn form_post(
    mut cx: Context<'_>,
    body: CallbackRequest,
) -> Result<(), EngineError> {
    let provider = Provider::load(&mut cx)?;
    if provider.config.response_mode != "form_post" {
        let message = "unsupported operation: oidc_response_mode is not form_post";
        return Err(EngineError::new(ErrorCode::UnsupportedOperation, message));
    }
    let mut state = StateRecord::find(&mut cx, &body.state.unwrap_or_default())?;
    state.code = body.code.unwrap_or_default();
    if state.code.len() > CODE_BYTES_MAX {
        return Err(EngineError::invalid("'code' is longer than 4 KiB"));
    }
    // Verified now as well, so that a stranger cannot fill the storage with large tokens.
    if let Some(id_token) =
        body.id_token.filter(|token| provider.config.is_implicit() && !token.is_empty())
    {
        let role = Role::load(&mut cx, &provider, Some(&state.role))?;
        let grant = Grant { id_token, ..Grant::default() };
        let expected =
            Expected { provider: &provider, role: &role, state: &state, now: now_seconds(&cx) };
        id_token::verify(io(&cx), &grant, expected).await?;
        state.id_token = grant.id_token;
    }
    cx.store(&state.row(), &state)
}

const CODE_BYTES_MAX: usize = 4 << 10;
