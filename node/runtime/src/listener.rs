//! The public listeners: each accepts, does TLS, and hands each connection to its gateway.
//!
//! Invariant: what is not encrypted is served on loopback addresses alone, whatever a name in the
//! configuration resolves to.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use conclave_gateway::{Ending, Gateway, GatewayConfig};
use conclave_ports::Ports;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio_rustls::TlsAcceptor;

use crate::config::{Address, Listener};
use crate::lingering::{Lent, Lingering};
use crate::node::Node;
use crate::strikes::Strikes;
use crate::system;
use crate::tls::PublicTls;

/// Binds `address`; `key` is the configuration key to name where that fails.
///
/// # Errors
/// The address is in use or not ours.
pub async fn bind(address: &Address, key: &str) -> anyhow::Result<TcpListener> {
    TcpListener::bind((address.host(), address.port())).await.with_context(|| {
        format!("cannot listen on {address} ({key}): free it or configure another address")
    })
}

/// Binds a public listener.
///
/// # Errors
/// The address is in use or not ours, or is not a loopback address where there is no TLS.
pub async fn bind_public(listener: &Listener) -> anyhow::Result<TcpListener> {
    let bound = bind(&listener.address, "listener.tcp.address").await?;
    let local = bound.local_addr()?.ip();
    anyhow::ensure!(
        !listener.plain || local.is_loopback(),
        "{} is {local}, which is no loopback address, and listener.tcp.tls_disable is set: name \
         127.0.0.1 or [::1], or remove tls_disable",
        listener.address
    );
    Ok(bound)
}

/// A listener that clients reach.
pub struct PublicListener {
    gateway: Gateway,
    /// `None` without TLS.
    acceptor: Option<TlsAcceptor>,
    ports: Ports,
    connections: Arc<Semaphore>,
    strikes: Strikes,
    waiting: Semaphore,
    lingering: Lingering,
}

impl PublicListener {
    /// Serves `node` with the listener's limits; `tls` is `None` for one without TLS.
    ///
    /// # Errors
    /// The TLS configuration cannot be made.
    pub fn new(
        listener: &Listener,
        tls: Option<&Arc<PublicTls>>,
        node: Arc<Node>,
    ) -> anyhow::Result<Self> {
        let ports = system::ports();
        let gateway = Gateway::new(
            node,
            ports.clone(),
            GatewayConfig {
                request_bytes_max: usize::try_from(listener.request_bytes_max)
                    .unwrap_or(usize::MAX),
                time_limit: listener.request_duration_max,
                unauthenticated_metrics: listener.unauthenticated_metrics_access,
                tls: tls.is_some(),
                json: listener.json,
                proxies: listener.proxies.clone(),
                headers: listener.headers.clone(),
                ..GatewayConfig::default()
            },
        );
        let acceptor = match tls {
            Some(tls) => Some(TlsAcceptor::from(tls.server_config(listener.tls_version_min)?)),
            None => None,
        };
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        let (strikes, waiting) = (Strikes::new(), Semaphore::new(WAITING_MAX));
        let lingering = Lingering::start(&ports);
        Ok(Self { gateway, acceptor, ports, connections, strikes, waiting, lingering })
    }

    /// Accepts until `stop` turns true, then waits until every connection has ended. A connection
    /// that fails never ends the loop.
    pub async fn serve(self, listener: TcpListener, stop: watch::Receiver<bool>) {
        let this = Arc::new(self);
        let mut stopping = stop.clone();
        tokio::select! {
            biased;
            _ = stopping.wait_for(|stop| *stop) => {}
            () = this.accept(&listener, &stop) => {}
        }
        let every = u32::try_from(CONNECTIONS_MAX).expect("the bound is small");
        let _ = this.connections.acquire_many(every).await;
    }

