//! `sys/storage/raft/{remove-peer,promote,demote}`: membership changes.

use conclave_kernel::router::Context;
use conclave_kernel::{Error, Response};
use conclave_mount::fields::Object;
use conclave_mount::{BodyFields, word};
use serde::Deserialize;

pub(crate) async fn remove(cx: &mut Context<'_>) -> Result<Response, Error> {
    cx.kernel.operator.remove_member(server_id(cx)?).await?;
    Ok(Response::empty())
}

pub(crate) async fn promote(cx: &mut Context<'_>) -> Result<Response, Error> {
    cx.kernel.operator.promote_member(server_id(cx)?).await?;
    Ok(Response::empty())
}

pub(crate) async fn demote(cx: &mut Context<'_>) -> Result<Response, Error> {
    cx.kernel.operator.demote_member(server_id(cx)?).await?;
    Ok(Response::empty())
}

fn server_id(cx: &Context<'_>) -> Result<String, Error> {
    let Object(Body { server_id }) = cx.request.parse()?;
    if server_id.is_empty() {
        return Err(Error::invalid("'server_id' is required: the name or Raft ID of a member"));
    }
    Ok(server_id)
}

pub(crate) const MEMBER: BodyFields =
    BodyFields::of::<Body>(&[word("server_id", "The member's name or Raft ID.").required()]);

#[derive(Deserialize)]
struct Body {
    #[serde(default)]
    server_id: String,
}
