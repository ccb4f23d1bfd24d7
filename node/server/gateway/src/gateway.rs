//! Serves a connection, and passes each of its requests to the HTTP or gRPC API.

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use conclave_ports::Ports;
use futures::FutureExt;
use http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use http::{Method, Request, Response, StatusCode, Version};
use http_body_util::{Either, Full};
use hyper::body::{Body as _, Incoming};
use hyper::service::service_fn;
use hyper_util::server::conn::auto::Builder;
use tokio::sync::watch;

use crate::admission::Admission;
use crate::client::{CertificateHeader, Certificates};
use crate::config::{HEAD_BYTES_MAX, HEADERS_MAX, Limits};
use crate::disconnect_probe::DisconnectProbe;
use crate::dispatcher::Dispatcher;
use crate::error::ApiError;
use crate::grpc::GrpcApi;
use crate::guarded_io::{ConnectionState, GuardedIo};
use crate::http::HttpApi;
use crate::request_body::{Drainer, RequestBody, is_long};
use crate::runtime::{PortsExecutor, PortsTimer};
use crate::subscriptions::Subscriptions;
use crate::{GatewayConfig, Proxies, ResponseHeaders, Service, epoch};

/// The body of a response: buffered or streaming.
pub(crate) type ResponseBody = Either<Full<Bytes>, tonic::body::Body>;

/// The origin of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer {
    pub(crate) address: IpAddr,
    /// 0 if unknown.
    pub(crate) port: u16,
    pub(crate) tls: bool,
}

/// How a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// The connection carried at least one request.
    Used,
    /// The client sent no request, or violated the protocol.
    Wasted,
    /// A request was rejected with 429 and its body was left unread, so the client may still be
    /// sending. Keep the socket open for a while: closing it with unread data would reset the
    /// connection and discard the response.
    Unread,
}

/// The HTTP and gRPC server of one listener. Clones share their state.
#[derive(Clone)]
pub struct Gateway {
    inner: Arc<Inner>,
    certificate_header: Option<CertificateHeader>,
}

struct Inner {
    service: Arc<dyn Service>,
    builder: Builder<PortsExecutor>,
    http: HttpApi,
    grpc: GrpcApi,
    drainer: Drainer,
    ports: Ports,
    limits: Limits,
    tls: bool,
    metrics_only: bool,
    proxies: Option<Proxies>,
    headers: ResponseHeaders,
}

impl Gateway {
    /// Creates a gateway for `service`.
    pub fn new(service: Arc<dyn Service>, ports: Ports, config: GatewayConfig) -> Self {
        let limits = Limits::of(&config);
        Self::with_limits(service, ports, config, limits)
    }

    pub(crate) fn with_limits(
        service: Arc<dyn Service>,
        ports: Ports,
        config: GatewayConfig,
        limits: Limits,
    ) -> Self {
        let admission = Arc::new(Admission::new(&config, &limits, ports.clone()));
        let dispatcher = Dispatcher::new(Arc::clone(&service), ports.clone(), &config, &limits);
        let inner = Inner {
            service,
            builder: connection_builder(&ports, &limits),
            http: HttpApi::new(
                dispatcher.clone(),
                Arc::clone(&admission),
                ports.clone(),
                config.unauthenticated_metrics,
            ),
            grpc: GrpcApi::new(dispatcher, admission, ports.clone()),
            drainer: Drainer::new(ports.clone()),
            ports,
            limits,
            tls: config.tls,
            metrics_only: config.metrics_only,
            proxies: config.proxies,
            headers: config.headers,
        };
        Self { inner: Arc::new(inner), certificate_header: None }
    }

    /// Reads client certificates from a header if the connection comes from one of its proxies.
    #[must_use]
    pub fn with_certificate_header(self, certificate_header: Option<CertificateHeader>) -> Self {
        Self { certificate_header, ..self }
    }

    /// Serves an accepted connection, after any TLS handshake, until it ends.
    ///
    /// When `shutdown` becomes `true` or its sender is dropped, the connection finishes its current
    /// requests and closes. No input from the client affects other connections.
    pub async fn serve_connection<I>(
        &self,
        io: I,
        address: IpAddr,
        shutdown: watch::Receiver<bool>,
    ) -> Ending
    where
        I: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
    {
        self.serve_client(io, address, Vec::new(), shutdown).await
    }