    async fn accept(self: &Arc<Self>, listener: &TcpListener, stop: &watch::Receiver<bool>) {
        loop {
            let Ok(permit) = self.connections.clone().acquire_owned().await else { return };
            let accepted = listener.accept().await;
            match accepted {
                Ok((stream, peer)) => {
                    let (this, stop) = (self.clone(), stop.clone());
                    self.ports.spawn.spawn(
                        "connection",
                        Box::pin(async move {
                            this.serve_in_turn(stream, peer, stop).await;
                            drop(permit);
                        }),
                    );
                }
                Err(error) => {
                    tracing::warn!(%error, "a connection could not be accepted");
                    self.ports.clock.sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn serve_in_turn(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        stop: watch::Receiver<bool>,
    ) {
        let clock = &self.ports.clock;
        let wait = self.strikes.wait(peer.ip(), clock.monotonic());
        if !wait.is_zero()
            && let Ok(_waiting) = self.waiting.try_acquire()
        {
            metrics::counter!("conclave_connections_delayed_total").increment(1);
            clock.sleep(wait).await;
        }
        if self.serve_connection(stream, peer, stop).await == Ending::Wasted {
            self.strikes.add(peer.ip(), clock.monotonic());
        }
    }

    async fn serve_connection(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        stop: watch::Receiver<bool>,
    ) -> Ending {
        let _ = stream.set_nodelay(true);
        let Some(acceptor) = &self.acceptor else {
            let (stream, back) = Lent::new(stream);
            return self.hand_over(stream, back, peer, stop).await;
        };
        let handshake = async {
            let Some(stream) = refuse_plain(stream).await? else { return Ok(None) };
            let (stream, back) = Lent::new(stream);
            acceptor.accept(stream).await.map(|stream| Some((stream, back)))
        };
        match self.ports.within(HANDSHAKE_MAX, handshake).await {
            Ok(Ok(Some((stream, back)))) => return self.hand_over(stream, back, peer, stop).await,
            Ok(Ok(None)) => tracing::debug!(%peer, "a client spoke without TLS and was told"),
            Ok(Err(error)) => tracing::debug!(%peer, %error, "no TLS with this client"),
            Err(_) => tracing::debug!(%peer, "a client did not finish its TLS handshake in time"),
        }
        Ending::Wasted
    }

    /// Has the gateway serve `stream`, whose socket comes `back` at its end.
    async fn hand_over(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        mut back: oneshot::Receiver<TcpStream>,
        peer: SocketAddr,
        stop: watch::Receiver<bool>,
    ) -> Ending {
        let ending = self.gateway.serve_connection(TokioIo::new(stream), peer.ip(), stop).await;
        if let (Ending::Unread, Ok(socket)) = (ending, back.try_recv()) {
            self.lingering.hold(socket);
        }
        ending
    }
}

/// Gives the connection back, unless its first byte begins a word and no TLS: somebody wrote `http://`,
/// and is told so in the words that people search for.
async fn refuse_plain(mut stream: TcpStream) -> std::io::Result<Option<TcpStream>> {
    let mut head = [0; 1024];
    let seen = stream.peek(&mut head[..1]).await?;
    if !head[..seen].iter().any(u8::is_ascii_uppercase) {
        return Ok(Some(stream));
    }
    // A socket that is closed with unread bytes takes the answer back.
    if stream.read(&mut head).await? > 0 {
        stream.write_all(SPOKE_WITHOUT_TLS).await?;
        stream.shutdown().await?;
    }
    Ok(None)
}

const SPOKE_WITHOUT_TLS: &[u8] = b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\n\r\n\
    Client sent an HTTP request to an HTTPS server.\n";
const CONNECTIONS_MAX: usize = 16_384;
/// For their turns. Further ones are served at once: who has hung up must not fill the places of all.
const WAITING_MAX: usize = 512;
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn who_speaks_without_tls_is_told() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        for (sent, is_refused) in
            [(&b"GET / HTTP/1.1\r\n\r\n"[..], true), (&[0x16, 3, 1][..], false)]
        {
            let mut client = TcpStream::connect(address).await.expect("connected");
            client.write_all(sent).await.expect("sent");
            let (stream, _) = listener.accept().await.expect("accepted");
            let kept = refuse_plain(stream).await.expect("read");
            assert_eq!(kept.is_none(), is_refused);
            drop(kept);
            let mut told = Vec::new();
            // A connection that is dropped unread may end with an error.
            let _ = client.read_to_end(&mut told).await;
            assert_eq!(told, if is_refused { SPOKE_WITHOUT_TLS } else { b"" });
        }
    }
}
