//! TCP and TLS connections to peers.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use conclave_ports::Ports;
use conclave_resolver::{Resolver, connect_any};
use conclave_tls::{Expect, NodeIdentity, peer_client_config};
use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};
use tower_service::Service;

/// Looks up `host:port`, connects to one of its addresses and completes the TLS handshake.
pub(crate) async fn dial(
    identity: &Arc<NodeIdentity>,
    ports: &Ports,
    address: &str,
    expect: Expect,
) -> io::Result<TlsStream<TcpStream>> {
    let addresses = look_up(&Resolver::system(), ports, address).await?;
    handshake(identity, ports, &addresses, expect).await
}

/// Resolves `host:port`.
pub(crate) async fn look_up(
    resolver: &Resolver,
    ports: &Ports,
    address: &str,
) -> io::Result<Vec<SocketAddr>> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or_else(|| io::Error::other("the address is not host:port"))?;
    step(ports, "the name look-up", LOOKUP_TIMEOUT, resolver.resolve(host, port)).await
}

/// Completes the TCP and TLS handshakes with the first address that responds.
pub(crate) async fn handshake(
    identity: &Arc<NodeIdentity>,
    ports: &Ports,
    addresses: &[SocketAddr],
    expect: Expect,
) -> io::Result<TlsStream<TcpStream>> {
    let tcp = step(ports, "the TCP connection", TCP_TIMEOUT, connect_any(addresses)).await?;
    secure(identity, ports, tcp, expect).await
}

/// Completes the TLS handshake on a connection.
pub(crate) async fn secure<Io: AsyncRead + AsyncWrite + Unpin>(
    identity: &Arc<NodeIdentity>,
    ports: &Ports,
    connection: Io,
    expect: Expect,
) -> io::Result<TlsStream<Io>> {
    let config = peer_client_config(identity, expect).map_err(io::Error::other)?;
    let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
    let tls = Box::pin(TlsConnector::from(config).connect(name, connection));
    step(ports, "the TLS handshake", TLS_TIMEOUT, tls).await
}

/// Runs `work` with a time limit, whose error names `what`.
pub(crate) async fn step<T>(
    ports: &Ports,
    what: &str,
    limit: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    ports.within(limit, work).await.unwrap_or_else(|_| {
        let message = format!("{what} timed out after {} ms", limit.as_millis());
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    })
}

/// A channel over an established connection, which never reconnects.
pub(crate) fn single_channel(connection: TlsStream<TcpStream>) -> Channel {
    endpoint()
        .keep_alive_timeout(SMALL_MESSAGES_PING_TIMEOUT)
        .connect_with_connector_lazy(Once(Some(connection)))
}

pub(crate) fn endpoint() -> Endpoint {
    Endpoint::from_static("http://peer.conclave.internal")
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
}

/// A connector that yields one existing connection.
pub(crate) struct Once<Io>(pub(crate) Option<Io>);

impl<Io> Service<Uri> for Once<Io> {
    type Response = TokioIo<Io>;
    type Error = io::Error;
    type Future = std::future::Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        let connection = self.0.take().map(TokioIo::new);
        std::future::ready(connection.ok_or_else(|| io::ErrorKind::ConnectionAborted.into()))
    }
}

/// A placeholder that is never sent. Peers are identified by their key pins.
const SERVER_NAME: &str = "peer.conclave.internal";
/// A silent name server costs five seconds for each search domain, and Kubernetes has at least
/// three. A slower look-up continues, and serves a later attempt.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
/// Allows for two lost SYN packets.
const TCP_TIMEOUT: Duration = Duration::from_secs(5);
/// As long as the listener allows.
const TLS_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of the first request on a new connection.
pub(crate) const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A ping can queue behind megabytes of data. [`crate::liveness`] detects a dead peer instead.
pub(crate) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3600);
/// For a connection that carries only small messages, which do not delay a ping.
const SMALL_MESSAGES_PING_TIMEOUT: Duration = Duration::from_secs(2);
/// The bandwidth-delay product of 1 Gbit/s at 30 ms.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 4 << 20;
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
