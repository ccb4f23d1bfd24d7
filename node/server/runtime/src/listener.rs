//! The API listeners: each accepts connections, reads a PROXY header, does TLS, and hands the
//! connection to its gateway.
//!
//! Invariant: no connection makes another wait for a free slot.

mod bound;
mod connections;
mod flood_control;
mod lingering;
mod proxy_protocol;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use conclave_gateway::{Ending, Gateway, GatewayConfig};
use conclave_mount::Networks;
use conclave_ports::Ports;
use conclave_tls::internal::ListenerTls;
use hyper_util::rt::TokioIo;
use rustix::process::{Resource, getrlimit};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::server::Acceptor;
use tokio_rustls::server::TlsStream;

pub(crate) use bound::Bound;

use crate::config::{Address, Listener, ProxyProtocol};
use crate::node::Node;
use crate::system;
use crate::tls::{PublicTls, TlsServerOptions};
use bound::Socket;
use connections::{Activity, Connections};
use flood_control::FloodControl;
use lingering::{Lingering, Reclaimable};
use proxy_protocol::Parsed;

/// Binds `address`; `key` is the configuration key to name if that fails.
///
/// # Errors
/// The address is in use or does not belong to this machine.
pub async fn bind(address: &Address, key: &str) -> anyhow::Result<TcpListener> {
    TcpListener::bind((address.host(), address.port()))
        .await
        .with_context(|| format!("cannot listen on {address} ({key})"))
}

/// Binds a TCP listener.
///
/// # Errors
/// As [`bind`].
pub async fn bind_public(listener: &Listener) -> anyhow::Result<TcpListener> {
    bind(&listener.address, "listener.tcp.address").await
}

/// An API listener.
pub struct PublicListener {
    node: Arc<Node>,
    gateway: Gateway,
    /// `None` without TLS.
    tls: Option<ListenerTls>,
    proxy_protocol: Option<ProxyProtocol>,
    /// The configured HTTP proxies. Each carries many clients, so flood control never delays them.
    proxies: Networks,
    ports: Ports,
    connections: Arc<Connections>,
    flood_control: FloodControl,
    waiting: Semaphore,
    lingering: Lingering,
}

/// A connection that has sent its first bytes.
struct Accepted {
    socket: Box<dyn Socket>,
    /// The first bytes received, after any PROXY header. Never empty.
    first: Vec<u8>,
    /// Its port is 0 if a PROXY header supplied the address.
    client: SocketAddr,
    /// Whether `client` is a configured proxy.
    is_proxy: bool,
}

impl PublicListener {
    /// Serves `node` with the listener's limits; `tls` is `None` for one without TLS.
    ///
    /// # Errors
    /// The TLS settings are unusable.
    pub fn new(
        listener: &Listener,
        tls: Option<&Arc<PublicTls>>,
        node: Arc<Node>,
    ) -> anyhow::Result<Self> {
        let ports = system::ports();
        let gateway = Gateway::new(
            node.clone(),
            ports.clone(),
            GatewayConfig {
                request_bytes_max: usize::try_from(listener.request_bytes_max)
                    .unwrap_or(usize::MAX),
                time_limit: listener.request_duration_max,
                timeouts: listener.timeouts,
                unauthenticated_metrics: listener.unauthenticated_metrics_access,
                metrics_only: listener.metrics_only,
                restrictions: listener.restrictions,
                tls: tls.is_some(),
                json: listener.json,
                proxies: listener.proxies.clone(),
                headers: listener.headers.clone(),
                ..GatewayConfig::default()
            },
        )
        .with_certificate_header(listener.certificate_header.clone());
        let mut options = TlsServerOptions::default();
        options.version_min = listener.tls_version_min;
        options.policy = listener.tls_policy.clone();
        let tls = tls.map(|tls| ListenerTls::new(tls, &options)).transpose()?;
        // Connections may use half of the file descriptors. The rest are for storage and peers.
        let files = getrlimit(Resource::Nofile).current.and_then(|max| usize::try_from(max).ok());
        Ok(Self {
            node,
            gateway,
            tls,
            proxy_protocol: listener.proxy_protocol.clone(),
            proxies: listener.proxies.clone().map(|proxies| proxies.networks).unwrap_or_default(),
            connections: Connections::new(CONNECTIONS_MAX.min(files.unwrap_or(usize::MAX) / 2)),
            flood_control: FloodControl::new(),
            waiting: Semaphore::new(WAITING_MAX),
            lingering: Lingering::start(&ports),
            ports,
        })
    }

