//! Passes another client's HTTP request to the cluster.

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use tonic::body::Body;
use tonic::metadata::MetadataMap;

use super::reply;
use crate::cluster::Route;
use crate::retry::Replay;
use crate::{Client, Error, ErrorCode};

impl Client {
    /// Sends a request for `/v1/…` to the leader and returns the response, whatever its status. It
    /// adds the configured headers, but no token or namespace. It tries another node only if the
    /// request was certainly not executed.
    pub async fn forward(&self, request: &Request<Bytes>) -> Result<Response<Incoming>, Error> {
        let target = request.uri().path_and_query().map(|target| target.as_str());
        let target = target.filter(|target| target.starts_with('/')).unwrap_or("/");
        let mut headers = MetadataMap::from_headers(request.headers().clone());
        self.headers().iter().for_each(|header| header.add_to(&mut headers));
        let mut headers = headers.into_headers();
        headers.remove(http::header::HOST);
        // This header requests error codes, but it also changes the responses of these paths.
        if !["/sys/seal-status", "/sys/storage/raft/snapshot"]
            .iter()
            .any(|path| target.contains(path))
        {
            headers.insert("x-conclave-client", http::HeaderValue::from_static(super::CLIENT));
        }
        self.call(Route::Leader, Replay::Once, |channel| {
            let (method, headers) = (request.method().clone(), headers.clone());
            let body = Body::new(Full::new(request.body().clone()));
            async move {
                let response = channel.rest.exchange(method, target, headers, body).await?;
                match reply::error_code(response.headers()) {
                    Some(ErrorCode::Sealed | ErrorCode::NoLeader | ErrorCode::Quarantined) => {
                        Err(reply::error(&channel.rest.0.1.address, response).await)
                    }
                    _ => Ok(tonic::Response::new(response)),
                }
            }
        })
        .await
    }
}
