//! `sys/events/subscribe`: a WebSocket, or one line of JSON for each batch.

use std::convert::Infallible;

use bytes::Bytes;
use futures::StreamExt;
use http::{Method, Request, Response};
use http_body_util::StreamBody;
use hyper::body::Frame;
use serde::Serialize;
use tonic::body::Body;

use super::logical::with_request_id;
use super::web_socket::Handshake;
use super::{HttpApi, require_method, unbuffered_response};
use crate::core::{Error, Operation, WatchBatch};
use crate::error::ApiError;
use crate::gateway::{Peer, ResponseBody};
use crate::head;
use crate::request_body::RequestBody;
use crate::subscriptions::Subscriptions;

impl HttpApi {
    /// Only the start of the stream counts among the requests in flight.
    pub(super) async fn subscribe(
        &self,
        path: &str,
        mut request: Request<RequestBody>,
        peer: Peer,
    ) -> Result<Response<ResponseBody>, ApiError> {
        require_method(request.method(), &[Method::GET])?;
        let id = self.dispatcher.service.make_request_id();
        let mut call =
            self.streaming_request(&id, Operation::Read, path, request.headers(), peer)?;
        call.query = head::query(request.uri())?;
        let subscriptions = Subscriptions::of(request.extensions())?;
        let handshake = Handshake::of(&mut request, &call)?;
        let (_, _permit) = self.read_body(request).await?;
        let batches = self.dispatcher.service.watch(call).await;
        let batches = subscriptions
            .until_shutdown(batches.map_err(ApiError::from).map_err(with_request_id(&id))?);
        if let Some(handshake) = handshake {
            let source = format!("conclave://{}", self.dispatcher.status().cluster_id);
            let (response, session) = handshake.accept(batches, source, self.ports.clone());
            subscriptions.set_web_socket(session);
            return Ok(response);
        }
        let frames = batches.map(|batch| Ok::<_, Infallible>(Frame::data(line(&batch))));
        Ok(unbuffered_response(Body::new(StreamBody::new(frames)), "application/x-ndjson"))
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum Line<'a> {
    Batch { epoch: u64, revision: u64, resync: bool, events: Vec<Event<'a>> },
    End { errors: [&'a str; 1] },
}

#[derive(Serialize)]
struct Event<'a> {
    revision: u64,
    r#type: &'a str,
    path: &'a str,
    operation: &'a str,
    version: u64,
}

fn line(batch: &Result<WatchBatch, Error>) -> Bytes {
    let line = match *batch {
        Ok(WatchBatch { epoch, revision, resync, ref events }) => {
            let events = events.iter().map(|event| Event {
                revision: event.revision,
                r#type: &event.event_type,
                path: &event.path,
                operation: event.operation(),
                version: event.version,
            });
            Line::Batch { epoch, revision, resync, events: events.collect() }
        }
        Err(ref error) => Line::End { errors: [&error.message] },
    };
    let mut json = serde_json::to_vec(&line).expect("strings and numbers serialize");
    json.push(b'\n');
    json.into()
}
