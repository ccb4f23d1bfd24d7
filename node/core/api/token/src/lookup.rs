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

/// Looks up the token in the body or query, by default the caller's. An empty or `null` token is
/// rejected, so a service that validates a client's token never gets its own instead.
pub(crate) fn any(cx: &mut Context<'_>) -> Result<Response, Error> {
    let Object(TokenBody { token }) = cx.request.parse()?;
    let requested = cx.request.query.get("token");
    let Some(text) = token.or_else(|| requested.cloned()) else { return own(cx) };
    let (_, record) = find(cx, &text)?.ok_or_else(bad_token)?;
    show(cx, &text, &record)
}

/// The use count already reflects this request.
pub(crate) fn own(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (text, record) = (cx.token()?.expose(), &cx.caller()?.record);
    let identity = cx.call.permit.identity().map(Arc::as_ref);
    let mut view = view(cx, text, record, identity)?;
    view.num_uses = match view.num_uses {
        0 => 0,
        // 0 would mean unlimited uses.
        1 => -1,
        uses => uses - 1,
    };
    Response::json(&view)
}

pub(crate) fn by_accessor(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (_, record) = find_accessor_in_body(cx)?;
    show(cx, "", &record)
}

fn show(cx: &mut Context<'_>, text: &str, record: &TokenRecord) -> Result<Response, Error> {
    let identity = identity::resolve(cx.tx, &record.entity_id)?;
    Response::json(&view(cx, text, record, identity.as_ref())?)
}

/// Includes the token's namespace, unless it is the root. Clients use it for later requests.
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

pub(crate) fn find_accessor_in_body(
    cx: &mut Context<'_>,
) -> Result<([u8; 32], TokenRecord), Error> {
    let accessor = accessor_in_body(cx)?;
    find_accessor(cx, &accessor)
}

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

/// Finds a valid token in any namespace.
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
