//! The connection to one node: gRPC where it gets through, otherwise the HTTP API.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use conclave_resolver::Resolver;
use http::header::CONTENT_TYPE;
use http::{Request, Response, Uri};
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Endpoint;
use tower_service::Service;

use crate::address::Address;
use crate::config::{Config, Timeouts};
use crate::connect::{Budget, Connector, Kind, NotSent};
use crate::consistency::observe_age;
use crate::error::{ERROR_DATA_BYTES_MAX, Error};
use crate::liveness::{Liveness, PING_INTERVAL};
use crate::options::ConnectOptions;
use crate::rest::Rest;
use crate::runtime;
use crate::tls::Tls;

/// Creates channels.
pub(crate) struct Dialer {
    tls: Tls,
    options: ConnectOptions,
    timeouts: Timeouts,
}

impl Dialer {
    pub(crate) fn new(config: &Config, options: ConnectOptions) -> Result<Self, Error> {
        Ok(Self { tls: Tls::new(config)?, options, timeouts: config.timeouts })
    }

    /// Returns a channel that connects on its first request and reconnects after a loss.
    pub(crate) fn channel(&self, address: &Address) -> Result<Channel, Error> {
        let uri = |text: String| {
            text.parse::<Uri>().map_err(|_| Error::Config {
                message: format!("the address {address} is not a URL; use https://host:8200"),
            })
        };
        // The scheme `http` keeps tonic from adding its own TLS; the origin is what is sent.
        let endpoint = Endpoint::from(uri(format!("http://{}", address.authority()))?)
            .origin(uri(address.origin())?)
            .http2_max_header_list_size(HEAD_BYTES_MAX)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(self.timeouts.stall());
        let budget = Budget::new(self.timeouts.connect);
        let http1 = self.connector_with(address, false, &budget)?;
        let uses_http = self.options.http1_only || !address.prefix().is_empty();
        Ok(Channel {
            uses_http: Arc::new(AtomicBool::new(uses_http || http1.is_forwarded())),
            grpc: Arc::new(Grpc::new(endpoint, self.connector_with(address, true, &budget)?)),
            attempt: None,
            rest: Rest::new(http1, &self.options),
            budget,
        })
    }

    /// A connector for HTTP/1.1 that may take `limit` for a connection.
    pub(crate) fn connector(&self, address: &Address, limit: Duration) -> Result<Connector, Error> {
        self.connector_with(address, false, &Budget::new(limit))
    }

    fn connector_with(
        &self,
        address: &Address,
        http2: bool,
        budget: &Budget,
    ) -> Result<Connector, Error> {
        let resolver = Resolver::system();
        #[cfg(test)]
        let resolver = self.options.resolver.clone().unwrap_or(resolver);
        let direct = |address: &Address, tls, http2| Connector {
            address: address.clone(),
            tls,
            proxy: None,
            http2,
            resolver: resolver.clone(),
            budget: budget.clone(),
            liveness: Liveness::default(),
        };
        let mut connector = direct(address, self.tls.for_node(address, http2)?, http2);
        if let Some(proxy) = self.options.proxy_for(address)? {
            let address = Address::of_proxy(&proxy);
            let to_proxy = direct(&address, self.tls.for_proxy(&address)?, false);
            connector.proxy = Some((Box::new(to_proxy), proxy));
        }
        Ok(connector)
    }
}

/// A transport for the generated gRPC clients.
///
/// The first call that proves that gRPC does not get through fails with [`Kind::NoGrpc`]. It was not
/// executed, and the caller repeats it. From then on calls are translated to the HTTP API.
#[derive(Clone)]
pub(crate) struct Channel {
    grpc: Arc<Grpc>,
    attempt: Option<Arc<Attempt>>,
    pub(crate) rest: Rest,
    pub(crate) budget: Budget,
    uses_http: Arc<AtomicBool>,
}

