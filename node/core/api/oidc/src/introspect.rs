//! `identity/oidc/introspect`: verifies an identity token.

use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::entity;
use conclave_kernel::tokens::predates_restore;
use conclave_kernel::{Error, Response};
use conclave_mount::Hint;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::jws::Unverified;
use crate::{config, well_known};

/// The tolerated clock skew.
const LEEWAY_S: u64 = 60;

/// An invalid token yields `active: false`, not an error.
pub(crate) fn introspect(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let Body { token, client_id } = body;
    match rejection_reason(cx, &token, &client_id)? {
        None => Response::json(&json!({"active": true})),
        Some(fault) => Response::json(&json!({"active": false, "error": fault})),
    }
}

fn rejection_reason(
    cx: &mut Context<'_>,
    token: &str,
    client_id: &str,
) -> Result<Option<&'static str>, Error> {
    let Some(token) = Unverified::parse(token) else {
        return Ok(Some("error parsing token: not a JSON Web Token"));
    };
    let keys = well_known::role_keys(cx.tx)?;
    let now_ms = cx.call.now_ms;
    let Some(claims) = token.verify(keys.iter().flat_map(|key| key.published(now_ms))) else {
        return Ok(Some("unable to validate the token signature"));
    };
    let issuer = config::issuer(cx.call, cx.kernel, cx.tx)?;
    let text = |name: &str| claims.get(name).and_then(Value::as_str).unwrap_or_default();
    if text("iss") != issuer {
        return Ok(Some("error validating claims: wrong issuer"));
    }
    if !client_id.is_empty() && text("aud") != client_id {
        return Ok(Some("error validating claims: wrong audience"));
    }
    if is_expired(&claims, cx.kernel.wall_ms()) {
        return Ok(Some("error validating claims: token is expired"));
    }
    let issued_s = claims.get("iat").and_then(Value::as_u64).unwrap_or(0);
    let issued_ms = cx.kernel.wall_time(now_ms).cluster_ms_of(issued_s.saturating_mul(1000));
    if predates_restore(cx.tx, &cx.call.location.namespace.id, issued_ms)? {
        return Ok(Some("the token was issued before its namespace was restored"));
    }
    Ok(match entity(cx.tx, text("sub"))? {
        None => Some("entity was not found"),
        Some(entity) if entity.disabled => Some("entity is disabled"),
        Some(_) => None,
    })
}

fn is_expired(claims: &Map<String, Value>, wall_ms: u64) -> bool {
    let expires_s = claims.get("exp").and_then(Value::as_u64).unwrap_or(0);
    wall_ms / 1000 > expires_s.saturating_add(LEEWAY_S)
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// The token to verify.
    #[schemars(transform = Hint::Secret)]
    token: String,
    /// The required audience. Any audience is accepted if omitted.
    #[serde(default)]
    client_id: String,
}
