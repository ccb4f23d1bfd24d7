//! Token lookup.

use std::sync::Arc;

use conclave_kernel::identity::{self, Identity};
use conclave_kernel::router::Context;
use conclave_kernel::tokens::{self, TokenRecord};
use conclave_kernel::{Error, ErrorCode, Response};
use conclave_mount::fields::{Object, present};
use conclave_mount::{BodyFields, word};
use serde::Deserialize;

use crate::view::LookupView;

/// The token in the body or in a read's query, or the caller's own where none is named. An empty one and `null` are
/// refused: who checks what somebody else has handed in must not be shown its own for it.
pub(crate) fn any(cx: &mut Context<'_>) -> Result<Response, Error> {
    let Object(TokenBody { token }) = cx.request.parse()?;
    let asked = cx.request.query.get("token");
    let Some(text) = token.or_else(|| asked.cloned()) else { return own(cx) };
    let (_, record) = find(cx, &text)?.ok_or_else(bad_token)?;
    show(cx, &text, &record)
}

/// The caller's own, as it is after this use of it.
pub(crate) fn own(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (text, record) = (cx.token()?.expose(), &cx.caller()?.record);
    let identity = cx.call.permit.identity().map(Arc::as_ref);
    let mut view = view(cx, text, record, identity)?;
    view.num_uses = match view.num_uses {
        0 => 0,
        // 0 would say that there is no end to them.
        1 => -1,
        uses => uses - 1,
    };
    Response::json(&view)
}

/// The token of the accessor in the body.
pub(crate) fn by_accessor(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (_, record) = find_accessor_in_body(cx)?;
    show(cx, "", &record)
}

fn show(cx: &mut Context<'_>, text: &str, record: &TokenRecord) -> Result<Response, Error> {
    let identity = identity::resolve(cx.tx, &record.entity_id)?;
    Response::json(&view(cx, text, record, identity.as_ref())?)
}

/// With the namespace that it was made in, unless that is the root: clients go on there.
fn view<'a>(
    cx: &mut Context<'_>,
    text: &'a str,
    record: &'a TokenRecord,
    identity: Option<&'a Identity>,
) -> Result<LookupView<'a>, Error> {
    let namespaces = cx.kernel.namespaces.at(cx.tx)?;
    let mut view = LookupView::new(text, record, identity, cx.kernel.wall_time(cx.call.now_ms));
    view.namespace_path = namespaces.path_of(record.namespace()?).map(str::to_owned);
    view.orphan |= tokens::has_lost_parent(cx.tx, record)?;
    Ok(view)
}

/// The `token` of the body, which must be there.
pub(crate) fn token_in_body(cx: &Context<'_>) -> Result<String, Error> {
    let Object(TokenBody { token }) = cx.request.parse()?;
    token.filter(|token| !token.is_empty()).ok_or_else(|| Error::invalid("missing token ID"))
}

/// Finds a valid token of this namespace.
pub fn find(cx: &mut Context<'_>, text: &str) -> Result<Option<([u8; 32], TokenRecord)>, Error> {
    let found = tokens::find(&cx.kernel.barrier, cx.tx, text)?;
    let Some((hash, record)) = found.filter(|(_, record)| record.is_of(cx.tx)) else {
        return Ok(None);
    };
    Ok(tokens::is_valid(cx.tx, &record, cx.call.now_ms)?.then_some((hash, record)))
}

/// A token that lives, by the `accessor` of the body.
pub(crate) fn find_accessor_in_body(
    cx: &mut Context<'_>,
) -> Result<([u8; 32], TokenRecord), Error> {
    let accessor = accessor_in_body(cx)?;
    find_accessor(cx, &accessor)
}

/// The `accessor` of the body, which must be there.
pub(crate) fn accessor_in_body(cx: &Context<'_>) -> Result<String, Error> {
    let Object(AccessorBody { accessor }) = cx.request.parse()?;
    accessor
        .filter(|accessor| !accessor.is_empty())
        .ok_or_else(|| Error::invalid("missing accessor"))
}

/// Finds a valid token of this namespace by its accessor.
pub fn find_accessor(
    cx: &mut Context<'_>,
    accessor: &str,
) -> Result<([u8; 32], TokenRecord), Error> {
    let found = find_accessor_anywhere(cx, accessor)?;
    found.filter(|(_, record)| record.is_of(cx.tx)).ok_or_else(invalid_accessor)
}

/// A token that lives, of whatever namespace.
pub(crate) fn find_accessor_anywhere(
    cx: &mut Context<'_>,
    accessor: &str,
) -> Result<Option<([u8; 32], TokenRecord)>, Error> {
    let found = tokens::find_by_accessor(&cx.kernel.barrier, cx.tx, accessor)?;
    let Some((hash, record)) = found else { return Ok(None) };
    Ok(tokens::is_valid(cx.tx, &record, cx.call.now_ms)?.then_some((hash, record)))
}

pub(crate) fn invalid_accessor() -> Error {
    Error::invalid("invalid accessor")
}

fn bad_token() -> Error {
    Error::new(ErrorCode::PermissionDenied, "bad token")
}

pub(crate) const TOKEN_OR_OWN: BodyFields =
    BodyFields::of::<TokenBody>(&[word("token", "The token. Defaults to the caller's.")]);

pub(crate) const TOKEN: BodyFields =
    BodyFields::of::<TokenBody>(&[word("token", "The token to act on.").required()]);

#[derive(Deserialize)]
struct TokenBody {
    #[serde(default, deserialize_with = "present")]
    token: Option<String>,
}

pub(crate) const ACCESSOR: BodyFields =
    BodyFields::of::<AccessorBody>(&[word("accessor", "The token's accessor.").required()]);

#[derive(Deserialize)]
struct AccessorBody {
    accessor: Option<String>,
}
