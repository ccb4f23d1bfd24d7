//! TLS to checked addresses, for a driver that would resolve the host's name again.
//!
//! The driver connects to an abstract Unix socket without TLS, and the relay connects to the server.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use futures::future::{FutureExt, RemoteHandle};
use futures::stream::{FuturesUnordered, StreamExt};
use rustls::pki_types::ServerName;
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio_rustls::TlsConnector;

use super::{Failure, FailureKind, Node};

/// Dropping it closes its connections.
pub(super) struct TlsRelay {
    pub(super) path: PathBuf,
    failures: mpsc::Receiver<io::Error>,
    _task: RemoteHandle<()>,
}

struct Server {
    tls: TlsConnector,
    name: ServerName<'static>,
    address: SocketAddr,
}

impl TlsRelay {
    pub(super) fn start(
        tls: TlsConnector,
        host: &str,
        address: SocketAddr,
        node: &Node,
    ) -> io::Result<Self> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let path = format!("\0conclave-{:x}", u128::from_le_bytes(node.ports.random()));
        let listener = UnixListener::bind(&path)?;
        let (report, failures) = mpsc::channel(1);
        let task = node.drive(Server { tls, name, address }.accept(listener, report));
        Ok(Self { path: path.into(), failures, _task: task })
    }

    /// Completes when a connection to the server fails. The driver sees only that it was closed.
    pub(super) async fn failure(&mut self) -> Failure {
        let cause = self.failures.recv().await.map(|error| error.to_string());
        FailureKind::Unknown.with(cause.as_deref().unwrap_or("the connection was closed"))
    }
}

impl Server {
    async fn accept(self, listener: UnixListener, report: mpsc::Sender<io::Error>) {
        let (own_pid, mut connections) =
            (std::process::id().try_into().ok(), FuturesUnordered::new());
        loop {
            tokio::select! {
                accepted = listener.accept() => {
                    let Ok((stream, _)) = accepted else { return };
                    // Any local process can connect, and none may use the client certificate.
                    if stream.peer_cred().is_ok_and(|peer| peer.pid() == own_pid) {
                        connections.push(self.relay(stream).boxed());
                    }
                }
                Some(ended) = connections.next() => {
                    drop(ended.map_err(|error| report.try_send(error)));
                }
            }
        }
    }

    async fn relay(&self, mut driver: UnixStream) -> io::Result<()> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let mut server = self.tls.connect(self.name.clone(), stream).await?;
        tokio::io::copy_bidirectional(&mut driver, &mut server).await.map(drop)
    }
}
