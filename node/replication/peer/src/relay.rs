//! Both ends of the `Relay` service, which carries a connection between two other members.
//!
//! A tunnel holds the two members' own pinned TLS session, so a relay can drop their traffic, but
//! neither read nor forge it. **A relay uses only direct links**, so tunnels cannot form a loop.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_proto::v1::relay_client::RelayClient;
use conclave_proto::v1::relay_server::Relay;
use conclave_raft::PeerError;
use conclave_resolver::connect_any;
use conclave_tls::SpkiPin;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, Stream, StreamExt as _};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use tokio::sync::Semaphore;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use crate::access::Caller;
use crate::connect::{Once, endpoint, step};
use crate::failure::Failure;
use crate::liveness::{Monitored, Receipts};
use crate::route::Route;
use crate::service::{PeerService, caller_of};

/// A member to which this node has a direct link.
pub(crate) struct Neighbor {
    pub(crate) route: Arc<Route>,
    /// Where it last presented its key.
    pub(crate) address: SocketAddr,
    pub(crate) control: Channel,
}

impl Neighbor {
    /// Succeeds if the member with the key `target` responds to this neighbor.
    pub(crate) async fn check(&self, target: v1::RelayTarget) -> Result<(), PeerError> {
        let mut client = RelayClient::new(self.control.clone());
        let failure = match self.route.origin.ports.within(CALL_TIMEOUT, client.check(target)).await
        {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(status)) => Failure::Status(status),
            Err(_) => Failure::TimedOut,
        };
        Err(failure.into_peer_error(self.route.node_id))
    }
}

/// Opens a tunnel. Each has its own connection to the relay, so bulk traffic delays no heartbeat.
pub(crate) async fn open_tunnel(
    relay: &Arc<Route>,
    target: v1::RelayTarget,
) -> io::Result<DuplexStream> {
    let ports = &relay.origin.ports;
    let connection = relay.connect().await?;
    let connection = Monitored::client(connection, Arc::clone(&ports.clock), Receipts::default());
    let channel = endpoint().connect_with_connector_lazy(Once(Some(connection)));
    let (near, far) = tokio::io::duplex(PART_BYTES);
    let (reader, writer) = tokio::io::split(far);
    let first = v1::TunnelPart { target: Some(target), ..Default::default() };
    let parts = stream::iter([first]).chain(read_parts(reader, ports.clone())).boxed();
    let response = call_tunnel(channel, parts).await;
    let response = response.map_err(|status| io::Error::other(status.message().to_owned()))?;
    ports.spawn.spawn_contained("tunnel", write_parts(response.into_inner(), writer).boxed());
    Ok(near)
}

/// Generic and boxed so that rustc can prove the future `Send`.
fn call_tunnel<S: Stream<Item = v1::TunnelPart> + Send + 'static>(
    channel: Channel,
    parts: S,
) -> BoxFuture<'static, Result<Response<Streaming<v1::TunnelPart>>, Status>> {
    async move { RelayClient::new(channel).tunnel(parts).await }.boxed()
}

pub(crate) struct RelayService {
    peer: PeerService,
    ports: Ports,
    tunnels: Arc<Semaphore>,
}

impl RelayService {
    pub(crate) fn new(peer: PeerService, ports: Ports) -> Self {
        Self { peer, ports, tunnels: Arc::new(Semaphore::new(TUNNELS_MAX)) }
    }

    /// Authorizes a call, and finds its target. The caller never supplies an address.
    fn neighbor(&self, caller: &Caller, target: &v1::RelayTarget) -> Result<Neighbor, Status> {
        let is_member = |pin: &SpkiPin| self.peer.access.is_member_key(pin);
        let pin = SpkiPin::from_bytes(&target.spki_pin)
            .filter(|pin| *pin != caller.pin && is_member(pin) && is_member(&caller.pin))
            .ok_or_else(|| Status::permission_denied("a relay connects only two members"))?;
        let neighbors = self.peer.handler.transport().map(|transport| transport.neighbors());
        let found = neighbors.into_iter().flatten().find(|neighbor| neighbor.route.pin == pin);
        found.ok_or_else(|| Status::unavailable("the relay has no direct link to the member"))
    }
}

#[tonic::async_trait]
impl Relay for RelayService {
    async fn check(
        &self,
        request: Request<v1::RelayTarget>,
    ) -> Result<Response<v1::RelayCheckReply>, Status> {
        if !request.get_ref().spki_pin.is_empty() {
            let neighbor = self.neighbor(&caller_of(&request)?, request.get_ref())?;
            // An older target refuses the call, which is a response too.
            let response = neighbor.check(v1::RelayTarget::default()).await;
            if let Err(PeerError::Unreachable { reason, .. }) = response {
                return Err(Status::unavailable(reason));
            }
        }
        Ok(Response::new(v1::RelayCheckReply {}))
    }

    type TunnelStream = BoxStream<'static, Result<v1::TunnelPart, Status>>;

    async fn tunnel(
        &self,
        request: Request<Streaming<v1::TunnelPart>>,
    ) -> Result<Response<Self::TunnelStream>, Status> {
        let (caller, mut parts) = (caller_of(&request)?, request.into_inner());
        let target = parts.message().await?.and_then(|first| first.target).unwrap_or_default();
        let addresses = [self.neighbor(&caller, &target)?.address];
        let permit = Arc::clone(&self.tunnels)
            .try_acquire_owned()
            .map_err(|_| Status::resource_exhausted("the relay carries too many connections"))?;
        let tcp = step(&self.ports, "the TCP connection", CALL_TIMEOUT, connect_any(&addresses));
        let tcp = tcp.await.map_err(|error| Status::unavailable(error.to_string()))?;
        let (reader, writer) = tcp.into_split();
        // The end of either direction ends the other: dropping the handle cancels the task.
        let (writing, written) = write_parts(parts, writer).map(|()| drop(permit)).remote_handle();
        self.ports.spawn.spawn_contained("relay", writing.boxed());
        let replies = read_parts(reader, self.ports.clone()).take_until(written);
        Ok(Response::new(replies.map(Ok).boxed()))
    }
}

/// What arrives from `reader`, until it ends, fails or stays silent.
fn read_parts(
    reader: impl AsyncRead + Send + Unpin + 'static,
    ports: Ports,
) -> BoxStream<'static, v1::TunnelPart> {
    stream::unfold((reader, ports), |(mut reader, ports)| async move {
        let mut data = BytesMut::with_capacity(PART_BYTES);
        let length = ports.within(SILENCE_MAX, reader.read_buf(&mut data)).await.ok()?.ok()?;
        let part = v1::TunnelPart { target: None, data: data.freeze() };
        (length > 0).then_some((part, (reader, ports)))
    })
    .boxed()
}

/// A failure only closes the tunnel. The TLS session inside reports it.
async fn write_parts(mut parts: Streaming<v1::TunnelPart>, mut writer: impl AsyncWrite + Unpin) {
    while let Ok(Some(part)) = parts.message().await
        && writer.write_all(&part.data).await.is_ok()
    {}
    let _closed = writer.shutdown().await;
}

/// A broken link needs up to four tunnels in each direction.
const TUNNELS_MAX: usize = 256;
const PART_BYTES: usize = 16 * 1024;
pub(crate) const RELAY_MESSAGE_BYTES_MAX: usize = 2 * PART_BYTES;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Frees an abandoned tunnel. Its members ping each other every second.
const SILENCE_MAX: Duration = Duration::from_secs(15);
