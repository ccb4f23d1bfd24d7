//! The simulated network: typed messages with delay, loss, duplication and one-way partitions.
//!
//! Links connect machines, but messages are addressed to node IDs. A machine that rejoined under a
//! new ID does not receive messages for its old one. Like the real peer listener, a node rejects
//! removed nodes and accepts only Raft messages from unknown ones.
//!
//! A message is handled by a task of the receiving process. If that process dies, the sender gets
//! an "unreachable" error.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use conclave_core::ErrorCode;
use conclave_ports::{Clock, Spawn};
use conclave_proto::v1;
use conclave_raft::{
    PeerError, PeerTransport, Raft, SnapshotParts, StartupHandshake, Target, was_removed,
};
use futures::future::{BoxFuture, Either};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, TryFutureExt};
use tokio::sync::mpsc;

use crate::node::{NodeHost, Running};
use crate::request::{ClientError, ClientRequest, ClientResult};
use crate::world::process::Process;
use crate::world::{Prng, World, lock};

/// The network address of all clients. Machine numbers start at 1.
pub(crate) const CLIENT: u64 = 0;
/// The maximum number of messages in flight on one stream.
const STREAM_ITEMS_MAX: usize = 256;

/// One direction between two machines.
#[derive(Debug, Clone)]
pub(crate) struct Link {
    pub(crate) cut: bool,
    /// The sender's calls are refused, as by a proxy. Its responses to the receiver still arrive.
    pub(crate) refuses: bool,
    pub(crate) loss_permille: u64,
    pub(crate) duplicate_permille: u64,
    pub(crate) delay_us: (u64, u64),
}

impl Link {
    pub(crate) const GOOD: Self = Self {
        cut: false,
        refuses: false,
        loss_permille: 0,
        duplicate_permille: 0,
        delay_us: (200, 2_000),
    };
}

/// Links by sender and receiver. A missing link is [`Link::GOOD`].
pub(crate) type PeerLinks = BTreeMap<(u64, u64), Link>;

/// Whether a request comes directly from a client or was forwarded by another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    Client,
    Forwarded,
}

/// A handle to the network. Clones share its state.
#[derive(Clone)]
pub(crate) struct Network {
    world: Arc<World>,
    inner: Arc<Mutex<Inner>>,
}

struct Inner {
    rng: Prng,
    links: PeerLinks,
    /// Listening processes by machine number.
    endpoints: BTreeMap<u64, Endpoint>,
    /// Machine numbers by current or former node ID.
    machines: BTreeMap<u64, u64>,
}

/// A listening process.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub(crate) process: Process,
    pub(crate) node_id: u64,
    pub(crate) handshake: StartupHandshake,
    pub(crate) host: NodeHost,
    /// Empty until the node has started Raft.
    pub(crate) running: Arc<OnceLock<Arc<Running>>>,
}

/// The class of a peer message, which determines who may send it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MessageKind {
    /// Also accepted from a node that the receiver does not know yet.
    Raft,
    Member,
}

impl Network {
    pub(crate) fn new(world: Arc<World>, seed: u64) -> Self {
        let inner = Inner {
            rng: Prng::new(seed, 1),
            links: BTreeMap::new(),
            endpoints: BTreeMap::new(),
            machines: BTreeMap::new(),
        };
        Self { world, inner: Arc::new(Mutex::new(inner)) }
    }

    pub(crate) fn attach(&self, machine: u64, endpoint: Endpoint) {
        let mut inner = self.lock();
        inner.machines.insert(endpoint.node_id, machine);
        inner.endpoints.insert(machine, endpoint);
    }

    pub(crate) fn detach(&self, machine: u64) {
        self.lock().endpoints.remove(&machine);
    }

    /// Replaces all links.
    pub(crate) fn set_links(&self, links: PeerLinks) {
        self.lock().links = links;
    }

    /// The peer transport of node `from`.
    pub(crate) fn transport(&self, from: u64, process: Process) -> Arc<dyn PeerTransport> {
        Arc::new(Transport { from, process, network: self.clone() })
    }

