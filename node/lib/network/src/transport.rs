//! One HTTP/1.1 exchange on a connection of its own.

use std::error::Error;
use std::pin::pin;

use bytes::Bytes;
use conclave_base::{EngineError, TlsOptions};
use futures::future::{Either, select};
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use crate::footprint::structure_bytes;
use crate::tls::{TlsClientOptions, server_name};

/// The largest response body.
pub(crate) const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// The largest response head.
const HEAD_BYTES_MAX: usize = 128 << 10;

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
    Ok(Box::new(
        TlsConnector::from(TlsClientOptions::new(tls).build()?).connect(name, stream).await?,
    ))
}

/// Asks the proxy at the other end of `stream` for a tunnel to `authority`.
pub(crate) async fn tunnel(
    stream: Stream,
    authority: &str,
    credentials: Option<HeaderValue>,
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

/// Sends the request and reads the whole response. `charge` accounts for its memory as it arrives.
pub(crate) async fn send(
    stream: Stream,
    request: Request<Bytes>,
    mut charge: impl FnMut(usize) -> Result<(), EngineError>,
) -> Result<Response<Bytes>, Failure> {
    exchange(stream, request, |response| async move {
        let ((head, mut frames), mut body) = (response.into_parts(), Vec::new());
        // Frames are copied, because each keeps a whole read buffer alive.
        while let Some(frame) = frames.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            if body.len() + data.len() > RESPONSE_BYTES_MAX {
                let mib = RESPONSE_BYTES_MAX >> 20;
                return Err(format!("the response is larger than {mib} MiB").into());
            }
            // Once for the body, and once for the strings that are parsed from it.
            charge(2 * data.len())?;
            body.extend_from_slice(&data);
        }
        charge(structure_bytes(&body))?;
        Ok(Response::from_parts(head, body.into()))
    })
    .await
}

/// Drives the connection inside this future, so that dropping the future closes the socket.
async fn exchange<T, F: Future<Output = Result<T, Failure>>>(
    stream: Stream,
    request: Request<Bytes>,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> Result<T, Failure> {
    let mut http = hyper::client::conn::http1::Builder::new();
    let (mut sender, connection) =
        http.max_buf_size(HEAD_BYTES_MAX).handshake(TokioIo::new(stream)).await?;
    let response =
        pin!(async move { read(sender.send_request(request.map(Full::new)).await?).await });
    match select(response, Box::pin(connection.with_upgrades())).await {
        Either::Left((result, _)) => result,
        // The connection has passed on its data or its error.
        Either::Right((_, response)) => response.await,
    }
}