    /// [`Gateway::serve_connection`] with the DER certificates from the client's TLS handshake.
    pub async fn serve_client<I>(
        &self,
        io: I,
        address: IpAddr,
        chain: Vec<Vec<u8>>,
        shutdown: watch::Receiver<bool>,
    ) -> Ending
    where
        I: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
    {
        self.serve_socket(io, SocketAddr::new(address, 0), chain, shutdown).await
    }

    /// [`Gateway::serve_client`] with the client's port, for the audit log.
    pub async fn serve_socket<I>(
        &self,
        io: I,
        address: SocketAddr,
        chain: Vec<Vec<u8>>,
        shutdown: watch::Receiver<bool>,
    ) -> Ending
    where
        I: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
    {
        let certificates = Certificates::of(chain, address.ip(), self.certificate_header.as_ref());
        let subscriptions = Subscriptions::new(shutdown.clone());
        let ending =
            self.serve_requests(io, address, certificates, subscriptions.clone(), shutdown).await;
        subscriptions.serve_web_socket().await;
        ending
    }

    async fn serve_requests<I>(
        &self,
        io: I,
        address: SocketAddr,
        certificates: Option<Certificates>,
        subscriptions: Subscriptions,
        mut shutdown: watch::Receiver<bool>,
    ) -> Ending
    where
        I: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
    {
        let peer = Peer { address: address.ip(), port: address.port(), tls: self.inner.tls };
        let inner = Arc::clone(&self.inner);
        let state = ConnectionState::new();
        let (io, hangup) = DisconnectProbe::new(io);
        let io = GuardedIo::new(io, state.clone(), inner.ports.clone(), inner.limits.head_time);
        let service = service_fn({
            let state = Arc::clone(&state);
            move |mut request: Request<Incoming>| {
                if let Some(certificates) = &certificates {
                    request.extensions_mut().insert(certificates.clone());
                }
                subscriptions.attach(&mut request);
                request.extensions_mut().insert(hangup.clone());
                let is_http_2 = request.version() == Version::HTTP_2;
                let is_long = is_long(request.body());
                let (inner, state) = (Arc::clone(&inner), state.begin_request());
                let (request, remainder) = inner.drainer.wrap(request);
                async move {
                    let mut response = if state.is_ambiguous() {
                        inner.reject_ambiguous(peer)
                    } else {
                        inner.serve(request, peer).await
                    };
                    if is_http_2 {
                        state.count_response();
                    } else if response.status() != StatusCode::SWITCHING_PROTOCOLS {
                        let skips_body =
                            is_long && response.status() == StatusCode::TOO_MANY_REQUESTS;
                        if skips_body {
                            state.leave_unread();
                        }
                        // Do not wait again for a body that has already timed out.
                        let timed_out = response.status() == StatusCode::REQUEST_TIMEOUT;
                        if skips_body || timed_out || !inner.drainer.drain(remainder).await {
                            close_after(&mut response);
                        }
                        state.expect_head();
                    }
                    Ok::<_, Infallible>(response)
                }
            }
        });
        let mut connection = pin!(self.inner.builder.serve_connection_with_upgrades(io, service));
        // hyper's header timeout starts only once it has detected the protocol. This one starts
        // now.
        let mut first_head = self.inner.ports.clock.sleep(self.inner.limits.head_time).fuse();
        let mut stopping = false;
        loop {
            tokio::select! {
                biased;
                outcome = connection.as_mut() => {
                    if let Err(error) = outcome {
                        tracing::debug!(%error, "a connection ended with an error");
                        if is_protocol_error(&*error) {
                            return Ending::Wasted;
                        }
                    }
                    return state.ending();
                }
                _ = shutdown.wait_for(|stop| *stop), if !stopping => {
                    stopping = true;
                    connection.as_mut().graceful_shutdown();
                }
                () = &mut first_head => {
                    if state.ending() == Ending::Wasted {
                        tracing::debug!("a connection sent no request in time");
                        return Ending::Wasted;
                    }
                }
            }
        }
    }
}

impl Inner {
    /// Rejects a request that a proxy may have framed differently, and closes the connection,
    /// because the bytes that follow could be a smuggled request.
    fn reject_ambiguous(&self, peer: Peer) -> Response<ResponseBody> {
        let error = ApiError::invalid(
            "the request is ambiguous: it has two lengths or Host headers, a '#' in its target \
             (encode it as %23), or a line that ends without a carriage return",
        );
        let mut response = self.http.error_response(error, peer);
        close_after(&mut response);
        self.headers.apply(&mut response);
        response
    }

