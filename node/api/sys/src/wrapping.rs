//! `sys/wrapping/…`: wrapping what a client sends, and opening what was wrapped.

use bytes::Bytes;
use conclave_mount::fields::Object;
use conclave_mount::{BodyFields, word};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use serde::Deserialize;
use serde_json::json;

use crate::control_group::{self, HeldRequest};
use crate::routes::{Anybody, Ask};
use crate::wrapping::{self, Closed};
use crate::{Error, Response, Token};

/// What was sent, for the pipeline to wrap.
pub(super) fn wrap(ask: &mut Ask<'_>) -> Result<Response, Error> {
    if ask.call.request.wrap.is_none() {
        return Err(Error::invalid("endpoint requires response wrapping to be used"));
    }
    let body = &ask.request.body;
    let data = if body.is_empty() { Bytes::from_static(b"{}") } else { body.clone() };
    Ok(Response { data: Some(data), ..Response::default() })
}

/// What a wrapping token opens, without opening it: whoever has the token may know.
pub(super) fn lookup(ask: Anybody<'_>) -> BoxFuture<'_, Result<Response, Error>> {
    ready(look(ask)).boxed()
}

fn look(ask: Anybody<'_>) -> Result<Response, Error> {
    let text = named(ask.request, ask.call.request.token.as_ref())?;
    let Closed { record, .. } = Closed::find(ask.core, ask.tx, &text, ask.call.now_ms)?;
    Response::json(&json!({
        "creation_path": record.path,
        "creation_time": ask.core.wall_time(ask.call.now_ms).format(record.created_ms),
        "creation_ttl": record.ttl_ms / 1000,
    }))
}

/// The answer itself, once.
pub(super) fn unwrap<'a>(ask: &'a mut Ask<'_>) -> BoxFuture<'a, Result<Response, Error>> {
    async move {
        let closed = find(ask)?;
        control_group::release(ask, &closed.record.accessor)?;
        closed.open(ask.core, ask.tx).await
    }
    .boxed()
}

/// Another token for the same answer, in place of this one.
pub(super) fn rewrap<'a>(ask: &'a mut Ask<'_>) -> BoxFuture<'a, Result<Response, Error>> {
    async move {
        let closed = find(ask)?;
        if HeldRequest::load(ask.core, ask.tx, &closed.record.accessor, ask.call.now_ms)?.is_some()
        {
            return Err(Error::invalid("a request that needs approval cannot be rewrapped"));
        }
        wrapping::rewrap(ask.core, ask.call, closed, ask.tx).await
    }
    .boxed()
}

fn find(ask: &mut Ask<'_>) -> Result<Closed, Error> {
    let text = named(ask.request, Some(ask.token))?;
    Closed::find(ask.core, ask.tx, &text, ask.call.now_ms)
}

/// The token in the body, else the caller's own.
fn named(request: &conclave_mount::Request, own: Option<&Token>) -> Result<String, Error> {
    let Object(TokenBody { token }) = request.parse()?;
    let token = token.filter(|token| !token.is_empty());
    let token = token.or_else(|| own.map(|own| own.expose().to_owned()));
    token.ok_or_else(wrapping::not_valid)
}

pub(super) const TOKEN: BodyFields = BodyFields::of::<TokenBody>(&[word(
    "token",
    "The wrapping token. Defaults to the request's token.",
)]);

#[derive(Deserialize)]
struct TokenBody {
    #[serde(default)]
    token: Option<String>,
}
