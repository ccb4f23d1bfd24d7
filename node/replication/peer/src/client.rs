//! The gRPC client for peers.
//!
//! Each peer has four lazy HTTP/2 connections: replication, control messages, snapshots and
//! forwarded requests. Bulk traffic therefore never delays a heartbeat.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_proto::v1::peer_client::PeerClient;
use conclave_proto::v1::restore_part::Part as RestorePart;
use conclave_raft::{PeerError, PeerTransport, SnapshotParts, Target};
use conclave_resolver::Resolver;
use conclave_tls::{Expect, NodeIdentity, SpkiPin};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::append_stream::{REPLY_TIMEOUT, open_append};
use crate::connect::{dial, single_channel};
use crate::failure::{Failure, ForwardError};
use crate::link::{Link, OnReroute};
use crate::liveness::Receipts;
use crate::relay::Neighbor;
use crate::reused_stream::{ReplyStream, ReusedStream};
use crate::route::{Origin, Route};
use crate::{Announcement, MESSAGE_BYTES_MAX, metadata, resumption};

/// Implements [`PeerTransport`] over gRPC, and sends the peer RPCs that are not part of Raft.
pub struct TonicTransport {
    this: Weak<Self>,
    origin: Origin,
    peers: Mutex<BTreeMap<u64, Arc<Channels>>>,
    /// The addresses that members announced. They take precedence over the membership's.
    announced: Mutex<BTreeMap<u64, String>>,
}

/// A peer's connections, valid for one address, key and path.
struct Channels {
    link: Arc<Link>,
    generation: u64,
    replication: Channel,
    control: Channel,
    snapshot: Channel,
    forward: Channel,
    /// The heartbeat stream, on the control connection.
    heartbeats: ReusedStream<v1::AppendRequest, v1::AppendReply>,
    /// The ReadIndex stream, on the control connection.
    read_points: ReusedStream<v1::ReadIndexRequest, v1::ReadIndexReply>,
}

impl TonicTransport {
    /// Creates a transport that authenticates to peers with `identity`.
    #[must_use]
    pub fn new(identity: Arc<NodeIdentity>, ports: Ports) -> Arc<Self> {
        Self::with_origin(Origin { identity, ports, resolver: Resolver::system() })
    }