    /// Sends a client request to a machine. `None` means no response, so the outcome is unknown.
    pub(crate) fn request(
        &self,
        machine: u64,
        request: ClientRequest,
    ) -> BoxFuture<'static, Option<ClientResult>> {
        let network = self.clone();
        async move {
            network.transmit(CLIENT, machine).await.ok()?;
            let endpoint = network.lock().endpoints.get(&machine).cloned();
            let serving = endpoint.and_then(|it| Some((it.process, it.running.get()?.clone())));
            let Some((process, running)) = serving else {
                return Some(Err(ClientError::new(ErrorCode::Unavailable, "connection refused")));
            };
            let response = process.run(running.serve(request, Origin::Client)).await?;
            network.transmit(machine, CLIENT).await.ok()?;
            Some(response)
        }
        .boxed()
    }

    /// Forwards a request from one node to the leader. Otherwise like [`Self::request`].
    pub(crate) fn forward(
        &self,
        from: u64,
        to: u64,
        request: ClientRequest,
    ) -> BoxFuture<'static, Option<ClientResult>> {
        let network = self.clone();
        async move {
            let route = network.route(from, to).ok()?;
            network.transmit(route.0, route.1).await.ok()?;
            let (process, running) = network.accept(from, to, MessageKind::Member).ok()?;
            let response = process.run(running.serve(request, Origin::Forwarded)).await?;
            network.transmit(route.1, route.0).await.ok()?;
            Some(response)
        }
        .boxed()
    }

    /// The highest log index that all running peers have recorded as durable on `node_id`, and
    /// those peers' processes. Returns `None` if fewer than two peers are running.
    pub(crate) fn peer_high_water_mark(&self, node_id: u64) -> Option<(u64, Vec<Process>)> {
        let inner = self.lock();
        let others = inner.endpoints.values().filter(|endpoint| endpoint.node_id != node_id);
        let others: Vec<_> = others.filter(|endpoint| endpoint.running.get().is_some()).collect();
        let indexes = others.iter().filter_map(|it| it.running.get()).map(|running| {
            let durable = running.high_water.get(node_id).and_then(|mark| mark.durable);
            durable.map_or(0, |id| id.index)
        });
        let processes = others.iter().map(|endpoint| endpoint.process.clone()).collect();
        if others.len() < 2 { None } else { Some((indexes.min()?, processes)) }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        lock(&self.inner)
    }

    /// Resolves two node IDs to machine numbers.
    fn route(&self, from: u64, to: u64) -> Result<(u64, u64), PeerError> {
        let inner = self.lock();
        let machine = |id| inner.machines.get(id).copied();
        let route = machine(&from).zip(machine(&to));
        route.ok_or_else(|| unreachable(to, "its address is unknown"))
    }

    /// The process of a node, if it is up.
    pub(crate) fn endpoint(&self, node_id: u64) -> Result<Endpoint, PeerError> {
        let inner = self.lock();
        let endpoint = inner.machines.get(&node_id).and_then(|at| inner.endpoints.get(at));
        let endpoint = endpoint.filter(|endpoint| endpoint.node_id == node_id).cloned();
        endpoint.ok_or_else(|| unreachable(node_id, "it does not run"))
    }

    /// Returns node `to` if it is running and accepts this kind of message from `from`.
    fn accept(
        &self,
        from: u64,
        to: u64,
        kind: MessageKind,
    ) -> Result<(Process, Arc<Running>), PeerError> {
        if self.is_refused(from, to) {
            return Err(unreachable(to, "the connection was refused"));
        }
        let Endpoint { process, running, .. } = self.endpoint(to)?;
        let running = running.get().ok_or_else(|| rejection(to, "it is starting"))?.clone();
        if !is_authorized(&running, from, kind) {
            return Err(rejection(to, "it does not know the caller"));
        }
        Ok((process, running))
    }

    fn is_refused(&self, from: u64, to: u64) -> bool {
        self.endpoint(to).is_err()
            || self.route(from, to).is_ok_and(|it| self.link(it.0, it.1).refuses)
    }

    fn link(&self, from: u64, to: u64) -> Link {
        self.lock().links.get(&(from, to)).cloned().unwrap_or(Link::GOOD)
    }

    /// The latency of one message, or `None` if it is lost.
    fn delay(&self, from: u64, to: u64) -> Option<Duration> {
        let link = self.link(from, to);
        if link.cut {
            return None;
        }
        let mut inner = self.lock();
        if inner.rng.chance(link.loss_permille) {
            drop(inner);
            self.world.count(|coverage| coverage.messages_lost += 1);
            return None;
        }
        Some(inner.rng.duration(link.delay_us.0, link.delay_us.1))
    }

    /// How long a sender takes to notice a lost message. As with real connections, it is either
    /// almost immediate or a timeout.
    fn loss_detection_time(&self) -> Duration {
        let rng = &mut self.lock().rng;
        if rng.chance(500) { rng.duration(500, 5_000) } else { rng.duration(100_000, 900_000) }
    }

    fn duplicate_delay(&self, from: u64, to: u64) -> Option<Duration> {
        let link = self.link(from, to);
        let rng = &mut self.lock().rng;
        rng.chance(link.duplicate_permille).then(|| rng.duration(1_000, 400_000))
    }

    /// Delays for one message's trip, or fails if the message is lost.
    async fn transmit(&self, from: u64, to: u64) -> Result<(), PeerError> {
        let Some(delay) = self.delay(from, to) else {
            self.world.clock.sleep(self.loss_detection_time()).await;
            return Err(unreachable(to, "the message was lost"));
        };
        self.world.clock.sleep(delay).await;
        if self.link(from, to).cut {
            return Err(unreachable(to, "the link was cut"));
        }
        Ok(())
    }

    /// A unary RPC.
    async fn call<T: Send + 'static>(
        self,
        (from, to): (u64, u64),
        (kind, may_duplicate): (MessageKind, bool),
        handle: impl Fn(Raft) -> BoxFuture<'static, Result<T, PeerError>> + Send,
    ) -> Result<T, PeerError> {
        let route = self.route(from, to)?;
        self.transmit(route.0, route.1).await?;
        let (process, running) = self.accept(from, to, kind)?;
        if may_duplicate && let Some(delay) = self.duplicate_delay(route.0, route.1) {
            self.world.count(|coverage| coverage.messages_doubled += 1);
            let (clock, again) = (self.world.clock.clone(), handle(running.raft.clone()));
            let duplicate = async move {
                clock.sleep(delay).await;
                drop(again.await);
            };
            process.spawn("duplicate message", duplicate.boxed());
        }
        let response = process.run(handle(running.raft.clone())).await;
        drop(running);
        let response = response.ok_or_else(|| unreachable(to, "it died"))?;
        self.transmit(route.1, route.0).await?;
        response
    }

    /// Sends the start-up handshake. The receiver serves it even while it is starting itself.
    async fn handshake(
        self,
        (from, to): (u64, u64),
        request: v1::GreetRequest,
    ) -> Result<v1::GreetReply, PeerError> {
        let route = self.route(from, to)?;
        self.transmit(route.0, route.1).await?;
        let Endpoint { process, handshake, .. } = self.endpoint(to)?;
        let response = process.run(async move { handshake.respond(&request) }).await;
        let response = response.ok_or_else(|| unreachable(to, "it died"))?;
        self.world.count(|coverage| coverage.greetings += 1);
        self.transmit(route.1, route.0).await?;
        Ok(response)
    }

    /// How long a broken stream still appears to be open.
    fn stall_time(&self) -> Duration {
        let rng = &mut self.lock().rng;
        if rng.chance(500) { Duration::ZERO } else { rng.duration(1_000_000, 4_000_000) }
    }

    /// Sends `items` in order, each with its arrival time. The stream ends at the first lost item.
    async fn send_stream<T: Send + 'static>(
        self,
        (from, to): (u64, u64),
        mut items: BoxStream<'static, T>,
        out: mpsc::Sender<(Duration, T)>,
    ) {
        let mut at = Duration::ZERO;
        loop {
            let closed = std::pin::pin!(out.closed());
            let next = match futures::future::select(items.next(), closed).await {
                Either::Left((next, _)) => next,
                Either::Right(_) => None,
            };
            let Some(item) = next else { return };
            let Some(delay) = self.delay(from, to) else {
                let stalled = self.world.clock.sleep(self.stall_time());
                futures::future::select(stalled, std::pin::pin!(out.closed())).await;
                return;
            };
            at = at.max(self.world.clock.monotonic() + delay);
            if out.send((at, item)).await.is_err() {
                return;
            }
        }
    }

    /// The receiving end of [`Self::send_stream`].
    fn receive_stream<T: Send + 'static>(
        &self,
        (from, to): (u64, u64),
        items: mpsc::Receiver<(Duration, T)>,
    ) -> impl Stream<Item = T> + Send + 'static {
        let network = self.clone();
        futures::stream::unfold((network, items), move |(network, mut items)| async move {
            let (at, item) = items.recv().await?;
            let now = network.world.clock.monotonic();
            network.world.clock.sleep(at.saturating_sub(now)).await;
            if network.link(from, to).cut {
                network.world.clock.sleep(network.stall_time()).await;
                return None;
            }
            Some((item, (network, items)))
        })
    }
}

