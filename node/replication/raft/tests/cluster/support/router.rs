//! The simulated network, with 1 ms of latency in each direction and links that can be cut.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_raft::{PeerError, PeerTransport, Raft, SnapshotParts, StartupHandshake, Target};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};

const HOP: Duration = Duration::from_millis(1);

/// Modifies a status reply in transit.
pub(crate) type Tamper = Arc<dyn Fn(&mut v1::StatusReply) + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Router {
    ports: Ports,
    inner: Arc<Mutex<Inner>>,
}

#[derive(Default)]
struct Inner {
    nodes: BTreeMap<u64, Raft>,
    handshakes: BTreeMap<u64, StartupHandshake>,
    /// The links that are down, as (sender, receiver).
    cut: BTreeSet<(u64, u64)>,
    /// The connections that are refused although the callee runs, as (caller, callee).
    closed: BTreeSet<(u64, u64)>,
    /// Status modifications, by (requester, responder).
    tampered: BTreeMap<(u64, u64), Tamper>,
    /// The nodes that refuse every append request.
    refusing: BTreeSet<u64>,
    /// The number of replication streams opened to each node, excluding heartbeats.
    streams: BTreeMap<u64, u64>,
    heartbeats: BTreeMap<u64, u64>,
    /// The number of requests without entries on each node's replication streams.
    empty_requests: BTreeMap<u64, u64>,
    read_index_calls: u64,
    snapshot_calls: u64,
    last_vote: Option<v1::VoteRequest>,
    /// The extra latency of each snapshot part.
    snapshot_delay: Duration,
}

