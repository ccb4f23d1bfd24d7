//! `sys/monitor`: the node's log as a stream of lines.

use std::convert::Infallible;

use futures::StreamExt;
use http::{Method, Request, Response};
use http_body_util::StreamBody;
use hyper::body::Frame;
use tonic::body::Body;

use super::logical::with_request_id;
use super::{HttpApi, require_method, unbuffered_response};
use crate::core::Operation;
use crate::error::ApiError;
use crate::gateway::{Peer, ResponseBody};
use crate::head;
use crate::request_body::RequestBody;

pub(super) const PATH: &str = "sys/monitor";

impl HttpApi {
    /// The stream has no time limit, so it does not count among the requests in flight.
    pub(super) async fn monitor(
        &self,
        request: Request<RequestBody>,
        peer: Peer,
    ) -> Result<Response<ResponseBody>, ApiError> {
        require_method(request.method(), &[Method::GET])?;
        let id = self.dispatcher.service.make_request_id();
        let mut call =
            self.streaming_request(&id, Operation::Read, PATH, request.headers(), peer)?;
        call.query = head::query(request.uri())?;
        let (_, _permit) = self.read_body(request).await?;
        let lines = self.dispatcher.service.monitor(call).await;
        let lines = lines.map_err(ApiError::from).map_err(with_request_id(&id))?;
        let body = StreamBody::new(lines.map(|line| Ok::<_, Infallible>(Frame::data(line))));
        Ok(unbuffered_response(Body::new(body), "text/plain; charset=utf-8"))
    }
}
