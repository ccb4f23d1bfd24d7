//! `sys/monitor`: the node's log as a stream of lines.

use std::convert::Infallible;

use conclave_core::Operation;
use futures::StreamExt;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, Request, Response};
use http_body_util::{Either, StreamBody};
use hyper::body::Frame;

use super::logical::named;
use super::{HttpDoor, require_method};
use crate::error::Refusal;
use crate::gateway::{AnswerBody, Peer};
use crate::head;
use crate::request_body::Inbound;

pub(super) const PATH: &str = "sys/monitor";

impl HttpDoor {
    /// The stream has no time limit, so it does not count among the requests in flight.
    pub(super) async fn monitor(
        &self,
        request: Request<Inbound>,
        peer: Peer,
    ) -> Result<Response<AnswerBody>, Refusal> {
        require_method(request.method(), &[Method::GET])?;
        let id = self.caller.service.make_request_id();
        let mut call =
            self.streaming_request(&id, Operation::Read, PATH, request.headers(), peer)?;
        call.query = head::query(request.uri())?;
        let (_, _permit) = self.read_body(request).await?;
        let lines = self.caller.service.monitor(call).await;
        let lines = lines.map_err(Refusal::from).map_err(named(&id))?;
        let body = StreamBody::new(lines.map(|line| Ok::<_, Infallible>(Frame::data(line))));
        let mut response = Response::new(Either::Right(tonic::body::Body::new(body)));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        // Tells nginx to pass each line on at once.
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
        Ok(response)
    }
}