    /// Serves one request. A panic in a handler becomes an error response, and the connection stays
    /// open.
    async fn serve(&self, request: Request<RequestBody>, mut peer: Peer) -> Response<ResponseBody> {
        let omits_body = request.method() == Method::HEAD && request.version() == Version::HTTP_2;
        let client = match &self.proxies {
            _ if self.metrics_only && request.uri().path() != "/v1/sys/metrics" => {
                Err(ApiError::denied("this listener serves only sys/metrics"))
            }
            Some(proxies) => proxies.client_address(peer.address, request.headers()),
            None => Ok(peer.address),
        };
        let checked = client.and_then(|address| {
            if address != peer.address {
                (peer.address, peer.port) = (address, 0);
            }
            epoch::check(&*self.service, request.headers())
        });
        let void = match checked {
            Ok(void) => void,
            Err(error) if is_grpc(&request) => {
                return self.grpc.error_response(error).map(Either::Right);
            }
            Err(error) => return self.finish(self.http.refusal(&request, error, peer), omits_body),
        };
        if is_grpc(&request) {
            let future = Box::pin(self.grpc.serve(request, peer));
            let mut response = AssertUnwindSafe(future).catch_unwind().await.unwrap_or_else(|_| {
                self.grpc.error_response(ApiError::internal("a gRPC handler panicked"))
            });
            epoch::add_headers(&*self.service, void, response.headers_mut());
            return response.map(Either::Right);
        }
        let response =
            AssertUnwindSafe(Box::pin(self.http.serve(request, peer))).catch_unwind().await;
        let mut response = response.unwrap_or_else(|_| {
            self.http.error_response(ApiError::internal("an HTTP handler panicked"), peer)
        });
        epoch::add_headers(&*self.service, void, response.headers_mut());
        self.finish(response, omits_body)
    }

    fn finish(
        &self,
        mut response: Response<ResponseBody>,
        omits_body: bool,
    ) -> Response<ResponseBody> {
        self.headers.apply(&mut response);
        if omits_body { without_body(response) } else { response }
    }
}

fn close_after(response: &mut Response<ResponseBody>) {
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
}

/// Whether the client violated the protocol. I/O errors and timeouts do not count, because many
/// clients simply disconnect or go idle after their response.
fn is_protocol_error(error: &(dyn Error + 'static)) -> bool {
    let is_io_error = error.source().is_some_and(|cause| cause.is::<io::Error>());
    !is_io_error && !error.downcast_ref().is_some_and(hyper::Error::is_timeout)
}

/// Replaces the body by its `Content-Length`, for a HEAD request. hyper does this only for HTTP/1.
/// In HTTP/2 it would send the body, which is a protocol error.
fn without_body(response: Response<ResponseBody>) -> Response<ResponseBody> {
    let (mut head, body) = response.into_parts();
    if let Some(length) = body.size_hint().exact().filter(|length| *length > 0) {
        head.headers.insert(CONTENT_LENGTH, length.into());
    }
    Response::from_parts(head, full_body(Bytes::new()))
}

/// A buffered response body.
pub(crate) fn full_body(body: Bytes) -> ResponseBody {
    Either::Left(Full::new(body))
}

/// gRPC requires HTTP/2, so its content type is ignored in HTTP/1.
fn is_grpc<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let suffix = content_type.and_then(|value| value.strip_prefix(b"application/grpc"));
    // `application/grpc-web` is another protocol.
    request.version() == Version::HTTP_2
        && suffix.is_some_and(|suffix| matches!(suffix.first(), None | Some(b'+' | b';')))
}

fn connection_builder(ports: &Ports, limits: &Limits) -> Builder<PortsExecutor> {
    let timer = PortsTimer::new(ports.clone());
    let mut builder = Builder::new(PortsExecutor(ports.clone()));
    builder
        .http1()
        .timer(timer.clone())
        .header_read_timeout(limits.idle_time)
        .max_headers(HEADERS_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .half_close(true);
    builder
        .http2()
        .timer(timer)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .max_concurrent_streams(limits.streams_per_connection_max)
        .keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT);
    builder
}

/// How often an idle HTTP/2 connection is pinged.
const KEEP_ALIVE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(20);

/// How long to wait for the ping's acknowledgement. On a slow link, the ping queues behind
/// megabytes of a backup.
const KEEP_ALIVE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);
