//! Passes another client's HTTP request to the cluster.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use tonic::body::Body;
use tonic::metadata::MetadataMap;

use super::reply;
use crate::cluster::Route;
use crate::consistency::{CONSISTENCY, LAST_WRITE, number};
use crate::retry::Replay;
use crate::{Client, Error, ErrorCode, ReadLevel};

impl Client {
    /// Sends a request for `/v1/…` to the leader and returns the response, whatever its status. It
    /// adds the configured headers, but no token or namespace. It tries another node only if the
    /// request was certainly not executed.
    ///
    /// If the client allows stale reads and its nearest node serves them, that node gets the request.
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
        let last_write = &self.shared.last_write;
        if self.read_level() == ReadLevel::Linearizable {
            headers.entry(CONSISTENCY).or_insert(http::HeaderValue::from_static("linearizable"));
        }
        let revision_min = self.revision_min(self.read_level());
        if revision_min > number(&headers, LAST_WRITE).unwrap_or(0) {
            headers.insert(LAST_WRITE, revision_min.into());
        }
        let (route, failovers) = (self.write_route(), AtomicUsize::new(0));
        let failovers_max =
            if matches!(route, Route::Any) { self.shared.cluster.node_count() - 1 } else { 0 };
        self.call(route, Replay::Once, |channel| {
            let (method, headers) = (request.method().clone(), headers.clone());
            let body = Body::new(Full::new(request.body().clone()));
            // A replica that is cut off refuses what another node may serve.
            let fails_over = failovers.fetch_add(1, Ordering::Relaxed) < failovers_max;
            async move {
                let response = channel.rest.exchange(method, target, headers, body).await?;
                if !matches!(request.method().as_str(), "GET" | "HEAD" | "LIST" | "SCAN") {
                    last_write
                        .raise(number(response.headers(), "x-conclave-revision").unwrap_or(0));
                }
                match reply::error_code(response.headers()) {
                    Some(ErrorCode::Sealed | ErrorCode::NoLeader | ErrorCode::Quarantined) => {
                        Err(reply::error(&channel.rest.pool.connector.address, response).await)
                    }
                    Some(ErrorCode::Unavailable) if fails_over => {
                        Err(reply::error(&channel.rest.pool.connector.address, response).await)
                    }
                    _ => Ok(tonic::Response::new(response)),
                }
            }
        })
        .await
    }
}