    /// Accepts until `stop` turns true, then waits until every connection has ended. A connection
    /// that fails never ends the loop.
    pub async fn serve(self, listener: TcpListener, stop: watch::Receiver<bool>) {
        self.serve_bound(Bound::Tcp(listener), stop).await;
    }

    /// Like [`PublicListener::serve`], for any type of socket.
    pub(crate) async fn serve_bound(self, listener: Bound, mut stop: watch::Receiver<bool>) {
        let this = Arc::new(self);
        loop {
            // Dropping the sender gracefully closes the connections accepted in this iteration.
            let (_keep_open, close) = watch::channel(false);
            tokio::select! {
                biased;
                _ = stop.wait_for(|stop| *stop) => break,
                () = this.after_next_seal() => {}
                () = this.accept(&listener, &close) => {}
            }
        }
        drop(listener);
        this.connections.drained().await;
    }

    /// Completes shortly after the node is next sealed. Open connections must then be closed,
    /// because their buffers may hold secrets. The delay lets the client that sealed the node send
    /// its next request.
    async fn after_next_seal(&self) {
        self.node.wait_until_sealed(false).await;
        self.node.wait_until_sealed(true).await;
        self.ports.clock.sleep(SEAL_GRACE).await;
    }

    async fn accept(self: &Arc<Self>, listener: &Bound, stop: &watch::Receiver<bool>) {
        loop {
            match listener.accept().await {
                Ok((socket, peer)) => {
                    let (this, stop) = (self.clone(), stop.clone());
                    let connection = self.connections.add();
                    let task = async move {
                        let activity = &connection.activity;
                        tokio::select! {
                            biased;
                            () = this.serve_connection(socket, peer, activity, stop) => {}
                            () = activity.evicted() => {}
                        }
                        drop(connection);
                    };
                    self.ports.spawn.spawn_contained("connection", Box::pin(task));
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    self.ports.clock.sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn serve_connection(
        &self,
        socket: Box<dyn Socket>,
        peer: SocketAddr,
        activity: &Arc<Activity>,
        mut stop: watch::Receiver<bool>,
    ) {
        let accepted = tokio::select! {
            biased;
            accepted = self.ports.within(HANDSHAKE_MAX, self.open(socket, peer)) => accepted,
            _ = stop.wait_for(|stop| *stop) => return,
        };
        // A TCP health check sends nothing. It causes no handshake, so flood control ignores it.
        let accepted = match accepted {
            Ok(Ok(Some(accepted))) => accepted,
            Ok(Err(error)) => return tracing::debug!(%peer, %error, "closed a new connection"),
            Ok(Ok(None)) | Err(_) => return,
        };
        let (clock, client, is_proxy) =
            (&self.ports.clock, accepted.client.ip(), accepted.is_proxy);
        let delay = if is_proxy {
            Duration::ZERO
        } else {
            self.flood_control.delay(client, clock.monotonic())
        };
        if !delay.is_zero()
            && let Ok(_waiting) = self.waiting.try_acquire()
        {
            metrics::counter!("conclave_connections_delayed_total").increment(1);
            clock.sleep(delay).await;
        }
        if self.serve_accepted(accepted, activity, stop).await == Ending::Wasted && !is_proxy {
            self.flood_control.add_strike(client, clock.monotonic());
        }
    }

    /// Reads the PROXY header, if any, and the first bytes after it. `None` if the client closes
    /// the connection first.
    async fn open(
        &self,
        mut socket: Box<dyn Socket>,
        peer: SocketAddr,
    ) -> io::Result<Option<Accepted>> {
        let (peer, port) = (peer.ip(), peer.port());
        let is_trusted = match &self.proxy_protocol {
            None => false,
            Some(ProxyProtocol::UseAlways) => true,
            Some(ProxyProtocol::AllowAuthorized(proxies)) => proxies.contain(peer),
            Some(ProxyProtocol::DenyUnauthorized(proxies)) if proxies.contain(peer) => true,
            Some(ProxyProtocol::DenyUnauthorized(_)) => {
                return Err(io::Error::other("the peer is not in proxy_protocol_authorized_addrs"));
            }
        };
        let (mut first, mut header_client) = (Vec::new(), None);
        let mut expects_header = self.proxy_protocol.is_some();
        while expects_header || first.is_empty() {
            first.reserve(FIRST_READ_BYTES);
            if socket.read_buf(&mut first).await? == 0 {
                return Ok(None);
            }
            match if expects_header { proxy_protocol::parse(&first) } else { Parsed::Absent } {
                Parsed::Incomplete => continue,
                Parsed::Absent => {}
                Parsed::Invalid => return Err(io::Error::other("the PROXY header is malformed")),
                Parsed::Header { length, client } => {
                    first.drain(..length);
                    header_client = client.filter(|_| is_trusted);
                }
            }
            expects_header = false;
        }
        let client = header_client.unwrap_or(peer).to_canonical();
        let is_listed = is_trusted && self.proxy_protocol != Some(ProxyProtocol::UseAlways);
        let is_proxy = self.proxies.contain(client) || (is_listed && client == peer.to_canonical());
        let client = SocketAddr::new(client, if header_client.is_some() { 0 } else { port });
        Ok(Some(Accepted { socket, first, client, is_proxy }))
    }

    async fn serve_accepted(
        &self,
        Accepted { mut socket, first, client, .. }: Accepted,
        activity: &Arc<Activity>,
        stop: watch::Receiver<bool>,
    ) -> Ending {
        if self.tls.is_some() && first[0].is_ascii_uppercase() {
            tracing::debug!(%client, "a client sent plain HTTP to a TLS listener");
            let _ = self.ports.within(HANDSHAKE_MAX, socket.write_all(PLAIN_HTTP_RESPONSE)).await;
            let _ = socket.shutdown().await;
            // Closing a socket with unread bytes would discard the response.
            self.lingering.hold(socket);
            return Ending::Wasted;
        }
        let (stream, mut reclaimed) = Reclaimable::new(socket, first, activity.clone());
        let ending = match &self.tls {
            None => self.gateway.serve_socket(TokioIo::new(stream), client, Vec::new(), stop).await,
            Some(tls) => match self.ports.within(HANDSHAKE_MAX, handshake(tls, stream)).await {
                Ok(Ok(tls)) => {
                    let chain = tls.get_ref().1.peer_certificates().unwrap_or_default();
                    let chain = chain.iter().map(|der| der.to_vec()).collect();
                    self.gateway.serve_socket(TokioIo::new(tls), client, chain, stop).await
                }
                Ok(Err(error)) => {
                    tracing::debug!(%client, %error, "TLS handshake failed");
                    Ending::Wasted
                }
                Err(_) => {
                    tracing::debug!(%client, "TLS handshake timed out");
                    Ending::Wasted
                }
            },
        };
        if let (Ending::Unread, Ok(socket)) = (ending, reclaimed.try_recv()) {
            self.lingering.hold(socket);
        }
        ending
    }
}

/// Reads the ClientHello, and completes the handshake with the configuration that suits it.
async fn handshake<Io: AsyncRead + AsyncWrite + Unpin>(
    tls: &ListenerTls,
    stream: Io,
) -> io::Result<TlsStream<Io>> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let config = tls.config_for(&start.client_hello());
    start.into_stream(config).await
}

/// The same text as Go's HTTP server, which users recognize and search for.
const PLAIN_HTTP_RESPONSE: &[u8] = b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\n\r\n\
    Client sent an HTTP request to an HTTPS server.\n";
const CONNECTIONS_MAX: usize = 16_384;
/// The most connections that flood control delays at once. Further ones are served immediately, so
/// that delayed connections cannot fill the listener.
const WAITING_MAX: usize = 512;
const FIRST_READ_BYTES: usize = 512;
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
const SEAL_GRACE: Duration = Duration::from_secs(3);
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