    pub(crate) fn with_origin(origin: Origin) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            origin,
            peers: Mutex::default(),
            announced: Mutex::default(),
        })
    }

    /// Forwards a request at most once. After [`ForwardError::Lost`] its outcome is unknown.
    pub fn forward(
        &self,
        target: &Target,
        request: v1::ForwardRequest,
        limit: Duration,
    ) -> BoxFuture<'static, Result<v1::ForwardReply, ForwardError>> {
        let node_id = target.node_id;
        let response = self.call(
            target,
            limit,
            |channels| &channels.forward,
            move |mut client| async move { client.forward(request).await },
        );
        async move { response.await.map_err(|failure| failure.into_forward_error(node_id)) }.boxed()
    }

    /// Forwards a restore request and streams its backup, at most once.
    pub fn restore(
        &self,
        target: &Target,
        request: v1::ForwardRequest,
        bytes: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<v1::ForwardReply, ForwardError>> {
        let node_id = target.node_id;
        let message = |part| v1::RestorePart { part: Some(part) };
        let begin = stream::iter([message(RestorePart::Request(request))]);
        let parts = begin.chain(bytes.map(move |data| message(RestorePart::Data(data)))).boxed();
        let response = self.call(
            target,
            RESTORE_TIMEOUT,
            |channels| &channels.snapshot,
            |client| send_restore(client, parts),
        );
        async move { response.await.map_err(|failure| failure.into_forward_error(node_id)) }.boxed()
    }

    /// Requests the root key from an unsealed leader.
    pub fn peer_unseal(
        &self,
        target: &Target,
        request: v1::PeerUnsealRequest,
    ) -> BoxFuture<'static, Result<v1::PeerUnsealReply, PeerError>> {
        self.request(
            target,
            UNSEAL_TIMEOUT,
            |channels| &channels.forward,
            move |mut client| async move { client.peer_unseal(request).await },
        )
    }

    /// Requests a member's status, and keeps the metadata of the response.
    pub(crate) fn call_status(
        &self,
        target: &Target,
        request: v1::StatusRequest,
    ) -> BoxFuture<'static, Result<Response<v1::StatusReply>, Failure>> {
        self.call(
            target,
            CONTROL_TIMEOUT,
            |channels| &channels.control,
            move |mut client| async move { client.status(request).await.map(Response::new) },
        )
    }

    /// Tries to open the connections for replication and forwarding before their first use.
    pub fn connect(&self, target: &Target, from: u64) -> BoxFuture<'static, ()> {
        let picks: [fn(&Channels) -> &Channel; 2] = [|all| &all.replication, |all| &all.forward];
        let requests = picks.map(|pick| {
            self.request(target, CONTROL_TIMEOUT, pick, move |mut client| async move {
                client.status(v1::StatusRequest { from, ..Default::default() }).await
            })
        });
        futures::future::join_all(requests).map(drop).boxed()
    }

    /// Sends this node's addresses to a member.
    pub fn send_announcement(
        &self,
        target: &Target,
        announcement: Announcement,
    ) -> BoxFuture<'static, Result<v1::AnnounceReply, PeerError>> {
        let Announcement { request, reached } = announcement;
        let located = reached.iter().filter_map(|id| Some((*id, self.address_of(*id)?)));
        let request = metadata::encode_announcement(request, located);
        self.request(
            target,
            CONTROL_TIMEOUT,
            |channels| &channels.control,
            move |mut client| async move { client.announce(request).await },
        )
    }

    /// Announces over a new connection to `address`, if the member's key is presented there.
    pub async fn announce_at(&self, target: &Target, address: &str, request: v1::AnnounceRequest) {
        let Some(pin) = SpkiPin::from_bytes(&target.member.spki_pin) else { return };
        let Origin { identity, ports, .. } = &self.origin;
        let announcing = async {
            let connection = dial(identity, ports, address, Expect::Pin(pin)).await.ok()?;
            let request = metadata::encode_announcement(request, []);
            client(single_channel(connection)).announce(request).await.ok()
        };
        let found = matches!(ports.within(CONTROL_TIMEOUT, announcing.boxed()).await, Ok(Some(_)));
        tracing::debug!(node_id = target.node_id, address, found, "searched for a member");
    }

    /// Overrides the membership's address for this member.
    pub fn set_address(&self, node_id: u64, address: &str) {
        let mut announced = self.announced.lock().unwrap_or_else(PoisonError::into_inner);
        announced.insert(node_id, address.to_owned());
    }

    /// Adds an IP address to try if this member cannot be reached by its name. It is used only if
    /// the member presents its key there.
    pub fn add_hint(&self, target: &Target, address: SocketAddr) {
        if let Some(channels) = self.channels(target) {
            channels.link.route.add_hint(address);
        }
    }

    /// The IP address at which this node connects to a member.
    pub fn address_of(&self, node_id: u64) -> Option<SocketAddr> {
        self.peers
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&node_id)?
            .link
            .route
            .address()
    }

    /// The members that this node calls through another member, each with its relay.
    pub fn relays(&self) -> BTreeMap<u64, u64> {
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        peers.iter().filter_map(|(id, channels)| Some((*id, channels.link.relay_id()?))).collect()
    }

    /// Checks the path to a member in the background. If only the outbound direction is broken, the
    /// connections still receive data, and would notice later than a caller.
    pub fn check_path(&self, target: &Target) {
        if let Some(channels) = self.channels(target) {
            channels.link.start_search();
        }
    }

    /// Whether a member has just responded to another one, so that calls to it should soon succeed.
    pub fn is_rerouting(&self, node_id: u64) -> bool {
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        peers.get(&node_id).is_some_and(|channels| channels.link.is_rerouting())
    }

    pub(crate) fn neighbors(&self) -> Vec<Neighbor> {
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        let direct = peers.values().filter(|it| it.link.relay_id().is_none() && it.is_current());
        let neighbor = |channels: &Arc<Channels>| {
            let (route, control) = (channels.link.route.clone(), channels.control.clone());
            Some(Neighbor { address: route.working_address()?, route, control })
        };
        direct.filter_map(neighbor).collect()
    }

    /// Closes the connections to all nodes that are not in `members`.
    pub fn retain(&self, members: &[u64]) {
        let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        peers.retain(|node_id, _| members.contains(node_id));
        let mut announced = self.announced.lock().unwrap_or_else(PoisonError::into_inner);
        announced.retain(|node_id, _| members.contains(node_id));
    }

    /// The connection for forwarded requests, for services other than `Peer`.
    pub(crate) fn forward_channel(&self, target: &Target) -> Option<(Channel, Ports)> {
        Some((self.channels(target)?.forward.clone(), self.origin.ports.clone()))
    }

    /// Calls a service other than `Peer` on the snapshot connection.
    fn request_on_snapshot_channel<Reply: Send + 'static>(
        &self,
        target: &Target,
        call: impl FnOnce(Channel) -> BoxFuture<'static, Result<Response<Reply>, Status>>,
    ) -> BoxFuture<'static, Result<Reply, PeerError>> {
        let Some(channels) = self.channels(target) else {
            return std::future::ready(Err(Failure::NoPin.into_peer_error(target.node_id))).boxed();
        };
        let response = call(channels.snapshot.clone());
        self.request(target, REPLY_TIMEOUT, |channels| &channels.snapshot, |_| response)
    }

    /// Makes a unary call, and converts its failure to a [`PeerError`].
    fn request<Reply, Call, Outcome>(
        &self,
        target: &Target,
        limit: Duration,
        pick: fn(&Channels) -> &Channel,
        call: Call,
    ) -> BoxFuture<'static, Result<Reply, PeerError>>
    where
        Reply: Send + 'static,
        Call: FnOnce(PeerClient<Channel>) -> Outcome + Send + 'static,
        Outcome: Future<Output = Result<Response<Reply>, Status>> + Send + 'static,
    {
        let node_id = target.node_id;
        let response = self.call(target, limit, pick, call);
        async move { response.await.map_err(|failure| failure.into_peer_error(node_id)) }.boxed()
    }

    /// Makes a unary call with a timeout, on the connection that `pick` selects.
    fn call<Reply, Call, Outcome>(
        &self,
        target: &Target,
        limit: Duration,
        pick: fn(&Channels) -> &Channel,
        call: Call,
    ) -> BoxFuture<'static, Result<Reply, Failure>>
    where
        Reply: Send + 'static,
        Call: FnOnce(PeerClient<Channel>) -> Outcome + Send + 'static,
        Outcome: Future<Output = Result<Response<Reply>, Status>> + Send + 'static,
    {
        let Some(channels) = self.channels(target) else {
            return std::future::ready(Err(Failure::NoPin)).boxed();
        };
        let response = call(client(pick(&channels).clone()));
        let ports = self.origin.ports.clone();
        async move {
            match ports.within(limit, response).await {
                Ok(response) => response.map(Response::into_inner).map_err(Failure::Status),
                Err(_) => Err(Failure::TimedOut),
            }
        }
        .boxed()
    }

    /// The peer's connections, replaced if its address, key or path changed. `None` if it has no key pin.
    fn channels(&self, target: &Target) -> Option<Arc<Channels>> {
        let pin = SpkiPin::from_bytes(&target.member.spki_pin)?;
        let mut peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        let announced = self.announced.lock().unwrap_or_else(PoisonError::into_inner);
        let address = announced.get(&target.node_id).unwrap_or(&target.member.cluster_addr);
        let is_valid = |route: &Route| route.pin == pin && route.advertised == *address;
        let link = match peers.get(&target.node_id).filter(|known| is_valid(&known.link.route)) {
            Some(known) if known.is_current() => return Some(known.clone()),
            Some(known) => known.link.clone(),
            None => {
                Link::new(Route::new(&self.origin, target.node_id, address, pin), self.this.clone())
            }
        };
        let channels = Arc::new(Channels::open(link));
        peers.insert(target.node_id, channels.clone());
        Some(channels)
    }
}