impl Router {
    pub(crate) fn new(ports: Ports) -> Self {
        Self { ports, inner: Arc::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().expect("no test panics while it holds the router")
    }

    pub(crate) fn attach(&self, id: u64, raft: Raft) {
        self.lock().nodes.insert(id, raft);
    }

    pub(crate) fn handshake(&self, id: u64) -> Option<StartupHandshake> {
        self.lock().handshakes.get(&id).cloned()
    }

    /// Makes a node respond to start-up handshakes, whether or not Raft is running on it.
    pub(crate) fn attach_handshake(&self, id: u64, handshake: StartupHandshake) {
        self.lock().handshakes.insert(id, handshake);
    }

    pub(crate) fn detach(&self, id: u64) {
        let mut inner = self.lock();
        inner.nodes.remove(&id);
        inner.handshakes.remove(&id);
    }

    pub(crate) fn cut(&self, a: u64, b: u64) {
        self.lock().cut.extend([(a, b), (b, a)]);
    }

    pub(crate) fn isolate(&self, id: u64, others: impl IntoIterator<Item = u64>) {
        others.into_iter().for_each(|other| self.cut(id, other));
    }

    pub(crate) fn heal(&self) {
        self.lock().cut.clear();
        self.lock().closed.clear();
    }

    /// Refuses one node's calls to another, as a proxy can. Calls in the other direction still work.
    pub(crate) fn refuse_connections(&self, from: u64, to: u64) {
        self.lock().closed.insert((from, to));
    }

    pub(crate) fn tamper(&self, requester: u64, responder: u64, tamper: Tamper) {
        self.lock().tampered.insert((requester, responder), tamper);
    }

    pub(crate) fn refuse_appends(&self, id: u64) {
        self.lock().refusing.insert(id);
    }

    pub(crate) fn accept_appends(&self, id: u64) {
        self.lock().refusing.remove(&id);
    }

    /// The numbers of replication streams and heartbeats attempted to node `id`.
    pub(crate) fn append_calls(&self, id: u64) -> (u64, u64) {
        let inner = self.lock();
        let count = |calls: &BTreeMap<u64, u64>| calls.get(&id).copied().unwrap_or(0);
        (count(&inner.streams), count(&inner.heartbeats))
    }

    fn count_append(&self, to: u64, single: bool) -> Result<(), PeerError> {
        let mut inner = self.lock();
        let calls = if single { &mut inner.heartbeats } else { &mut inner.streams };
        *calls.entry(to).or_default() += 1;
        if !inner.refusing.contains(&to) {
            return Ok(());
        }
        Err(PeerError::Refused { node_id: to, reason: "raft does not run here".to_owned() })
    }

    /// The number of requests without entries sent to node `id`, excluding heartbeats.
    pub(crate) fn empty_requests(&self, id: u64) -> u64 {
        self.lock().empty_requests.get(&id).copied().unwrap_or(0)
    }

    fn count_request(&self, to: u64, request: &v1::AppendRequest) {
        if request.entries.is_empty() {
            *self.lock().empty_requests.entry(to).or_default() += 1;
        }
    }

    pub(crate) fn read_index_calls(&self) -> u64 {
        self.lock().read_index_calls
    }

    /// Adds `delay` to each part of every later snapshot transfer from a leader.
    pub(crate) fn slow_snapshots(&self, delay: Duration) {
        self.lock().snapshot_delay = delay;
    }

    pub(crate) fn snapshot_calls(&self) -> u64 {
        self.lock().snapshot_calls
    }

    pub(crate) fn last_vote(&self) -> Option<v1::VoteRequest> {
        self.lock().last_vote
    }

    pub(crate) fn transport(&self, from: u64) -> Arc<dyn PeerTransport> {
        Arc::new(Transport { from, router: self.clone() })
    }

    fn open(&self, from: u64, to: u64) -> bool {
        let inner = self.lock();
        inner.nodes.contains_key(&to) && !inner.cut.contains(&(from, to))
    }

    /// Simulates a request's latency, and returns the receiving node if it is reachable.
    async fn reach(&self, from: u64, to: u64) -> Result<Raft, PeerError> {
        self.ports.clock.sleep(HOP).await;
        if !self.open(from, to) || self.lock().closed.contains(&(from, to)) {
            return Err(unreachable(to));
        }
        self.lock().nodes.get(&to).cloned().ok_or_else(|| unreachable(to))
    }

    fn reach_handshake(&self, from: u64, to: u64) -> Result<StartupHandshake, PeerError> {
        let cut = self.lock().cut.contains(&(from, to));
        self.handshake(to).filter(|_| !cut).ok_or_else(|| unreachable(to))
    }

    /// Simulates a response's latency, and delivers it if the link is still up.
    async fn respond<T>(
        &self,
        from: u64,
        to: u64,
        response: Result<T, PeerError>,
    ) -> Result<T, PeerError> {
        self.ports.clock.sleep(HOP).await;
        if self.open(from, to) { response } else { Err(unreachable(from)) }
    }

    /// Delays each item of a stream by one hop. The stream ends if the link is cut.
    fn hop<T: Send + 'static>(
        &self,
        from: u64,
        to: u64,
        items: BoxStream<'static, T>,
    ) -> BoxStream<'static, T> {
        let router = self.clone();
        futures::stream::unfold((router, items), move |(router, mut items)| async move {
            let item = items.next().await?;
            router.ports.clock.sleep(HOP).await;
            router.open(from, to).then_some((item, (router, items)))
        })
        .boxed()
    }
}

fn unreachable(node_id: u64) -> PeerError {
    PeerError::Unreachable { node_id, reason: "the link is cut".to_owned() }
}

struct Transport {
    from: u64,
    router: Router,
}

impl Transport {
    /// Sends a unary RPC: runs `call` on the receiving node, with one hop of latency each way.
    fn call<T: Send + 'static>(
        &self,
        to: u64,
        call: impl FnOnce(Raft) -> BoxFuture<'static, Result<T, PeerError>> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, PeerError>> {
        let (router, from) = (self.router.clone(), self.from);
        async move {
            let raft = router.reach(from, to).await?;
            let response = call(raft).await;
            router.respond(to, from, response).await
        }
        .boxed()
    }
}