impl conclave_promotion::Transport for Network {
    fn send(
        &self,
        target: &Target,
        request: v1::PromotionRequest,
        limit: Duration,
    ) -> BoxFuture<'static, Result<v1::PromotionReply, PeerError>> {
        let (network, to) = (self.clone(), target.node_id);
        let timeout =
            self.world.clock.sleep(limit).map(move |()| Err(unreachable(to, "timed out")));
        let call = async move {
            let route = network.route(request.from, to)?;
            network.transmit(route.0, route.1).await?;
            let Endpoint { process, host, .. } = network.endpoint(to)?;
            let response = process.run(host.serve(request)).await;
            let response = response.ok_or_else(|| unreachable(to, "it died"))?;
            network.transmit(route.1, route.0).await?;
            response.map_err(|error| rejection(to, &error.to_string()))
        };
        futures::future::select(call.boxed(), timeout).map(|first| first.factor_first().0).boxed()
    }
}

fn unreachable(node_id: u64, reason: &str) -> PeerError {
    PeerError::Unreachable { node_id, reason: reason.to_owned() }
}

fn rejection(node_id: u64, reason: &str) -> PeerError {
    PeerError::Refused { node_id, reason: reason.to_owned() }
}

fn is_authorized(running: &Running, from: u64, kind: MessageKind) -> bool {
    let members = running.raft.status().members;
    let applied = running.state.applied().membership;
    members.iter().any(|view| view.member.node_id == from)
        || (kind == MessageKind::Raft && !was_removed(applied.as_ref(), from))
}