impl Channels {
    fn open(link: Arc<Link>) -> Self {
        Self {
            generation: link.generation(),
            replication: link.channel(link.receipts.clone(), OnReroute::Close),
            control: link.channel(Receipts::default(), OnReroute::Drain),
            snapshot: link.channel(link.receipts.clone(), OnReroute::Drain),
            forward: link.channel(Receipts::default(), OnReroute::Drain),
            link,
            heartbeats: ReusedStream::default(),
            read_points: ReusedStream::default(),
        }
    }

    fn is_current(&self) -> bool {
        self.generation == self.link.generation()
    }

    async fn read_index(
        &self,
        node_id: u64,
        request: v1::ReadIndexRequest,
    ) -> Result<v1::ReadIndexReply, PeerError> {
        let failed = move |status| Failure::Status(status).into_peer_error(node_id);
        let open = |requests| {
            let mut client = client(self.control.clone());
            async move {
                match client.read_indexes(requests).await {
                    Ok(replies) => Ok(replies.into_inner().map_err(failed).boxed()),
                    // Older peers support only unary calls.
                    Err(status) if status.code() == Code::Unimplemented => {
                        let reply = client.read_index(request).await.map_err(failed)?;
                        Ok(stream::iter([Ok(reply.into_inner())]).boxed())
                    }
                    Err(status) => Err(failed(status)),
                }
            }
            .boxed()
        };
        let reply = self.read_points.request(request, open).await?;
        reply.ok_or_else(|| failed(Status::aborted("the stream ended without a response")))
    }
}

