//! `identity/oidc/provider/:name/userinfo`: who an access token is about (OpenID Connect Core §5.3).

use serde_json::Value;

use super::fault::{ACCESS_DENIED, INVALID_REQUEST, INVALID_TOKEN, fault};
use super::grant::AccessToken;
use super::providers::ProviderRecord;
use super::{assignments, clients, scopes};
use crate::identity;
use crate::identity::oidc::store;
use crate::routes::Anybody;
use crate::{Error, Response};

pub(super) fn userinfo(ask: Anybody<'_>) -> Result<Response, Error> {
    let provider: Option<ProviderRecord> = store::load(ask.tx, ask.name())?;
    let provider = provider.ok_or_else(|| fault(INVALID_REQUEST, "provider not found"))?;
    let now_ms = ask.call.now_ms;
    let sent = ask.call.request.token.as_ref();
    let token = sent
        .and_then(|token| AccessToken::open(&ask.core.barrier, token.expose(), now_ms))
        .filter(|token| token.provider == ask.name())
        .ok_or_else(|| fault(INVALID_TOKEN, "access token is missing, expired or invalid"))?;
    let refuse = |description: &str| Err(fault(ACCESS_DENIED, description));
    let Some(client) = clients::find(ask.tx, &token.client_id)? else {
        return refuse("client not found");
    };
    let Some(holder) = identity::holder(ask.tx, &token.entity_id)? else {
        return refuse("identity entity associated with the request not found");
    };
    if !assignments::admit(ask.tx, &client.assignments, &holder.view)? {
        return refuse("identity entity not authorized by client assignment");
    }
    if !provider.allows(&token.client_id) {
        return refuse("client is not authorized to use the provider");
    }
    // The provider may have been told fewer scopes since.
    let granted: Vec<_> =
        token.scopes.into_iter().filter(|scope| provider.scopes.contains(scope)).collect();
    let mut claims = scopes::tell(ask.tx, &granted, &holder.view, ask.core.wall_ms())?;
    claims.insert("sub".into(), Value::from(holder.id()));
    Response::json(&claims)
}
