//! The peer listener: accepts TLS connections within limits and serves gRPC.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use conclave_ports::{Ports, yield_once};
use conclave_proto::v1::checks_server::ChecksServer;
use conclave_proto::v1::join_server::JoinServer;
use conclave_proto::v1::peer_server::PeerServer as PeerGrpc;
use conclave_proto::v1::promotion_server::PromotionServer;
use conclave_proto::v1::relay_server::RelayServer;
use conclave_proto::v1::snapshot_resumption_server::SnapshotResumptionServer;
use conclave_proto::v1::split_server::SplitServer;
use conclave_tls::{NodeIdentity, TlsError, peer_server_config};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Either, select};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;
use tonic::transport::server::Connected;

use crate::access::{Access, Caller};
use crate::connect::{
    CONNECTION_WINDOW_BYTES, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT, STREAM_WINDOW_BYTES,
};
use crate::handshakes::{Handshake, Handshakes};
use crate::join::JoinService;
use crate::liveness::Monitored;
use crate::recorder::FrameRecorder;
use crate::relay::{RELAY_MESSAGE_BYTES_MAX, RelayService};
use crate::service::PeerService;
use crate::{MESSAGE_BYTES_MAX, PeerDirectory, PeerHandler};

/// The peer port could not be served.
#[derive(Debug, thiserror::Error)]
pub enum PeerServerError {
    /// The TLS configuration is invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The gRPC server stopped with an error.
    #[error("the peer listener stopped: {0}; restart the node")]
    Ended(String),
}

/// Serves the peer port of one node.
pub struct PeerServer {
    identity: Arc<NodeIdentity>,
    access: Arc<Access>,
    handler: Arc<dyn PeerHandler>,
    ports: Ports,
    recorder: Option<Arc<FrameRecorder>>,
}

impl PeerServer {
    /// Creates a server that trusts the members in `directory`.
    #[must_use]
    pub fn new(
        identity: Arc<NodeIdentity>,
        directory: Arc<dyn PeerDirectory>,
        handler: Arc<dyn PeerHandler>,
        ports: Ports,
    ) -> Self {
        let access = Arc::new(Access::new(directory, Arc::clone(&identity)));
        Self { identity, access, handler, ports, recorder: None }
    }

    /// Records all traffic. **For tests only: the recording bypasses TLS.**
    #[must_use]
    pub fn danger_record(mut self, recorder: FrameRecorder) -> Self {
        self.recorder = Some(Arc::new(recorder));
        self
    }

    /// Serves until `shutdown` completes, then drains requests for two seconds.
    ///
    /// # Errors
    /// The server failed. A failed connection is not an error.
    pub async fn run(
        self,
        listener: TcpListener,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), PeerServerError> {
        let (connections, incoming) = mpsc::channel(WAITING_CONNECTIONS_MAX);
        let acceptor = Acceptor {
            tls: TlsAcceptor::from(peer_server_config(&self.identity)?),
            access: Arc::clone(&self.access),
            handshakes: Handshakes::default(),
            non_members: Arc::new(Semaphore::new(NON_MEMBERS_MAX)),
            ports: self.ports.clone(),
            recorder: self.recorder.clone(),
            connections,
        };
        self.ports.spawn.spawn("peer accept", acceptor.run(listener).boxed());
        let incoming = ReceiverStream::new(incoming).map(Ok::<_, io::Error>);
        let ended = shutdown.shared();
        let served = self.router().serve_with_incoming_shutdown(incoming, ended.clone());
        let clock = Arc::clone(&self.ports.clock);
        let timed_out = async move {
            ended.await;
            clock.sleep(SHUTDOWN_GRACE).await;
        };
        match select(Box::pin(served), Box::pin(timed_out)).await {
            Either::Left((Err(error), _)) => Err(PeerServerError::Ended(error.to_string())),
            Either::Left((Ok(()), _)) | Either::Right(_) => Ok(()),
        }
    }

