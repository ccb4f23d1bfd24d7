//! `sys/events/subscribe`: a WebSocket, or one line of JSON for each batch.

use std::convert::Infallible;

use bytes::Bytes;
use conclave_core::{Error, Operation, WatchBatch};
use futures::StreamExt;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, Request, Response};
use http_body_util::{Either, StreamBody};
use hyper::body::Frame;
use serde::Serialize;

use super::logical::named;
use super::web_socket::Handshake;
use super::{HttpDoor, require_method};
use crate::error::Refusal;
use crate::gateway::{AnswerBody, Peer};
use crate::head;
use crate::request_body::Inbound;
use crate::subscriptions::Subscriptions;

impl HttpDoor {
    /// Only the start of the stream counts among the requests in flight.
    pub(super) async fn subscribe(
        &self,
        path: &str,
        mut request: Request<Inbound>,
        peer: Peer,
    ) -> Result<Response<AnswerBody>, Refusal> {
        require_method(request.method(), &[Method::GET])?;
        let id = self.caller.service.make_request_id();
        let mut call =
            self.streaming_request(&id, Operation::Read, path, request.headers(), peer)?;
        call.query = head::query(request.uri())?;
        let subscriptions = Subscriptions::of(request.extensions())?;
        let handshake = Handshake::of(&mut request, &call)?;
        let (_, _permit) = self.read_body(request).await?;
        let batches = self.caller.service.watch(call).await;
        let batches =
            subscriptions.until_shutdown(batches.map_err(Refusal::from).map_err(named(&id))?);
        if let Some(handshake) = handshake {
            let source = format!("conclave://{}", self.caller.status().cluster_id);
            let (response, session) = handshake.accept(batches, source, self.ports.clone());
            subscriptions.set_web_socket(session);
            return Ok(response);
        }
        let frames = batches.map(|batch| Ok::<_, Infallible>(Frame::data(line(&batch))));
        let mut response =
            Response::new(Either::Right(tonic::body::Body::new(StreamBody::new(frames))));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
        // Tells nginx to pass each line on at once.
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        Ok(response)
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
