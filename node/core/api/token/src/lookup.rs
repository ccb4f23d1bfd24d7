//! Token lookup.

use std::sync::Arc;

use conclave_kernel::endpoint::Context;
use conclave_kernel::identity::{self, Identity};
use conclave_kernel::tokens::{self, TokenRecord};
use conclave_kernel::{Error, ErrorCode, Response, errors};
use conclave_mount::Hint;
use conclave_mount::fields::{Object, present};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::view::LookupView;

/// Looks up the token in the body or query, by default the caller's. An empty or `null` token is
/// rejected, so a service that validates a client's token never gets its own instead.
pub(crate) fn any(cx: &mut Context<'_>) -> Result<Response, Error> {
    let Object(LookupBody { token }) = cx.request.parse()?;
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

/// Lets a cache check a client's token. The route is public, so it needs no policy and spends no use.
pub(crate) fn own_status(cx: &mut Context<'_>) -> Result<Response, Error> {
    let call = cx.call;
    cx.sent_token_acl(&call.location.namespace)?;
    let text = call.request.token.as_ref().ok_or_else(errors::permission_denied)?.expose();
    let found = tokens::find(&cx.kernel.barrier, cx.tx, text)?;
    let (_, record) = found.ok_or_else(errors::permission_denied)?;
    let expires_in_ms =
        (record.expires_ms > 0).then(|| record.expires_ms.saturating_sub(call.now_ms));
    Response::json(&StatusView { expires_in_ms, num_uses: record.uses_left })
}

#[derive(Serialize)]
struct StatusView {
    expires_in_ms: Option<u64>,
    num_uses: u64,
}

pub(crate) fn by_accessor(cx: &mut Context<'_>, body: AccessorBody) -> Result<Response, Error> {
    let (_, record) = find_accessor(cx, &body.accessor()?)?;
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

/// Finds a valid token of this namespace.
pub fn find(cx: &mut Context<'_>, text: &str) -> Result<Option<([u8; 32], TokenRecord)>, Error> {
    let now_ms = cx.call.now_ms;
    find_at(cx, text, now_ms)
}

/// Finds a token of this namespace that is valid at `now_ms`.
pub(crate) fn find_at(
    cx: &mut Context<'_>,
    text: &str,
    now_ms: u64,
) -> Result<Option<([u8; 32], TokenRecord)>, Error> {
    let found = tokens::find(&cx.kernel.barrier, cx.tx, text)?;
    let Some((hash, record)) = found.filter(|(_, record)| record.is_of(cx.tx)) else {
        return Ok(None);
    };
    Ok(tokens::is_valid(cx.tx, &record, now_ms)?.then_some((hash, record)))
}

/// Finds a valid token of this namespace by its accessor.
pub fn find_accessor(
    cx: &mut Context<'_>,
    accessor: &str,
) -> Result<([u8; 32], TokenRecord), Error> {
    let now_ms = cx.call.now_ms;
    let found = find_accessor_anywhere(cx, accessor, now_ms)?;
    found.filter(|(_, record)| record.is_of(cx.tx)).ok_or_else(invalid_accessor)
}

/// Finds a token in any namespace that is valid at `now_ms`.
pub(crate) fn find_accessor_anywhere(
    cx: &mut Context<'_>,
    accessor: &str,
    now_ms: u64,
) -> Result<Option<([u8; 32], TokenRecord)>, Error> {
    let found = tokens::find_by_accessor(&cx.kernel.barrier, cx.tx, accessor)?;
    let Some((hash, record)) = found else { return Ok(None) };
    Ok(tokens::is_valid(cx.tx, &record, now_ms)?.then_some((hash, record)))
}

pub(crate) fn invalid_accessor() -> Error {
    Error::invalid("invalid accessor")
}

fn bad_token() -> Error {
    Error::new(ErrorCode::PermissionDenied, "bad token")
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct LookupBody {
    /// The token. Defaults to the caller's.
    #[serde(default, deserialize_with = "present")]
    #[schemars(transform = Hint::Secret)]
    token: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct TokenBody {
    /// The token to act on.
    #[serde(default, deserialize_with = "present")]
    #[schemars(required, !default)]
    #[schemars(transform = Hint::Secret)]
    token: Option<String>,
}

impl TokenBody {
    pub(crate) fn token(self) -> Result<String, Error> {
        let token = self.token.filter(|token| !token.is_empty());
        token.ok_or_else(|| Error::invalid("missing token ID"))
    }
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct AccessorBody {
    /// The token's accessor.
    #[schemars(required)]
    accessor: Option<String>,
}

impl AccessorBody {
    pub(crate) fn accessor(self) -> Result<String, Error> {
        let accessor = self.accessor.filter(|accessor| !accessor.is_empty());
        accessor.ok_or_else(|| Error::invalid("missing accessor"))
    }
}
