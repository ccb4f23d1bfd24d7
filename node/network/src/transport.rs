//! One HTTP/1.1 exchange on a connection of its own.

use std::error::Error;
use std::pin::pin;

use bytes::Bytes;
use conclave_mount::TlsOptions;
use futures::future::{Either, select};
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::tls::{server_name, tls_config};

/// The largest response body.
pub(crate) const RESPONSE_BYTES_MAX: usize = 4 << 20;

pub(crate) type Failure = Box<dyn Error + Send + Sync>;
pub(crate) type Stream = Box<dyn Duplex>;

/// TCP, TLS or a tunnel through a proxy.
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Runs the TLS handshake.
pub(crate) async fn secure(
    stream: Stream,
    host: &str,
    tls: &TlsOptions,
) -> Result<Stream, Failure> {
    let name = server_name(if tls.server_name.is_empty() { host } else { &tls.server_name })?;
    Ok(Box::new(TlsConnector::from(tls_config(tls)?).connect(name, stream).await?))
}

/// Asks the proxy at the other end of `stream` for a tunnel to `authority`.
pub(crate) async fn tunnel(
    stream: Stream,
    authority: &str,
    credentials: Option<&HeaderValue>,
) -> Result<Stream, Failure> {
    let mut request = Request::connect(authority).header(HOST, authority);
    if let Some(credentials) = credentials {
        request = request.header(PROXY_AUTHORIZATION, credentials);
    }
    exchange(stream, request.body(Bytes::new())?, |response| async move {
        if !response.status().is_success() {
            return Err(format!("the proxy responded with {}", response.status()).into());
        }
        Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?)) as Stream)
    })
    .await
}

/// Sends the request and reads the whole response.
pub(crate) async fn send(
    stream: Stream,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, Failure> {
    exchange(stream, request, |response| async move {
        let (head, body) = response.into_parts();
        match Limited::new(body, RESPONSE_BYTES_MAX).collect().await {
            Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
            Err(error) if error.is::<LengthLimitError>() => {
                Err(format!("the response is larger than {} MiB", RESPONSE_BYTES_MAX >> 20).into())
            }
            Err(error) => Err(error),
        }
    })
    .await
}

/// Drives the connection inside this future, so that dropping the future closes the socket.
async fn exchange<T, F: Future<Output = Result<T, Failure>>>(
    stream: Stream,
    request: Request<Bytes>,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> Result<T, Failure> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let response =
        pin!(async move { read(sender.send_request(request.map(Full::new)).await?).await });
    match select(response, Box::pin(connection.with_upgrades())).await {
        Either::Left((result, _)) => result,
        // The connection has passed on its data or its error.
        Either::Right((_, response)) => response.await,
    }
}