struct Transport {
    from: u64,
    /// The sending process.
    process: Process,
    network: Network,
}

impl Transport {
    fn route(&self, target: &Target) -> (u64, u64) {
        (self.from, target.node_id)
    }

    /// Sends `items` to a peer in the background. Returns the stream as the peer receives it.
    fn open_stream<T: Send + 'static>(
        &self,
        to: u64,
        items: BoxStream<'static, T>,
    ) -> BoxStream<'static, T> {
        let Ok(route) = self.network.route(self.from, to) else {
            return futures::stream::empty().boxed();
        };
        let (sender, receiver) = mpsc::channel(STREAM_ITEMS_MAX);
        self.process.spawn(
            "outgoing stream",
            self.network.clone().send_stream(route, items, sender).boxed(),
        );
        self.network.receive_stream(route, receiver).boxed()
    }
}

type AppendReplies = BoxStream<'static, Result<v1::AppendReply, PeerError>>;

impl PeerTransport for Transport {
    fn append(
        &self,
        target: &Target,
        requests: BoxStream<'static, v1::AppendRequest>,
    ) -> BoxFuture<'static, Result<AppendReplies, PeerError>> {
        let (network, from, to) = (self.network.clone(), self.from, target.node_id);
        let requests = self.open_stream(to, requests);
        async move {
            let route = network.route(from, to)?;
            network.transmit(route.0, route.1).await?;
            let (process, running) = network.accept(from, to, MessageKind::Raft)?;
            let (sender, receiver) = mpsc::channel(STREAM_ITEMS_MAX);
            let back = network.clone();
            let requests = running.intercept_appends(requests);
            let serving = async move {
                let replies = running.raft.on_append(requests);
                drop(running);
                back.send_stream((route.1, route.0), replies, sender).await;
            };
            process.spawn("incoming stream", serving.boxed());
            Ok(network.receive_stream((route.1, route.0), receiver).boxed())
        }
        .boxed()
    }

    fn vote(
        &self,
        target: &Target,
        request: v1::VoteRequest,
    ) -> BoxFuture<'static, Result<v1::VoteReply, PeerError>> {
        let handle = move |raft: Raft| async move { raft.on_vote(request).await }.boxed();
        self.network.clone().call(self.route(target), (MessageKind::Raft, true), handle).boxed()
    }

    fn refuses_connections(&self, target: &Target, from: u64) -> BoxFuture<'static, bool> {
        let (network, to) = (self.network.clone(), target.node_id);
        async move {
            let Ok(route) = network.route(from, to) else { return false };
            network.transmit(route.0, route.1).await.is_ok() && network.is_refused(from, to)
        }
        .boxed()
    }

    fn offer_snapshot(
        &self,
        target: &Target,
        offer: v1::SnapshotOffer,
    ) -> BoxFuture<'static, Result<v1::SnapshotOffset, PeerError>> {
        let handle =
            move |raft: Raft| std::future::ready(raft.on_snapshot_offer(offer.clone())).boxed();
        self.network.clone().call(self.route(target), (MessageKind::Raft, false), handle).boxed()
    }

    fn snapshot(
        &self,
        target: &Target,
        parts: BoxStream<'static, v1::SnapshotPart>,
    ) -> BoxFuture<'static, Result<v1::SnapshotReply, PeerError>> {
        let (network, from, to) = (self.network.clone(), self.from, target.node_id);
        let parts = self.open_stream(to, parts);
        async move {
            let route = network.route(from, to)?;
            network.transmit(route.0, route.1).await?;
            let (process, running) = network.accept(from, to, MessageKind::Raft)?;
            let raft = running.raft.clone();
            drop(running);
            let result = process.run(async move { raft.on_snapshot(parts).await }).await;
            let reply = result.ok_or_else(|| unreachable(to, "it died"))??;
            network.world.count(|coverage| coverage.snapshots_installed += 1);
            network.world.event(format_args!("node {to} took a snapshot of node {from}"));
            network.transmit(route.1, route.0).await?;
            Ok(reply)
        }
        .boxed()
    }

    fn transfer(
        &self,
        target: &Target,
        request: v1::TransferRequest,
    ) -> BoxFuture<'static, Result<v1::TransferReply, PeerError>> {
        let handle = move |raft: Raft| async move { raft.on_transfer(request).await }.boxed();
        self.network.clone().call(self.route(target), (MessageKind::Raft, false), handle).boxed()
    }

    fn read_index(
        &self,
        target: &Target,
        request: v1::ReadIndexRequest,
    ) -> BoxFuture<'static, Result<v1::ReadIndexReply, PeerError>> {
        let handle = move |raft: Raft| async move { raft.on_read_index(request).await }.boxed();
        self.network.clone().call(self.route(target), (MessageKind::Member, true), handle).boxed()
    }

    fn greet(
        &self,
        target: &Target,
        request: v1::GreetRequest,
    ) -> BoxFuture<'static, Result<v1::GreetReply, PeerError>> {
        self.network.clone().handshake(self.route(target), request).boxed()
    }

    fn fetch_snapshot(
        &self,
        target: &Target,
        request: v1::FetchSnapshotRequest,
    ) -> BoxFuture<'static, Result<SnapshotParts, PeerError>> {
        let (network, (from, to)) = (self.network.clone(), self.route(target));
        async move {
            let route = network.route(from, to)?;
            network.transmit(route.0, route.1).await?;
            let Endpoint { process, handshake, running, .. } = network.endpoint(to)?;
            let result = process.run(async move {
                let parts = handshake.on_fetch_snapshot(&request);
                if parts.is_err()
                    && handshake.needs_new_snapshot(&request)
                    && let Some(running) = running.get()
                {
                    // The caller retries, and then finds this snapshot.
                    running.raft.trigger_snapshot().await;
                }
                parts
            });
            let result = result.await;
            let parts = result.ok_or_else(|| unreachable(to, "it died"))??;
            network.world.count(|coverage| coverage.snapshots_fetched += 1);
            let (sender, receiver) = mpsc::channel(STREAM_ITEMS_MAX);
            let back = (route.1, route.0);
            process.spawn(
                "outgoing snapshot",
                network.clone().send_stream(back, parts, sender).boxed(),
            );
            Ok(network.receive_stream(back, receiver).boxed())
        }
        .boxed()
    }

    fn status(
        &self,
        target: &Target,
        request: v1::StatusRequest,
    ) -> BoxFuture<'static, Result<v1::StatusReply, PeerError>> {
        let handle = move |raft: Raft| async move { raft.on_status(request).await }.boxed();
        let result =
            self.network.clone().call(self.route(target), (MessageKind::Member, true), handle);
        let world = self.network.world.clone();
        let compares = request.hash_index > 0;
        result
            .inspect_ok(move |reply| {
                if compares && !reply.state_hash.is_empty() {
                    world.count(|coverage| coverage.hash_comparisons += 1);
                }
            })
            .boxed()
    }
}
