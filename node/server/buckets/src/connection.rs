//! Sends and retries the requests to one bucket.

use std::error::Error as StdError;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use conclave_cloud::{Cloud, Error, Exchange, Transport};
use conclave_mount::{ErrorCode, Network, TlsOptions};
use conclave_network::Transfer;
use conclave_ports::Ports;
use futures::future::{BoxFuture, FutureExt, TryFutureExt, ready};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};

use crate::services::{Services, Signer};

/// The HTTP client of one bucket.
#[derive(Clone)]
pub struct Connection {
    /// The bucket's URL, without a trailing slash.
    pub url: String,
    pub(crate) ports: Ports,
    signer: Arc<Signer>,
    credentials: Cloud,
    transfers: Cloud,
}

impl Connection {
    pub(crate) fn new(services: Services, url: &str, signer: Signer) -> Self {
        let Services { cloud: credentials, network, ports } = services;
        let transfers = Cloud::over(Transfers { network, ports: ports.clone() })
            .with_max_retries(0)
            .with_backoff(Duration::ZERO, BACKOFF_MAX);
        Self { url: url.to_owned(), ports, signer: Arc::new(signer), credentials, transfers }
    }

    pub(crate) fn is_s3(&self) -> bool {
        matches!(*self.signer, Signer::Aws(..))
    }

    /// Repeats one request until it succeeds, the server rejects it, or a limit is reached.
    pub(crate) async fn retry<T, E, F>(&self, attempt: impl Fn() -> F) -> Result<T, Error>
    where
        E: StdError + 'static,
        F: Future<Output = Result<T, E>>,
    {
        let (clock, mut retries) = (&self.ports.clock, 1..ATTEMPTS_MAX);
        let deadline = clock.monotonic() + REQUEST_TIME_MAX;
        let again = |error: &Error| {
            let again =
                is_transient(error) && clock.monotonic() < deadline && retries.next().is_some();
            if again {
                tracing::warn!(url = self.url, %error, "retrying a request to the backup storage");
            }
            again
        };
        let attempt = || attempt().map_err(|error| explain(&error));
        self.transfers.retry(WAIT_TIME_MAX, again, attempt).await
    }

    /// Adds a checksum and credentials to a request, and sends it once.
    pub(crate) async fn send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        if request.method() == Method::PUT {
            // All three services verify this header, and it satisfies S3's Object Lock. Some
            // S3-compatible services reject the newer `x-amz-checksum-*` headers.
            let checksum = BASE64_STANDARD.encode(Md5::digest(request.body()));
            let checksum = HeaderValue::try_from(checksum).map_err(http::Error::from)?;
            request.headers_mut().insert("content-md5", checksum);
        }
        Box::pin(self.signer.sign(&self.credentials, &mut request)).await?;
        Box::pin(self.transfers.send(request)).await
    }
}

fn is_transient(error: &Error) -> bool {
    error.is_throttling()
        || matches!(error.status, 408 | 500 | 502..)
        || TRANSIENT_CODES.contains(&error.code.as_str())
}

/// Finds our own error inside the library's, whose messages quote responses without redaction.
fn explain(error: &(dyn StdError + 'static)) -> Error {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    let ours = causes.find_map(|cause| cause.downcast_ref::<Error>()).cloned();
    ours.unwrap_or_else(|| no_response("the storage service returned a malformed response"))
}

fn no_response(message: &str) -> Error {
    let mut error = Error::other(message);
    error.code = NO_RESPONSE.to_owned();
    error
}

impl HttpConnector for Connection {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Connection {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head, body.collect().await?.to_bytes());
        match self.send(request).await {
            Ok(response) => Ok(response.map(Into::into)),
            Err(error) => Err(HttpError::new(HttpErrorKind::Unknown, error)),
        }
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").field("url", &self.url).finish_non_exhaustive()
    }
}

/// The node's network, with timeouts on lack of progress.
struct Transfers {
    network: Arc<dyn Network>,
    ports: Ports,
}

impl Transport for Transfers {
    fn http(&self, mut request: Request<Bytes>) -> Exchange<'_> {
        request.extensions_mut().insert(Transfer::new(SILENCE_MAX, REQUEST_TIME_MAX));
        Box::pin(async move {
            let response = self.network.http(request, &TlsOptions::default()).await;
            let mut response = response.map_err(|error| match error.code {
                ErrorCode::InvalidRequest => Error::other(error.message),
                _ => no_response(&error.message),
            })?;
            // S3 sends status 200 before it joins the parts, and reports a failure in the body.
            // A range of an object has status 206.
            let status = response.status();
            if status.is_success()
                && status != StatusCode::PARTIAL_CONTENT
                && String::from_utf8_lossy(response.body()).contains("</Error>")
            {
                *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
            }
            Ok(response)
        })
    }

    fn metadata(&self, _: Request<Bytes>) -> Exchange<'_> {
        ready(Err(Error::other("a transfer may not use a metadata service"))).boxed()
    }

    fn now_ms(&self) -> u64 {
        self.ports.clock.wall_ms()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        self.ports.clock.sleep(duration)
    }
}

/// Our error code for a failed connection or a malformed response.
const NO_RESPONSE: &str = "NoResponse";
/// The services send these with status 400, after a stalled or corrupted upload.
const TRANSIENT_CODES: [&str; 6] = [
    NO_RESPONSE,
    "RequestTimeout",
    "IncompleteBody",
    "BadDigest",
    "Md5Mismatch",
    "XAmzContentSHA256Mismatch",
];
#[doc(hidden)]
pub const ATTEMPTS_MAX: usize = 8;
const BACKOFF_MAX: Duration = Duration::from_secs(15);
/// The sum of the delays between attempts, which a server can extend with `Retry-After`.
const WAIT_TIME_MAX: Duration = Duration::from_secs(300);
#[doc(hidden)]
pub const SILENCE_MAX: Duration = Duration::from_secs(120);
/// Enough for a part at 3 KB/s.
pub const REQUEST_TIME_MAX: Duration = Duration::from_secs(30 * 60);
