//! `identity/oidc/token/:role`: a token that says who the caller is.

use serde_json::{Map, Value, json};

use super::claims::Template;
use super::key::KeyRecord;
use super::roles::RoleRecord;
use super::{config, jws, store};
use crate::call::Call;
use crate::namespaces::shown_id;
use crate::routes::Ask;
use crate::{Error, Response, identity};

pub(super) fn generate(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let name = ask.name().to_owned();
    let refuse = |text: String| Error::invalid(text);
    let role: Option<RoleRecord> = store::load(ask.tx, &name)?;
    let role = role.ok_or_else(|| refuse(format!("role {name:?} not found")))?;
    let key: Option<KeyRecord> = store::load(ask.tx, &role.key)?;
    let key = key.ok_or_else(|| refuse(format!("key {:?} not found", role.key)))?;
    if !key.allows(&role.client_id) {
        return Err(refuse(format!(
            "the key {:?} does not list the client ID of the role {name:?} as an allowed client ID",
            role.key
        )));
    }
    let holder = identity::holder(ask.tx, &ask.caller.record.entity_id)?;
    let holder = holder.ok_or_else(|| {
        refuse("no entity associated with the request's token; log in with an auth method".into())
    })?;
    // The key may have been told a shorter time since.
    let ttl_ms = role.ttl_ms.min(key.verification_ttl_ms);
    let issuer = config::issuer(ask.call, ask.core, ask.tx)?;
    let wall_ms = ask.core.wall_ms();
    let mut claims = Template::new(&role.template)?.fill(&holder.view, wall_ms);
    claims.extend(standard(ask.call, &issuer, holder.id(), &role.client_id, wall_ms, ttl_ms));
    let token = jws::sign(ask.tx, &key, &claims)?;
    let ttl = ttl_ms / 1000;
    Response::json(&json!({"client_id": role.client_id, "token": token, "ttl": ttl}))
}

/// What every token says. It comes last, so that no template can say otherwise.
pub(super) fn standard(
    call: &Call<'_>,
    issuer: &str,
    subject: &str,
    audience: &str,
    wall_ms: u64,
    ttl_ms: u64,
) -> Map<String, Value> {
    let claims: [(&str, Value); 6] = [
        ("iss", issuer.into()),
        ("namespace", shown_id(&call.place.namespace.id).into()),
        ("sub", subject.into()),
        ("aud", audience.into()),
        ("iat", (wall_ms / 1000).into()),
        ("exp", (wall_ms.saturating_add(ttl_ms) / 1000).into()),
    ];
    claims.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
