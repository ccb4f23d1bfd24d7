//! `sys/wrapping`: wrap, look up, unwrap and rewrap.

use bytes::Bytes;
use conclave_kernel::control_group::HeldRequest;
use conclave_kernel::endpoint::{Context, Endpoint, get, post};
use conclave_kernel::wrapping::{self, WrappingToken};
use conclave_kernel::{Error, Response, Token};
use conclave_mount::effects::{ALL, ROUTINE, SHOWS};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::control_groups;

pub(crate) fn routes() -> Vec<Endpoint> {
    vec![
        post("sys/wrapping/wrap", "Wrap data in a single-use wrapping token.", wrap)
            .does(ROUTINE.secret(ALL))
            .read_only()
            .body::<Map<String, Value>>(),
        get("sys/wrapping/lookup", "Look up a wrapping token's creation path and TTL.", lookup_own)
            .does(SHOWS)
            .public(),
        post("sys/wrapping/lookup", "Look up a wrapping token's creation path and TTL.", lookup)
            .does(SHOWS.secret(&["token"]))
            .read_only()
            .public(),
        post("sys/wrapping/unwrap", "Unwrap a wrapped response.", unwrap)
            .does(ROUTINE.secret(ALL))
            .removes(),
        post("sys/wrapping/rewrap", "Move a wrapped response to a new wrapping token.", rewrap)
            .does(ROUTINE.secret(ALL)),
    ]
}

/// Echoes the body for the pipeline to wrap.
fn wrap(cx: &mut Context<'_>) -> Result<Response, Error> {
    if cx.call.request.wrap.is_none() {
        return Err(Error::invalid("endpoint requires response wrapping to be used"));
    }
    let body = &cx.request.body;
    let data = if body.is_empty() { Bytes::from_static(b"{}") } else { body.clone() };
    Ok(Response { data: Some(data), ..Response::default() })
}

/// Describes a wrapping token without using it.
fn lookup(cx: &mut Context<'_>, body: TokenBody) -> Result<Response, Error> {
    let text = requested_token(body, cx.call.request.token.as_ref())?;
    let WrappingToken { record, .. } =
        WrappingToken::find(cx.kernel, cx.tx, &text, cx.call.now_ms)?;
    Response::json(&json!({
        "creation_path": record.path,
        "creation_time": cx.kernel.wall_time(cx.call.now_ms).format(record.created_ms),
        "creation_ttl": record.ttl_ms / 1000,
    }))
}

/// A GET ignores a token in its query.
fn lookup_own(cx: &mut Context<'_>) -> Result<Response, Error> {
    lookup(cx, TokenBody { token: None })
}

async fn unwrap(cx: &mut Context<'_>, body: TokenBody) -> Result<Response, Error> {
    let wrapped = find(cx, body)?;
    control_groups::release(cx, &wrapped.record.accessor)?;
    wrapped.open_for(cx.kernel, cx.call, cx.tx).await
}

async fn rewrap(cx: &mut Context<'_>, body: TokenBody) -> Result<Response, Error> {
    let wrapped = find(cx, body)?;
    if HeldRequest::load(cx.kernel, cx.tx, &wrapped.record.accessor, cx.call.now_ms)?.is_some() {
        return Err(Error::invalid("a request that needs approval cannot be rewrapped"));
    }
    wrapping::rewrap(cx.kernel, cx.call, wrapped, cx.tx).await
}

fn find(cx: &mut Context<'_>, body: TokenBody) -> Result<WrappingToken, Error> {
    let text = requested_token(body, Some(cx.token()?))?;
    WrappingToken::find(cx.kernel, cx.tx, &text, cx.call.now_ms)
}

/// The token in the body, else the caller's own.
fn requested_token(TokenBody { token }: TokenBody, own: Option<&Token>) -> Result<String, Error> {
    let token = token.filter(|token| !token.is_empty());
    let token = token.or_else(|| own.map(|own| own.expose().to_owned()));
    token.ok_or_else(wrapping::not_valid)
}

#[derive(Deserialize, JsonSchema)]
struct TokenBody {
    /// The wrapping token. Defaults to the request's token.
    token: Option<String>,
}
