//! One connection, from its first byte to its last: which protocol it speaks, and which door each
//! of its requests goes to.

use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::net::IpAddr;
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
use crate::disconnect_probe::Probed;
use crate::dispatcher::Caller;
use crate::error::Refusal;
use crate::grpc::GrpcDoor;
use crate::guarded_io::{Signals, Wire};
use crate::http::HttpDoor;
use crate::request_body::{Discarder, Inbound, is_long};
use crate::runtime::{PortsExecutor, PortsTimer};
use crate::subscriptions::Subscriptions;
use crate::{GatewayConfig, Proxies, ResponseHeaders, Service};

/// A body that either door answers with.
pub(crate) type AnswerBody = Either<Full<Bytes>, tonic::body::Body>;

/// Where a request comes from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer {
    pub(crate) address: IpAddr,
    pub(crate) tls: bool,
}

/// What came of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// Something was asked on it.
    Used,
    /// Nothing was, or its peer broke the protocol.
    Wasted,
    /// Its peer was told that it asks too much, and may still be sending. The socket must stay open for a while:
    /// closed with unread bytes, it would take the answer back.
    Unread,
}

/// Both doors of a node. Clones share everything.
#[derive(Clone)]
pub struct Gateway {
    inner: Arc<Inner>,
    certificate_header: Option<CertificateHeader>,
}

struct Inner {
    builder: Builder<PortsExecutor>,
    http: HttpDoor,
    grpc: GrpcDoor,
    discarder: Discarder,
    ports: Ports,
    limits: Limits,
    tls: bool,
    metrics_only: bool,
    proxies: Option<Proxies>,
    headers: ResponseHeaders,
}

impl Gateway {
    /// Opens the doors to `service`.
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
        let caller = Caller::new(service, ports.clone(), &config, &limits);
        let inner = Inner {
            builder: connection_builder(&ports, &limits),
            http: HttpDoor::new(
                caller.clone(),
                Arc::clone(&admission),
                ports.clone(),
                config.unauthenticated_metrics,
            ),
            grpc: GrpcDoor::new(caller, admission, ports.clone()),
            discarder: Discarder::new(ports.clone()),
            ports,
            limits,
            tls: config.tls,
            metrics_only: config.metrics_only,
            proxies: config.proxies,
            headers: config.headers,
        };
        Self { inner: Arc::new(inner), certificate_header: None }
    }

    /// Takes the client certificates of requests from these proxies from a header.
    #[must_use]
    pub fn with_certificate_header(self, certificate_header: Option<CertificateHeader>) -> Self {
        Self { certificate_header, ..self }
    }

    /// Serves one accepted (and, with TLS, decrypted) connection until it ends. When `shutdown`
    /// turns true, or its sender is gone, the connection takes no further request, answers those it
    /// has and ends. Whatever the peer sends, this returns and nothing else suffers.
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

    /// [`Gateway::serve_connection`] with the DER certificates that the client presented in the handshake.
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
        let certificates = Certificates::of(chain, address, self.certificate_header.as_ref());
        let subscriptions = Subscriptions::new(shutdown.clone());
        let ending =
            self.serve_requests(io, address, certificates, subscriptions.clone(), shutdown).await;
        subscriptions.serve_web_socket().await;
        ending
    }

    async fn serve_requests<I>(
        &self,
        io: I,
        address: IpAddr,
        certificates: Option<Certificates>,
        subscriptions: Subscriptions,
        mut shutdown: watch::Receiver<bool>,
    ) -> Ending
    where
        I: hyper::rt::Read + hyper::rt::Write + Unpin + Send + 'static,
    {
        let peer = Peer { address, tls: self.inner.tls };
        let inner = Arc::clone(&self.inner);
        let signals = Signals::new();
        let (io, hangup) = Probed::new(io);
        let io = Wire::new(io, signals.clone(), inner.ports.clone(), inner.limits.head_time);
        let service = service_fn({
            let signals = Arc::clone(&signals);
            move |mut request: Request<Incoming>| {
                if let Some(certificates) = &certificates {
                    request.extensions_mut().insert(certificates.clone());
                }
                subscriptions.attach(&mut request);
                request.extensions_mut().insert(hangup.clone());
                let is_http_2 = request.version() == Version::HTTP_2;
                let is_long = is_long(request.body());
                let (inner, signals) = (Arc::clone(&inner), signals.hear_request());
                let (request, rest) = inner.discarder.watch(request);
                async move {
                    let mut answer = if signals.is_ambiguous() {
                        inner.refuse_ambiguous(peer)
                    } else {
                        inner.serve(request, peer).await
                    };
                    if is_http_2 {
                        signals.count_answer();
                    } else if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
                        let is_shunned =
                            is_long && answer.status() == StatusCode::TOO_MANY_REQUESTS;
                        if is_shunned {
                            signals.leave_unread();
                        }
                        // A body that came too slowly has had its time.
                        let is_late = answer.status() == StatusCode::REQUEST_TIMEOUT;
                        if is_shunned || is_late || !inner.discarder.clear(rest).await {
                            close_after(&mut answer);
                        }
                        signals.expect_head();
                    }
                    Ok::<_, Infallible>(answer)
                }
            }
        });
        let mut connection = pin!(self.inner.builder.serve_connection_with_upgrades(io, service));
        // hyper's own limit on a head begins once it knows the protocol; this one begins now.
        let mut first_head = self.inner.ports.clock.sleep(self.inner.limits.head_time).fuse();
        let mut stopping = false;
        loop {
            tokio::select! {
                biased;
                outcome = connection.as_mut() => {
                    if let Err(error) = outcome {
                        tracing::debug!(%error, "a connection ended with an error");
                        if is_breach(&*error) {
                            return Ending::Wasted;
                        }
                    }
                    return signals.ending();
                }
                _ = shutdown.wait_for(|stop| *stop), if !stopping => {
                    stopping = true;
                    connection.as_mut().graceful_shutdown();
                }
                () = &mut first_head => {
                    if signals.ending() == Ending::Wasted {
                        tracing::debug!("a connection sent no request in time");
                        return Ending::Wasted;
                    }
                }
            }
        }
    }
}

