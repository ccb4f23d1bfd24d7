//! An HTTP/1.1 server on a TCP or Unix socket, for the API proxy and the Docker plugin.

mod socket;
mod tls;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use http_body_util::{BodyExt, Either, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tracing::{error, warn};

pub(crate) use self::socket::Address;
use self::socket::{Socket, Stream};
pub(crate) use self::tls::Tls;
use crate::Error;
use crate::time::{self, Task};

pub(crate) type Request = http::Request<Bytes>;
pub(crate) type Response = http::Response<Either<Full<Bytes>, Incoming>>;

pub(crate) trait Handler: Send + Sync + 'static {
    fn body_bytes_max(&self) -> usize;
    fn handle(&self, request: Request) -> impl Future<Output = Response> + Send;
}

/// A running server.
pub(crate) struct Listener {
    tls: Option<Tls>,
    state: watch::Sender<State>,
    _task: Task,
}

struct State {
    acceptor: Option<TlsAcceptor>,
    is_closing: bool,
}

impl Listener {
    pub(crate) fn start(
        address: Address,
        tls: Option<Tls>,
        handler: impl Handler,
    ) -> Result<Self, Error> {
        let acceptor = tls.as_ref().map(Tls::load).transpose()?;
        let (state, receiver) = watch::channel(State { acceptor, is_closing: false });
        let task = Task::spawn(accept(address.bind()?, Arc::new(handler), receiver));
        Ok(Self { tls, state, _task: task })
    }

    /// Reads the TLS files again.
    pub(crate) fn reload(&self) {
        match self.tls.as_ref().map(Tls::load).transpose() {
            Ok(acceptor) => self.state.send_modify(|state| state.acceptor = acceptor),
            Err(error) => error!("keeping the previous TLS certificate: {error}"),
        }
    }

    /// Stops accepting connections and lets running requests finish.
    pub(crate) async fn close(self) {
        self.state.send_modify(|state| state.is_closing = true);
        time::within(DRAIN_TIME_MAX, self.state.closed()).await;
    }
}

async fn accept(socket: Socket, handler: Arc<impl Handler>, state: watch::Receiver<State>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            () = closing(&state) => return connections.detach_all(),
            Some(_) = connections.join_next() => {}
            accepted = socket.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, is_allowed)) => {
                    connections.spawn(serve(stream, is_allowed, handler.clone(), state.clone()));
                }
                Err(error) => {
                    warn!("cannot accept a connection: {error}");
                    time::sleep(Duration::from_millis(100)).await;
                }
            },
        }
    }
}

async fn serve(
    mut stream: Box<dyn Stream>,
    is_allowed: bool,
    handler: Arc<impl Handler>,
    state: watch::Receiver<State>,
) {
    let acceptor = state.borrow().acceptor.clone();
    if let Some(acceptor) = acceptor {
        let Some(Ok(tls)) = time::within(READ_TIME_MAX, acceptor.accept(stream)).await else {
            return;
        };
        stream = Box::new(tls);
    }
    let service = service_fn(move |request| respond(handler.clone(), is_allowed, request));
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).keep_alive(is_allowed);
    builder.header_read_timeout(if is_allowed { IDLE_TIME_MAX } else { READ_TIME_MAX });
    let mut stream = BufReader::new(stream);
    let is_http2 = tokio::select! {
        start = time::within(READ_TIME_MAX, stream.fill_buf()) => match start {
            Some(Ok(start)) => start.starts_with(b"PRI "),
            _ => return,
        },
        () = closing(&state) => return,
    };
    if is_http2 {
        // hyper would close silently. A response makes the SDK fall back from gRPC.
        let _ = stream.write_all(b"HTTP/1.1 505 HTTP Version Not Supported\r\n\r\n").await;
        let _ = stream.shutdown().await;
        return;
    }
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        _ = connection.as_mut() => return,
        () = closing(&state) => connection.as_mut().graceful_shutdown(),
    }
    let _ = connection.await;
}

async fn closing(state: &watch::Receiver<State>) {
    let _ = state.clone().wait_for(|state| state.is_closing).await;
}

async fn respond(
    handler: Arc<impl Handler>,
    is_allowed: bool,
    request: http::Request<Incoming>,
) -> Result<Response, Infallible> {
    if !is_allowed {
        return Ok(error(StatusCode::FORBIDDEN, "this local user may not use the socket"));
    }
    let ((head, body), limit) = (request.into_parts(), handler.body_bytes_max());
    let body = match time::within(READ_TIME_MAX, Limited::new(body, limit).collect()).await {
        Some(Ok(body)) => body.to_bytes(),
        Some(Err(cause)) if cause.is::<LengthLimitError>() => {
            let message = format!("the request body exceeds {limit} bytes");
            return Ok(error(StatusCode::PAYLOAD_TOO_LARGE, &message));
        }
        _ => return Ok(error(StatusCode::BAD_REQUEST, "the request body is incomplete")),
    };
    Ok(handler.handle(Request::from_parts(head, body)).await)
}

pub(crate) fn response(status: StatusCode, media_type: &'static str, body: String) -> Response {
    let mut response = Response::new(Either::Left(body.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

pub(crate) fn ok(body: &Value) -> Response {
    response(StatusCode::OK, JSON, body.to_string())
}

pub(crate) fn error(status: StatusCode, message: &str) -> Response {
    response(status, JSON, json!({"errors": [message]}).to_string())
}

pub(crate) const JSON: &str = "application/json";

const CONNECTIONS_MAX: usize = 4096;
const READ_TIME_MAX: Duration = Duration::from_secs(30);
const IDLE_TIME_MAX: Duration = Duration::from_secs(300);
const DRAIN_TIME_MAX: Duration = Duration::from_secs(5);
