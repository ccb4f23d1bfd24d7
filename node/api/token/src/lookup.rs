//! Showing tokens.

use std::sync::Arc;

use conclave_mount::fields::{Object, present};
use conclave_mount::{BodyFields, word};
use serde::Deserialize;

use super::view::LookupView;
use crate::identity::Holder;
use crate::routes::Ask;
use crate::token::{self, TokenRecord};
use crate::{Error, ErrorCode, Response, identity};

/// The token in the body or in a read's query, or the caller's own where none is named. An empty one and `null` are
/// refused: who checks what somebody else has handed in must not be shown its own for it.
pub(super) fn any(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let Object(TokenBody { token }) = ask.request.parse()?;
    let asked = ask.request.query.get("token");
    let Some(text) = token.or_else(|| asked.cloned()) else { return own(ask) };
    let (_, record) = find(ask, &text)?.ok_or_else(bad_token)?;
    show(ask, &text, &record)
}

/// The caller's own, as it is after this use of it.
pub(super) fn own(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let (text, record) = (ask.token.expose(), &ask.caller.record);
    let holder = ask.call.permit.holder().map(Arc::as_ref);
    let mut view = view(ask, text, record, holder)?;
    view.num_uses = match view.num_uses {
        0 => 0,
        // 0 would say that there is no end to them.
        1 => -1,
        uses => uses - 1,
    };
    Response::json(&view)
}

/// The token of the accessor in the body.
pub(super) fn by_accessor(ask: &mut Ask<'_>) -> Result<Response, Error> {
    let (_, record) = find_accessor_in_body(ask)?;
    show(ask, "", &record)
}

fn show(ask: &mut Ask<'_>, text: &str, record: &TokenRecord) -> Result<Response, Error> {
    let holder = identity::holder(ask.tx, &record.entity_id)?;
    Response::json(&view(ask, text, record, holder.as_ref())?)
}

/// With the namespace that it was made in, unless that is the root: clients go on there.
fn view<'a>(
    ask: &mut Ask<'_>,
    text: &'a str,
    record: &'a TokenRecord,
    holder: Option<&'a Holder>,
) -> Result<LookupView<'a>, Error> {
    let namespaces = ask.core.namespaces.at(ask.tx)?;
    let mut view = LookupView::new(text, record, holder, ask.core.wall_time(ask.call.now_ms));
    view.namespace_path = namespaces.path_of(record.namespace()?).map(str::to_owned);
    view.orphan |= token::has_lost_parent(ask.tx, record)?;
    Ok(view)
}

/// The `token` of the body, which must be there.
pub(super) fn token_in_body(ask: &Ask<'_>) -> Result<String, Error> {
    let Object(TokenBody { token }) = ask.request.parse()?;
    token.filter(|token| !token.is_empty()).ok_or_else(|| Error::invalid("missing token ID"))
}

/// A token of this namespace that lives, by its text.
pub(crate) fn find(
    ask: &mut Ask<'_>,
    text: &str,
) -> Result<Option<([u8; 32], TokenRecord)>, Error> {
    let found = token::find(&ask.core.barrier, ask.tx, text)?;
    let Some((hash, record)) = found.filter(|(_, record)| record.is_of(ask.tx)) else {
        return Ok(None);
    };
    Ok(token::lives(ask.tx, &record, ask.call.now_ms)?.then_some((hash, record)))
}

/// A token that lives, by the `accessor` of the body.
pub(super) fn find_accessor_in_body(ask: &mut Ask<'_>) -> Result<([u8; 32], TokenRecord), Error> {
    let accessor = accessor_in_body(ask)?;
    find_accessor(ask, &accessor)
}

/// The `accessor` of the body, which must be there.
pub(super) fn accessor_in_body(ask: &Ask<'_>) -> Result<String, Error> {
    let Object(AccessorBody { accessor }) = ask.request.parse()?;
    accessor
        .filter(|accessor| !accessor.is_empty())
        .ok_or_else(|| Error::invalid("missing accessor"))
}

/// A token of this namespace that lives, by its accessor.
pub(crate) fn find_accessor(
    ask: &mut Ask<'_>,
    accessor: &str,
) -> Result<([u8; 32], TokenRecord), Error> {
    let found = find_accessor_anywhere(ask, accessor)?;
    found.filter(|(_, record)| record.is_of(ask.tx)).ok_or_else(invalid_accessor)
}

/// A token that lives, of whatever namespace.
pub(super) fn find_accessor_anywhere(
    ask: &mut Ask<'_>,
    accessor: &str,
) -> Result<Option<([u8; 32], TokenRecord)>, Error> {
    let found = token::find_by_accessor(&ask.core.barrier, ask.tx, accessor)?;
    let Some((hash, record)) = found else { return Ok(None) };
    Ok(token::lives(ask.tx, &record, ask.call.now_ms)?.then_some((hash, record)))
}

pub(super) fn invalid_accessor() -> Error {
    Error::invalid("invalid accessor")
}

fn bad_token() -> Error {
    Error::new(ErrorCode::PermissionDenied, "bad token")
}

pub(super) const TOKEN_OR_OWN: BodyFields =
    BodyFields::of::<TokenBody>(&[word("token", "The token. Defaults to the caller's.")]);

pub(super) const TOKEN: BodyFields =
    BodyFields::of::<TokenBody>(&[word("token", "The token to act on.").required()]);

#[derive(Deserialize)]
struct TokenBody {
    #[serde(default, deserialize_with = "present")]
    token: Option<String>,
}

pub(super) const ACCESSOR: BodyFields =
    BodyFields::of::<AccessorBody>(&[word("accessor", "The token's accessor.").required()]);

#[derive(Deserialize)]
struct AccessorBody {
    accessor: Option<String>,
}