impl Inner {
    /// The answer to a message that somebody between the caller and here may have framed
    /// differently: what follows it on the connection cannot be trusted.
    fn refuse_ambiguous(&self, peer: Peer) -> Response<AnswerBody> {
        let refusal = Refusal::invalid(
            "the request is ambiguous: it has two lengths or Host headers, a '#' in its target \
             (encode it as %23), or a line that ends without a carriage return",
        );
        let mut answer = self.http.refuse(refusal, peer);
        close_after(&mut answer);
        self.headers.mark(&mut answer);
        answer
    }

    /// Answers one request. A panic below becomes an answer as well, and the connection lives on.
    async fn serve(&self, request: Request<Inbound>, mut peer: Peer) -> Response<AnswerBody> {
        let is_bare = request.method() == Method::HEAD && request.version() == Version::HTTP_2;
        let client = match &self.proxies {
            _ if self.metrics_only && request.uri().path() != "/v1/sys/metrics" => {
                Err(Refusal::denied("this listener serves only sys/metrics"))
            }
            Some(proxies) => proxies.caller(peer.address, request.headers()),
            None => Ok(peer.address),
        };
        match client {
            Ok(address) => peer.address = address,
            Err(refusal) if is_grpc(&request) => {
                return self.grpc.refuse(refusal).map(Either::Right);
            }
            Err(refusal) => return self.finish(self.http.refuse(refusal, peer), is_bare),
        }
        if is_grpc(&request) {
            let answer = Box::pin(self.grpc.serve(request, peer));
            let answer = AssertUnwindSafe(answer).catch_unwind().await;
            return answer
                .unwrap_or_else(|_| self.grpc.refuse(Refusal::internal("a gRPC handler panicked")))
                .map(Either::Right);
        }
        let answer =
            AssertUnwindSafe(Box::pin(self.http.serve(request, peer))).catch_unwind().await;
        let answer = answer.unwrap_or_else(|_| {
            self.http.refuse(Refusal::internal("an HTTP handler panicked"), peer)
        });
        self.finish(answer, is_bare)
    }

    fn finish(&self, mut answer: Response<AnswerBody>, is_bare: bool) -> Response<AnswerBody> {
        self.headers.mark(&mut answer);
        if is_bare { without_body(answer) } else { answer }
    }
}

fn close_after(response: &mut Response<AnswerBody>) {
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
}

/// Whether a connection ended because its peer broke the protocol. Many a client just goes away once it has its
/// answer, or idles until it is cut.
fn is_breach(error: &(dyn Error + 'static)) -> bool {
    let is_gone = error.source().is_some_and(|cause| cause.is::<io::Error>());
    !is_gone && !error.downcast_ref().is_some_and(hyper::Error::is_timeout)
}

/// The answer to HEAD: what GET would say of its body, without the body. Over HTTP/1 hyper does the
/// same; over HTTP/2 it sends what it is given, which the peer must take for a protocol error.
fn without_body(answer: Response<AnswerBody>) -> Response<AnswerBody> {
    let (mut head, body) = answer.into_parts();
    if let Some(length) = body.size_hint().exact().filter(|length| *length > 0) {
        head.headers.insert(CONTENT_LENGTH, length.into());
    }
    Response::from_parts(head, whole(Bytes::new()))
}

/// A body that is there in full.
pub(crate) fn whole(body: Bytes) -> AnswerBody {
    Either::Left(Full::new(body))
}

/// gRPC needs HTTP/2; over HTTP/1 its content type means nothing.
fn is_grpc<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let rest = content_type.and_then(|value| value.strip_prefix(b"application/grpc"));
    // `application/grpc-web` is another protocol.
    request.version() == Version::HTTP_2
        && rest.is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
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

/// How often a silent HTTP/2 connection is asked whether its peer is there.
const KEEP_ALIVE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(20);

/// How long the peer may take to say so.
const KEEP_ALIVE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);