/// One attempt of a call.
struct Attempt {
    /// Replaces the request's own timeout.
    timeout: Option<Duration>,
    /// Set if the request is sent over gRPC.
    liveness: OnceLock<Liveness>,
}

impl Channel {
    pub(crate) fn uses_http(&self) -> bool {
        self.uses_http.load(Ordering::Relaxed)
    }

    /// Dedicates this handle and its later clones to one attempt.
    pub(crate) fn begin_attempt(&mut self, timeout: Option<Duration>) {
        self.attempt = Some(Arc::new(Attempt { timeout, liveness: OnceLock::new() }));
    }

    /// Completes if the attempt's gRPC connection stalls. HTTP/1.1 has no pings to detect that.
    pub(crate) async fn stalled(&self) {
        let liveness = || self.attempt.as_ref()?.liveness.get();
        while !liveness().is_some_and(Liveness::check_stalled) {
            runtime::sleep(STALL_CHECK_INTERVAL).await;
        }
    }

    async fn call_grpc(self, mut request: Request<Body>) -> Result<Response<Body>, Status> {
        if let Some(timeout) = self.attempt.as_ref().and_then(|attempt| attempt.timeout) {
            let mut header = tonic::Request::new(());
            header.set_timeout(timeout);
            request.headers_mut().extend(header.into_parts().0.into_headers());
        }
        self.rest.add_epoch(request.headers_mut());
        let (mut grpc, liveness) = self.grpc.connection();
        if let Some(attempt) = &self.attempt {
            attempt.liveness.get_or_init(|| liveness);
        }
        let sent = match std::future::poll_fn(|context| grpc.poll_ready(context)).await {
            Ok(()) => grpc.call(request).await,
            Err(error) => Err(error),
        };
        let failure = match sent {
            Ok(response) if is_grpc(&response) => {
                self.rest.epoch().observe(response.headers());
                observe_age(response.headers());
                return Ok(response);
            }
            // A gRPC proxy may return this after it has forwarded the call.
            Ok(response) if matches!(response.status().as_u16(), 500 | 502..=504 | 520..) => {
                let status = response.status();
                return Err(Status::unavailable(format!("a proxy returned HTTP {status}")));
            }
            Ok(_) => NotSent::no_grpc(),
            Err(error) => NotSent::find(&error).ok_or_else(|| Status::from_error(error.into()))?,
        };
        if failure.kind == Kind::NoGrpc {
            self.uses_http.store(true, Ordering::Relaxed);
        }
        Err(failure.into())
    }
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if self.uses_http() {
            let rest = self.rest.clone();
            return Box::pin(async move { Ok(rest.translate(request).await) });
        }
        Box::pin(self.clone().call_grpc(request))
    }
}

/// The HTTP/2 connection for new requests.
struct Grpc {
    endpoint: Endpoint,
    connector: Connector,
    current: Mutex<Connection>,
}

type Connection = (tonic::transport::Channel, Liveness);

impl Grpc {
    fn new(endpoint: Endpoint, connector: Connector) -> Self {
        Self { current: Mutex::new(connect_lazily(&endpoint, &connector)), endpoint, connector }
    }

    /// Replaces a stalled connection, which stays open for the requests that still wait on it.
    fn connection(&self) -> Connection {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.1.check_stalled() {
            *current = connect_lazily(&self.endpoint, &self.connector);
        }
        current.clone()
    }
}

fn connect_lazily(endpoint: &Endpoint, connector: &Connector) -> Connection {
    let liveness = Liveness::default();
    let connector = Connector { liveness: liveness.clone(), ..connector.clone() };
    (endpoint.connect_with_connector_lazy(connector), liveness)
}

fn is_grpc(response: &Response<Body>) -> bool {
    let content_type = response.headers().get(CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
        || response.headers().contains_key("grpc-status")
}

/// Room for an error's data in base64, and for all other response headers.
const HEAD_BYTES_MAX: u32 = ERROR_DATA_BYTES_MAX / 3 * 4 + (16 << 10);

const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(250);
