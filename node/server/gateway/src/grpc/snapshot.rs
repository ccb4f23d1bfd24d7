//! `SaveSnapshot` and `RestoreSnapshot`: backups as streams of messages.

use std::io;

use bytes::Bytes;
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
use super::context::{Context, CoreCall, parse_data};
use crate::admission::malformed_body;
use crate::core::Operation;
use crate::error::ApiError;
use crate::request_body::RequestBody;

/// The response stream of `SaveSnapshot`.
type Saved = BoxStream<'static, Result<SnapshotBytes, Status>>;

pub(super) async fn save(handlers: &Handlers, context: Context) -> Result<Response<Saved>, Status> {
    let call = CoreCall::new(Operation::Read, "sys/storage/raft/snapshot".to_owned());
    let (request, permit) = handlers.request(context, call)?;
    let bytes = handlers.dispatcher.save(request.request, permit).await?;
    let messages = bytes.map(|part| match part {
        Ok(data) => Ok(SnapshotBytes { data }),
        Err(error) => {
            Err(ApiError::internal(&format!("the backup was interrupted: {error}")).into())
        }
    });
    Ok(Response::new(messages.boxed()))
}

/// Waits for the first message of a restore, and returns the body including that message. The
/// message is read before admission and outside the memory budget, so its size is limited to that
/// of a `start`.
pub(super) async fn await_start(mut body: RequestBody) -> Result<Body, ApiError> {
    let mut received = Vec::new();
    while !has_complete_message(&received)? {
        let frame = body.frame().await.ok_or_else(missing_start)?.map_err(|_| malformed_body())?;
        received.extend_from_slice(frame.data_ref().ok_or_else(missing_start)?);
    }
    let frames =
        stream::iter([Ok(Frame::data(Bytes::from(received)))]).chain(BodyStream::new(body));
    Ok(Body::new(StreamBody::new(frames)))
}

/// Whether `bytes` contain a complete gRPC message: a flag byte, a 4-byte length and the payload.
fn has_complete_message(bytes: &[u8]) -> Result<bool, ApiError> {
    let Some((&[_flag, length @ ..], message)) = bytes.split_first_chunk::<5>() else {
        return Ok(false);
    };
    match u32::from_be_bytes(length) {
        START_BYTES_MAX.. => Err(missing_start()),
        length => Ok(message.len() >= length as usize),
    }
}

pub(super) fn restore_path(force: bool) -> &'static str {
    if force { "sys/storage/raft/snapshot-force" } else { "sys/storage/raft/snapshot" }
}

pub(super) fn missing_start() -> ApiError {
    ApiError::invalid("the first message of a restore must be 'start'")
}

pub(super) async fn restore(
    handlers: &Handlers,
    context: Context,
    mut parts: Streaming<RestoreSnapshotPart>,
) -> Result<Response<RestoreSnapshotResponse>, Status> {
    let Some(RestoreSnapshotPart { part: Some(Part::Start(RestoreSnapshotStart { force })) }) =
        parts.message().await?
    else {
        return Err(missing_start().into());
    };
    let path = restore_path(force);
    let (request, permit) =
        handlers.request(context, CoreCall::new(Operation::Write, path.to_owned()))?;
    let bytes = parts.map(|message| match message {
        Ok(RestoreSnapshotPart { part: Some(Part::Data(data)) }) => Ok(data),
        Ok(_) => Err(io::Error::new(io::ErrorKind::InvalidData, "a message contains no data")),
        Err(status) => Err(io::Error::other(status.message().to_owned())),
    });
    let response =
        handlers.dispatcher.restore(request.request, force, bytes.boxed(), permit).await?;
    let Restored { epoch } = parse_data(response.data.as_ref())?;
    Ok(Response::new(RestoreSnapshotResponse { revision: response.revision, epoch }))
}

#[derive(Deserialize)]
struct Restored {
    epoch: u64,
}

/// A `start` message has only a few bytes.
const START_BYTES_MAX: u32 = 1 << 10;