    fn router(&self) -> tonic::transport::server::Router {
        let peer =
            PeerService { access: Arc::clone(&self.access), handler: Arc::clone(&self.handler) };
        let join = JoinService {
            handler: Arc::clone(&self.handler),
            pin: self.identity.pin(),
            process_key: self.ports.random(),
        };
        let relay = RelayServer::new(RelayService::new(peer.clone(), self.ports.clone()));
        Server::builder()
            .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
            .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_concurrent_streams(STREAMS_MAX)
            .http2_max_header_list_size(HEADER_BYTES_MAX)
            .max_frame_size(FRAME_BYTES_MAX)
            .add_service(ChecksServer::new(peer.clone()))
            .add_service(SplitServer::new(peer.clone()))
            .add_service(PromotionServer::new(peer.clone()))
            .add_service(relay.max_decoding_message_size(RELAY_MESSAGE_BYTES_MAX))
            .add_service(SnapshotResumptionServer::new(peer.clone()))
            .add_service(
                PeerGrpc::new(peer)
                    .max_decoding_message_size(MESSAGE_BYTES_MAX)
                    .max_encoding_message_size(MESSAGE_BYTES_MAX),
            )
            .add_service(JoinServer::new(join).max_decoding_message_size(JOIN_BYTES_MAX))
    }
}

/// Accepts [`Connection`]s. A failing connection never stops it.
#[derive(Clone)]
struct Acceptor {
    tls: TlsAcceptor,
    access: Arc<Access>,
    handshakes: Handshakes,
    non_members: Arc<Semaphore>,
    ports: Ports,
    recorder: Option<Arc<FrameRecorder>>,
    connections: mpsc::Sender<Monitored<Connection>>,
}

impl Acceptor {
    async fn run(self, listener: TcpListener) {
        let ended = self.connections.clone();
        let accepting = std::pin::pin!(self.accept_all(listener));
        let closed = std::pin::pin!(ended.closed());
        // Stop accepting when the gRPC server drops its end of the queue.
        select(closed, accepting).await;
    }

