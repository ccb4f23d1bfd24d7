//! `SaveSnapshot` and `RestoreSnapshot`: backups as streams of messages.

use std::io;

use bytes::Bytes;
use conclave_core::Operation;
use conclave_proto::v1::restore_snapshot_part::Part;
use conclave_proto::v1::{
    RestoreSnapshotPart, RestoreSnapshotResponse, RestoreSnapshotStart, SnapshotBytes,
};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Frame;
use serde::Deserialize;
use tonic::body::Body;
use tonic::{Response, Status, Streaming};

use super::Handlers;
use super::context::{Ask, Context, parse_data};
use crate::admission::broken;
use crate::error::Refusal;
use crate::request_body::Inbound;

/// What `SaveSnapshot` answers.
type Saved = BoxStream<'static, Result<SnapshotBytes, Status>>;

pub(super) async fn save(handlers: &Handlers, context: Context) -> Result<Response<Saved>, Status> {
    let ask = Ask::new(Operation::Read, "sys/storage/raft/snapshot".to_owned());
    let (request, permit) = handlers.request(context, ask)?;
    let bytes = handlers.caller.save(request, permit).await?;
    let messages = bytes.map(|part| match part {
        Ok(data) => Ok(SnapshotBytes { data }),
        Err(error) => {
            Err(Refusal::internal(&format!("the backup was interrupted: {error}")).into())
        }
    });
    Ok(Response::new(messages.boxed()))
}

/// The messages of a restore, once the first is there. That is read before the caller is admitted, and outside the
/// budget of bodies, so it may be no longer than a start.
pub(super) async fn started(mut body: Inbound) -> Result<Body, Refusal> {
    let mut begun = Vec::new();
    while !holds_a_message(&begun)? {
        let frame = body.frame().await.ok_or_else(no_start)?.map_err(|_| broken())?;
        begun.extend_from_slice(frame.data_ref().ok_or_else(no_start)?);
    }
    let frames = stream::iter([Ok(Frame::data(Bytes::from(begun)))]).chain(BodyStream::new(body));
    Ok(Body::new(StreamBody::new(frames)))
}

/// Before each message stand a flag and its length.
fn holds_a_message(bytes: &[u8]) -> Result<bool, Refusal> {
    let Some((&[_flag, length @ ..], message)) = bytes.split_first_chunk::<5>() else {
        return Ok(false);
    };
    match u32::from_be_bytes(length) {
        START_BYTES_MAX.. => Err(no_start()),
        length => Ok(message.len() >= length as usize),
    }
}

pub(super) fn restore_path(force: bool) -> &'static str {
    if force { "sys/storage/raft/snapshot-force" } else { "sys/storage/raft/snapshot" }
}

pub(super) fn no_start() -> Refusal {
    Refusal::invalid("the first message of a restore must be 'start'")
}

pub(super) async fn restore(
    handlers: &Handlers,
    context: Context,
    mut parts: Streaming<RestoreSnapshotPart>,
) -> Result<Response<RestoreSnapshotResponse>, Status> {
    let Some(RestoreSnapshotPart { part: Some(Part::Start(RestoreSnapshotStart { force })) }) =
        parts.message().await?
    else {
        return Err(no_start().into());
    };
    let path = restore_path(force);
    let (request, permit) =
        handlers.request(context, Ask::new(Operation::Write, path.to_owned()))?;
    let bytes = parts.map(|message| match message {
        Ok(RestoreSnapshotPart { part: Some(Part::Data(data)) }) => Ok(data),
        Ok(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "a message contains no data")),
        Err(status) => Err(io::Error::other(status.message().to_owned())),
    });
    let response = handlers.caller.restore(request, force, bytes.boxed(), permit).await?;
    let Restored { epoch } = parse_data(response.data.as_ref())?;
    Ok(Response::new(RestoreSnapshotResponse { revision: response.revision, epoch }))
}

#[derive(Deserialize)]
struct Restored {
    epoch: u64,
}

/// A start has four.
const START_BYTES_MAX: u32 = 1 << 10;