impl PeerTransport for Transport {
    fn append(
        &self,
        target: &Target,
        requests: BoxStream<'static, v1::AppendRequest>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<v1::AppendReply, PeerError>>, PeerError>>
    {
        let (router, from, to) = (self.router.clone(), self.from, target.node_id);
        let single = requests.size_hint().1 == Some(1);
        async move {
            router.count_append(to, single)?;
            let raft = router.reach(from, to).await?;
            let counter = router.clone();
            let requests = requests.inspect(move |request| {
                if !single {
                    counter.count_request(to, request);
                }
            });
            let replies = raft.on_append(router.hop(from, to, requests.boxed()));
            Ok(router.hop(to, from, replies))
        }
        .boxed()
    }

    fn vote(
        &self,
        target: &Target,
        request: v1::VoteRequest,
    ) -> BoxFuture<'static, Result<v1::VoteReply, PeerError>> {
        self.router.lock().last_vote = Some(request);
        self.call(target.node_id, move |raft: Raft| {
            async move { raft.on_vote(request).await }.boxed()
        })
    }

    fn refuses_connections(&self, target: &Target, from: u64) -> BoxFuture<'static, bool> {
        let (router, link) = (self.router.clone(), (from, target.node_id));
        async move {
            router.ports.clock.sleep(HOP * 2).await;
            let inner = router.lock();
            let has_exited = !inner.handshakes.contains_key(&link.1);
            inner.closed.contains(&link) || (has_exited && !inner.cut.contains(&link))
        }
        .boxed()
    }

    fn offer_snapshot(
        &self,
        target: &Target,
        offer: v1::SnapshotOffer,
    ) -> BoxFuture<'static, Result<v1::SnapshotOffset, PeerError>> {
        self.call(target.node_id, |raft: Raft| async move { raft.on_snapshot_offer(offer) }.boxed())
    }

    fn snapshot(
        &self,
        target: &Target,
        parts: BoxStream<'static, v1::SnapshotPart>,
    ) -> BoxFuture<'static, Result<v1::SnapshotReply, PeerError>> {
        self.router.lock().snapshot_calls += 1;
        let (clock, delay) = (self.router.ports.clock.clone(), self.router.lock().snapshot_delay);
        let parts = parts.then(move |part| clock.sleep(delay).map(|()| part)).boxed();
        let parts = self.router.hop(self.from, target.node_id, parts);
        self.call(target.node_id, move |raft: Raft| {
            async move { raft.on_snapshot(parts).await }.boxed()
        })
    }

    fn transfer(
        &self,
        target: &Target,
        request: v1::TransferRequest,
    ) -> BoxFuture<'static, Result<v1::TransferReply, PeerError>> {
        self.call(target.node_id, move |raft: Raft| {
            async move { raft.on_transfer(request).await }.boxed()
        })
    }

    fn read_index(
        &self,
        target: &Target,
        request: v1::ReadIndexRequest,
    ) -> BoxFuture<'static, Result<v1::ReadIndexReply, PeerError>> {
        self.router.lock().read_index_calls += 1;
        self.call(target.node_id, move |raft: Raft| {
            async move { raft.on_read_index(request).await }.boxed()
        })
    }

    fn greet(
        &self,
        target: &Target,
        request: v1::GreetRequest,
    ) -> BoxFuture<'static, Result<v1::GreetReply, PeerError>> {
        let (router, from, to) = (self.router.clone(), self.from, target.node_id);
        async move {
            router.ports.clock.sleep(HOP).await;
            let reply = router.reach_handshake(from, to)?.respond(&request);
            router.ports.clock.sleep(HOP).await;
            Ok(reply)
        }
        .boxed()
    }

    fn fetch_snapshot(
        &self,
        target: &Target,
        request: v1::FetchSnapshotRequest,
    ) -> BoxFuture<'static, Result<SnapshotParts, PeerError>> {
        let (router, from, to) = (self.router.clone(), self.from, target.node_id);
        async move {
            router.ports.clock.sleep(HOP).await;
            let parts = router.reach_handshake(from, to)?.on_fetch_snapshot(&request)?;
            Ok(router.hop(to, to, parts))
        }
        .boxed()
    }

    fn status(
        &self,
        target: &Target,
        request: v1::StatusRequest,
    ) -> BoxFuture<'static, Result<v1::StatusReply, PeerError>> {
        let tamper = self.router.lock().tampered.get(&(self.from, target.node_id)).cloned();
        self.call(target.node_id, move |raft: Raft| {
            async move {
                let mut status = raft.on_status(request).await?;
                if let Some(tamper) = tamper {
                    tamper(&mut status);
                }
                Ok(status)
            }
            .boxed()
        })
    }
}