    async fn accept_all(&self, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((tcp, remote)) => {
                    let task =
                        self.clone().establish(tcp, remote, self.handshakes.begin(remote.ip()));
                    self.ports.spawn.spawn_contained("peer handshake", task.boxed());
                    // Lets handshakes progress, and evicted ones close, during a burst.
                    yield_once().await;
                }
                Err(error) => {
                    tracing::warn!(%error, "a peer connection could not be accepted");
                    self.ports.clock.sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn establish(
        self,
        tcp: TcpStream,
        remote: SocketAddr,
        (handshake, evicted): (Handshake, oneshot::Receiver<()>),
    ) {
        let connecting = Box::pin(self.connection(tcp, remote, &handshake));
        let unless_evicted = async {
            match select(connecting, evicted).await {
                Either::Left((connection, _)) => connection,
                Either::Right(_) => Err(io::Error::other("too many handshakes are in progress")),
            }
        };
        let result = self.ports.within(HANDSHAKE_TIMEOUT, unless_evicted).await;
        drop(handshake);
        let outcome = match result {
            Ok(Ok(connection)) => {
                let connection = Monitored::server(connection, Arc::clone(&self.ports.clock));
                // Sending fails only during shutdown, and then drops the connection.
                let _ended = self.connections.send(connection).await;
                "ok"
            }
            Ok(Err(error)) => {
                tracing::debug!(%remote, %error, "a peer handshake failed");
                "failed"
            }
            Err(_) => {
                tracing::debug!(%remote, "a peer handshake timed out");
                "timeout"
            }
        };
        metrics::counter!("conclave_peer_handshakes_total", "outcome" => outcome).increment(1);
    }

    async fn connection(
        &self,
        tcp: TcpStream,
        remote: SocketAddr,
        handshake: &Handshake,
    ) -> io::Result<Connection> {
        tcp.set_nodelay(true)?;
        tcp.peek(&mut [0]).await?;
        handshake.received_data();
        let tls = self.tls.accept(tcp).await?;
        let caller = Caller::of_session(tls.get_ref().1, remote).map_err(io::Error::other)?;
        let non_member =
            if self.access.is_non_member(&caller) { Some(self.non_member()?) } else { None };
        let access = Arc::clone(&self.access);
        Ok(Connection { tls, caller, access, non_member, recorder: self.recorder.clone() })
    }

    /// Limits the number and lifetime of non-member connections, so they cannot starve others.
    fn non_member(&self) -> io::Result<NonMember> {
        let permit = Arc::clone(&self.non_members)
            .try_acquire_owned()
            .map_err(|_| io::Error::other("too many unknown nodes are connected"))?;
        let end = self.ports.clock.sleep(NON_MEMBER_TIMEOUT);
        Ok(NonMember { end, bytes_left: NON_MEMBER_BYTES_MAX, _permit: permit })
    }
}

/// A connection that completed the TLS handshake.
struct Connection {
    tls: TlsStream<TcpStream>,
    caller: Caller,
    access: Arc<Access>,
    non_member: Option<NonMember>,
    recorder: Option<Arc<FrameRecorder>>,
}

impl Connection {
    /// Whether to close a connection that reached a non-member limit. Membership is checked again,
    /// because a leader can connect before this node learns of its own admission.
    fn should_close(&mut self) -> bool {
        if self.access.is_non_member(&self.caller) {
            return true;
        }
        self.non_member = None;
        false
    }

    fn record(&self, bytes: &[u8]) {
        if let Some(recorder) = &self.recorder {
            recorder.record(bytes);
        }
    }
}

struct NonMember {
    end: BoxFuture<'static, ()>,
    bytes_left: usize,
    _permit: OwnedSemaphorePermit,
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        self.caller.clone()
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(non_member) = &mut self.non_member
            && non_member.end.poll_unpin(context).is_ready()
        {
            // A completed timer must not be polled again.
            non_member.end = std::future::ready(()).boxed();
            if self.should_close() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.tls).poll_read(context, buffer);
        let read = buffer.filled().len() - before;
        if let Some(non_member) = &mut self.non_member {
            // Limit a non-member's bytes, because messages are buffered before they are authorized.
            match non_member.bytes_left.checked_sub(read) {
                Some(left) => non_member.bytes_left = left,
                None if self.should_close() => {
                    return Poll::Ready(Err(io::ErrorKind::QuotaExceeded.into()));
                }
                None => {}
            }
        }
        self.record(&buffer.filled()[before..]);
        polled
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.tls).poll_write(context, bytes);
        if let Poll::Ready(Ok(taken)) = polled {
            self.record(&bytes[..taken]);
        }
        polled
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.tls).poll_write_vectored(context, slices);
        if let Poll::Ready(Ok(mut taken)) = polled {
            for slice in slices {
                let part = taken.min(slice.len());
                self.record(&slice[..part]);
                taken -= part;
            }
        }
        polled
    }

    fn is_write_vectored(&self) -> bool {
        self.tls.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_shutdown(context)
    }
}

/// The time from accepting a TCP connection to completing its TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Established connections that wait for the gRPC server.
const WAITING_CONNECTIONS_MAX: usize = 16;
const NON_MEMBERS_MAX: usize = 64;
/// The lifetime of a non-member's connection, long enough to join during an election.
const NON_MEMBER_TIMEOUT: Duration = Duration::from_secs(60);
/// The bytes that a non-member may send. A join and a minute of keep-alives take a few kilobytes.
const NON_MEMBER_BYTES_MAX: usize = 64 * 1024;
/// The pause after an accept error, such as too many open files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);
/// Streams per connection. A member may forward all of its clients' requests at once.
const STREAMS_MAX: u32 = 4096;
const HEADER_BYTES_MAX: u32 = 16 * 1024;
/// Each frame is a separate write, so a batch of entries should fit in one.
const FRAME_BYTES_MAX: u32 = 256 * 1024;
/// The message size limit for non-members.
const JOIN_BYTES_MAX: usize = 16 * 1024;
