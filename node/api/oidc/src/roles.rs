//! `identity/oidc/role`: what tokens of a role say, and who they are for.

use conclave_mount::fields::{DurationMs, Object};
use conclave_mount::{BodyFields, word};
use futures::FutureExt;
use futures::future::BoxFuture;
use prost::Message;
use serde::{Deserialize, Serialize};

use super::key::DAY_MS;
use super::key_users::{self, User};
use super::store::{self, Named};
use super::{claims, keys};
use crate::routes::Ask;
use crate::{Error, Response, token};

/// A role as it is stored. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct RoleRecord {
    /// The name of the key that signs.
    #[prost(string, tag = "1")]
    pub(super) key: String,
    /// Who the tokens are for.
    #[prost(string, tag = "2")]
    pub(super) client_id: String,
    /// What they say beside; see [`claims`].
    #[prost(string, tag = "3")]
    pub(super) template: String,
    /// How long they live.
    #[prost(uint64, tag = "4")]
    pub(super) ttl_ms: u64,
}

impl Named for RoleRecord {
    const DIRECTORY: &'static str = "roles";
}

pub(super) fn list(ask: &mut Ask<'_>) -> Result<Response, Error> {
    store::list::<RoleRecord>(ask.tx)
}

pub(super) fn read(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let name = ask.name().to_owned();
    let role: RoleRecord = store::load(ask.tx, &name)?.ok_or_else(Error::not_found)?;
    Response::json(&RoleView {
        client_id: &role.client_id,
        key: &role.key,
        template: &role.template,
        ttl: role.ttl_ms / 1000,
    })
}

/// Changes what the body names; makes the role where it is not there yet.
pub(super) fn write<'a>(ask: &'a mut Ask<'_>) -> BoxFuture<'a, Result<Response, Error>> {
    async {
        let name = ask.name().to_owned();
        store::check_name(&name)?;
        let Object(body): Object<Body> = ask.request.parse()?;
        let before: Option<RoleRecord> = store::load(ask.tx, &name)?;
        let new = || RoleRecord { ttl_ms: DAY_MS, ..RoleRecord::default() };
        let mut role = before.clone().unwrap_or_else(new);
        body.apply(&mut role)?;
        let key = keys::ready(ask, &role.key).await?;
        let key = key.ok_or_else(|| Error::invalid(format!("cannot find key {:?}", role.key)))?;
        if role.ttl_ms > key.verification_ttl_ms {
            return Err(Error::invalid(
                "a role's token ttl cannot be longer than the verification_ttl of the key it \
                 references",
            ));
        }
        if role.client_id.is_empty() {
            role.client_id = token::make_base62(&ask.core.ports).to_string();
        }
        let before = before.as_ref().map(|before| before.key.as_str());
        key_users::note(ask.tx, User::Role, &name, before, Some(&role.key))?;
        store::put(ask.tx, &name, &role)?;
        Ok(Response::empty())
    }
    .boxed()
}

pub(super) fn delete(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let name = ask.name().to_owned();
    if let Some(role) = store::load::<RoleRecord>(ask.tx, &name)? {
        key_users::note(ask.tx, User::Role, &name, Some(&role.key), None)?;
        store::delete::<RoleRecord>(ask.tx, &name)?;
    }
    Ok(Response::empty())
}

pub(super) const ROLE: BodyFields = BodyFields::of::<Body>(&[
    word("key", "Name of the signing key. Required on creation."),
    word(
        "template",
        "Additional claims: JSON, optionally base64-encoded, with `{{…}}` placeholders.",
    ),
    word("client_id", "Audience of the tokens. Generated if omitted."),
    word("ttl", "TTL of the tokens."),
]);

#[derive(Deserialize)]
struct Body {
    key: Option<String>,
    template: Option<String>,
    client_id: Option<String>,
    ttl: Option<DurationMs>,
}

impl Body {
    fn apply(self, role: &mut RoleRecord) -> Result<(), Error> {
        if let Some(key) = self.key {
            role.key = key;
        }
        if role.key.is_empty() {
            return Err(Error::invalid("the key parameter is required"));
        }
        if let Some(template) = self.template {
            role.template = claims::decode(template)?;
        }
        if let Some(client_id) = self.client_id {
            role.client_id = client_id;
        }
        if let Some(DurationMs(ttl_ms)) = self.ttl {
            role.ttl_ms = ttl_ms;
        }
        Ok(())
    }
}

#[derive(Serialize)]
struct RoleView<'a> {
    client_id: &'a str,
    key: &'a str,
    template: &'a str,
    ttl: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The layout on disk.
    #[test]
    fn golden_layout() {
        let role =
            RoleRecord { key: "k".into(), client_id: "c".into(), template: "t".into(), ttl_ms: 4 };
        assert_eq!(hex::encode(role.encode_to_vec()), "0a016b1201631a01742004");
    }
}