impl PeerTransport for TonicTransport {
    fn greet(
        &self,
        target: &Target,
        request: v1::GreetRequest,
    ) -> BoxFuture<'static, Result<v1::GreetReply, PeerError>> {
        self.request(
            target,
            CONTROL_TIMEOUT,
            |channels| &channels.control,
            move |mut client| async move { client.greet(request).await },
        )
    }

    fn fetch_snapshot(
        &self,
        target: &Target,
        request: v1::FetchSnapshotRequest,
    ) -> BoxFuture<'static, Result<SnapshotParts, PeerError>> {
        let request = v1::ResumeFetchRequest { request: Some(request), header: None, chunks: 0 };
        self.resume_fetch(target, request)
    }

    fn resume_fetch(
        &self,
        target: &Target,
        request: v1::ResumeFetchRequest,
    ) -> BoxFuture<'static, Result<SnapshotParts, PeerError>> {
        let node_id = target.node_id;
        let fetch = |channel| resumption::fetch(channel, request).boxed();
        let opened = self.request_on_snapshot_channel(target, fetch);
        async move {
            let lost = move |status| Failure::Status(status).into_peer_error(node_id);
            Ok(opened.await?.map(move |part| part.map_err(lost)).boxed())
        }
        .boxed()
    }

    /// A stream of at most one request is a heartbeat. It uses the control connection, so that it
    /// does not queue behind replication.
    fn append(
        &self,
        target: &Target,
        mut requests: BoxStream<'static, v1::AppendRequest>,
    ) -> BoxFuture<'static, Result<ReplyStream<v1::AppendReply>, PeerError>> {
        let Some(channels) = self.channels(target) else {
            let error = Failure::NoPin.into_peer_error(target.node_id);
            return std::future::ready(Err(error)).boxed();
        };
        let (node_id, ports) = (target.node_id, self.origin.ports.clone());
        if requests.size_hint().1.is_none_or(|most| most > 1) {
            let (channel, receipts) =
                (channels.replication.clone(), channels.link.receipts.clone());
            return open_append(node_id, channel, receipts, requests, ports).boxed();
        }
        async move {
            let open = |sent| {
                let channel = channels.control.clone();
                open_append(node_id, channel, Receipts::default(), Box::pin(sent), ports).boxed()
            };
            let reply = match requests.next().await {
                Some(request) => channels.heartbeats.request(request, open).await?,
                None => None,
            };
            Ok(stream::iter(reply.map(Ok)).boxed())
        }
        .boxed()
    }

    fn vote(
        &self,
        target: &Target,
        request: v1::VoteRequest,
    ) -> BoxFuture<'static, Result<v1::VoteReply, PeerError>> {
        self.request(
            target,
            CONTROL_TIMEOUT,
            |channels| &channels.control,
            move |mut client| async move { client.vote(request).await },
        )
    }

    fn refuses_connections(&self, target: &Target, from: u64) -> BoxFuture<'static, bool> {
        let response = self.call_status(target, v1::StatusRequest { from, ..Default::default() });
        response.map(|result| result.is_err_and(|failure| failure.is_connection_refused())).boxed()
    }

    fn delivery_count(&self, node_id: u64) -> u64 {
        let peers = self.peers.lock().unwrap_or_else(PoisonError::into_inner);
        peers.get(&node_id).map_or(0, |channels| channels.link.receipts.count())
    }

    fn offer_snapshot(
        &self,
        target: &Target,
        offer: v1::SnapshotOffer,
    ) -> BoxFuture<'static, Result<v1::SnapshotOffset, PeerError>> {
        self.request_on_snapshot_channel(target, |channel| {
            resumption::offer(channel, offer).boxed()
        })
    }

    fn snapshot(
        &self,
        target: &Target,
        parts: BoxStream<'static, v1::SnapshotPart>,
    ) -> BoxFuture<'static, Result<v1::SnapshotReply, PeerError>> {
        self.request(
            target,
            SNAPSHOT_TIMEOUT,
            |channels| &channels.snapshot,
            |client| send_snapshot(client, parts),
        )
    }

    fn transfer(
        &self,
        target: &Target,
        request: v1::TransferRequest,
    ) -> BoxFuture<'static, Result<v1::TransferReply, PeerError>> {
        self.request(
            target,
            CONTROL_TIMEOUT,
            |channels| &channels.control,
            move |mut client| async move { client.transfer_leader(request).await },
        )
    }

    fn read_index(
        &self,
        target: &Target,
        request: v1::ReadIndexRequest,
    ) -> BoxFuture<'static, Result<v1::ReadIndexReply, PeerError>> {
        let (node_id, channels, ports) =
            (target.node_id, self.channels(target), self.origin.ports.clone());
        async move {
            let channels = channels.ok_or_else(|| Failure::NoPin.into_peer_error(node_id))?;
            let response =
                ports.within(CONTROL_TIMEOUT, channels.read_index(node_id, request)).await;
            response.map_err(|_| Failure::TimedOut.into_peer_error(node_id))?
        }
        .boxed()
    }

    fn status(
        &self,
        target: &Target,
        request: v1::StatusRequest,
    ) -> BoxFuture<'static, Result<v1::StatusReply, PeerError>> {
        self.member_status(target, request).map(|(reply, _)| reply).boxed()
    }
}

pub(crate) fn client(channel: Channel) -> PeerClient<Channel> {
    PeerClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Streams a snapshot. Generic and boxed so that rustc can prove the future `Send`.
fn send_snapshot<S>(
    mut client: PeerClient<Channel>,
    parts: S,
) -> BoxFuture<'static, Result<Response<v1::SnapshotReply>, Status>>
where
    S: Stream<Item = v1::SnapshotPart> + Send + 'static,
{
    async move { client.snapshot(parts).await }.boxed()
}

/// Streams a backup. Generic and boxed so that rustc can prove the future `Send`.
fn send_restore<S>(
    mut client: PeerClient<Channel>,
    parts: S,
) -> BoxFuture<'static, Result<Response<v1::ForwardReply>, Status>>
where
    S: Stream<Item = v1::RestorePart> + Send + 'static,
{
    async move { client.restore(parts).await }.boxed()
}

/// The timeout of control RPCs. Raft times out earlier, so this only frees abandoned calls.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(5);
/// Allows a large backup over a slow link. Keep-alive detects a dead peer much sooner.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
const UNSEAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Covers both transfer and installation. Keep-alive detects a dead peer much sooner.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
