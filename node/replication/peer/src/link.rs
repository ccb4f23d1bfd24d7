//! Chooses the path to one member: the direct [`Route`], or a tunnel through another member.
//!
//! A request uses only the current path, so a dead member fails it as quickly as without relays.
//! A connection that fails or goes quiet starts a search in the background. A relay is adopted only
//! if a handshake through it succeeds while a direct one does not. The direct route is then probed
//! until it works again.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use conclave_ports::Ports;
use conclave_proto::v1;
use conclave_tls::Expect;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;
use tonic::transport::Channel;
use tower_service::Service;

use crate::TonicTransport;
use crate::connect::{endpoint, secure, step};
use crate::liveness::{Monitored, Receipts};
use crate::relay::open_tunnel;
use crate::route::{Route, connection_limit};

pub(crate) struct Link {
    pub(crate) route: Arc<Route>,
    /// The receipts on the replication and snapshot connections.
    pub(crate) receipts: Receipts,
    transport: Weak<TonicTransport>,
    /// Counts the changes of path. It changes only while `state` is locked.
    generation: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    detour: Option<Detour>,
    /// [`Duration::MAX`] while a search runs.
    search_due: Duration,
    rerouting_until: Duration,
}

#[derive(Clone)]
struct Detour {
    relay: Arc<Route>,
    handshake_time: Duration,
}

/// What happens to a connection when its link changes to another path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnReroute {
    /// Its requests finish, because their outcome would otherwise be unknown.
    Drain,
    /// It is closed, because its stream would never end.
    Close,
}

trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}
impl<Io: AsyncRead + AsyncWrite + Send + Unpin> Connection for Io {}

impl Link {
    pub(crate) fn new(route: Arc<Route>, transport: Weak<TonicTransport>) -> Arc<Self> {
        let (receipts, generation, state) = Default::default();
        Arc::new(Self { route, receipts, transport, generation, state })
    }

    /// A channel that connects on first use and reconnects after failures.
    pub(crate) fn channel(self: &Arc<Self>, receipts: Receipts, on_reroute: OnReroute) -> Channel {
        let link = Arc::clone(self);
        endpoint().connect_with_connector_lazy(Dialer { link, receipts, on_reroute })
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Relaxed)
    }

    pub(crate) fn relay_id(&self) -> Option<u64> {
        self.state().detour.as_ref().map(|detour| detour.relay.node_id)
    }

    pub(crate) fn is_rerouting(&self) -> bool {
        self.now() < self.state().rerouting_until
    }

    async fn connect(self: &Arc<Self>, generation: u64) -> io::Result<Box<dyn Connection>> {
        let detour = self.state().detour.clone();
        let connected = match detour {
            None => self.route.connect().await.map(|tls| Box::new(tls) as Box<dyn Connection>),
            Some(Detour { relay, handshake_time }) => {
                self.connect_through(&relay, connection_limit(handshake_time)).await
            }
        };
        if connected.is_err() {
            self.change_path(Some(generation), None);
            self.start_search();
        }
        connected
    }

    async fn connect_through(
        &self,
        relay: &Arc<Route>,
        limit: Duration,
    ) -> io::Result<Box<dyn Connection>> {
        let connecting = async {
            let tunnel = open_tunnel(relay, self.target()).await?;
            secure(&self.route.origin.identity, self.ports(), tunnel, Expect::Pin(self.route.pin))
                .await
        };
        let tls = step(self.ports(), "connecting through a relay", limit, connecting.boxed());
        Ok(Box::new(tls.await?))
    }

    pub(crate) fn start_search(self: &Arc<Self>) {
        let mut state = self.state();
        if self.now() < state.search_due {
            return;
        }
        state.search_due = Duration::MAX;
        drop(state);
        let this = Arc::clone(self);
        let searching = async move {
            this.search().await;
            this.state().search_due = this.now() + SEARCH_PAUSE;
        };
        self.ports().spawn.spawn_contained("relay search", searching.boxed());
    }

    /// Tries the neighbors that reach the member, the nearest first. While the member is down, this
    /// costs one small call to each neighbor.
    async fn search(self: &Arc<Self>) {
        let mut checks = FuturesUnordered::new();
        for neighbor in self.transport.upgrade().map(|it| it.neighbors()).unwrap_or_default() {
            if neighbor.route.pin != self.route.pin {
                let target = self.target();
                checks.push(async move { neighbor.check(target).await.map(|()| neighbor.route) });
            }
        }
        while let Some(checked) = checks.next().await {
            let Ok(relay) = checked else { continue };
            self.state().rerouting_until = self.now() + REROUTING_TIME;
            let detour = tokio::select! {
                biased;
                Ok(_) = self.route.connect() => None,
                detour = self.try_relay(relay) => match detour {
                    Ok(detour) => Some(detour),
                    Err(_) => continue,
                },
            };
            if detour.as_ref().map(|detour| detour.relay.node_id) == self.relay_id() {
                self.state().rerouting_until = Duration::ZERO;
            }
            return self.change_path(None, detour);
        }
    }

    /// Tests a tunnel, and then leaves the direct route time to win.
    async fn try_relay(&self, relay: Arc<Route>) -> io::Result<Detour> {
        let began = self.now();
        self.connect_through(&relay, REROUTING_TIME).await?;
        let handshake_time = self.now().saturating_sub(began);
        self.ports().clock.sleep(DIRECT_ADVANTAGE).await;
        Ok(Detour { relay, handshake_time })
    }

    /// Changes the path, unless it has changed since the generation `expected`.
    fn change_path(self: &Arc<Self>, expected: Option<u64>, detour: Option<Detour>) {
        let id_of = |detour: Option<&Detour>| detour.map(|detour| detour.relay.node_id);
        let (mut state, node_id, relay) =
            (self.state(), self.route.node_id, id_of(detour.as_ref()));
        if relay == id_of(state.detour.as_ref())
            || expected.is_some_and(|it| it != self.generation())
        {
            return;
        }
        state.detour = detour;
        let generation = self.generation.fetch_add(1, Ordering::Relaxed) + 1;
        drop(state);
        if relay.is_some() {
            tracing::warn!(node_id, relay, "the link to a peer is broken; another member relays");
            let probing = probe_direct_route(Arc::downgrade(self), generation);
            self.ports().spawn.spawn_contained("direct link probe", probing.boxed());
        } else {
            tracing::info!(node_id, "the link to a peer is no longer relayed");
        }
    }

    fn target(&self) -> v1::RelayTarget {
        v1::RelayTarget { spki_pin: self.route.pin.as_bytes().to_vec().into() }
    }

    fn ports(&self) -> &Ports {
        &self.route.origin.ports
    }

    fn now(&self) -> Duration {
        self.ports().clock.monotonic()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ends the detour of one generation once the direct route works.
async fn probe_direct_route(link: Weak<Link>, generation: u64) {
    let mut successes = 0;
    while let Some(link) = link.upgrade().filter(|link| link.generation() == generation) {
        successes = if link.route.connect().await.is_ok() { successes + 1 } else { 0 };
        if successes == PROBES_TO_RETURN {
            return link.change_path(Some(generation), None);
        }
        link.ports().clock.sleep(PROBE_PAUSE).await;
    }
}

/// The connector of a link's channels.
#[derive(Clone)]
struct Dialer {
    link: Arc<Link>,
    receipts: Receipts,
    on_reroute: OnReroute,
}

impl Dialer {
    async fn dial(self) -> io::Result<Monitored<Box<dyn Connection>>> {
        let Self { link, receipts, on_reroute } = self;
        let generation = link.generation();
        let connection = link.connect(generation).await?;
        let (clock, link) = (Arc::clone(&link.ports().clock), Arc::downgrade(&link));
        Ok(Monitored::client(connection, clock, receipts).keep_while(move |silence| {
            let Some(link) = link.upgrade() else { return true };
            let is_current = link.generation() == generation;
            if is_current && silence >= QUIET_MIN {
                link.start_search();
            }
            is_current || on_reroute == OnReroute::Drain
        }))
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<Monitored<Box<dyn Connection>>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Connects in a task, because tonic polls the future only while a request is waiting, and a
    /// heartbeat gives up sooner than a long link completes a handshake.
    fn call(&mut self, _uri: Uri) -> Self::Future {
        let (dialer, (sender, connected)) = (self.clone(), oneshot::channel());
        let connecting = async move { drop(sender.send(dialer.dial().await)) };
        self.link.ports().spawn.spawn_contained("peer connection", connecting.boxed());
        async move { connected.await.map_err(io::Error::other)?.map(TokioIo::new) }.boxed()
    }
}

/// An idle connection is pinged after one second, so this allows a round trip of 500 ms.
const QUIET_MIN: Duration = Duration::from_millis(1750);
const SEARCH_PAUSE: Duration = Duration::from_millis(250);
/// Keeps a member that was only slow for a moment on its direct route.
const DIRECT_ADVANTAGE: Duration = Duration::from_millis(250);
/// The time for the handshakes with a relay and through it.
const REROUTING_TIME: Duration = Duration::from_secs(4);
const PROBE_PAUSE: Duration = Duration::from_millis(500);
/// More than one, so that a flapping link stays relayed.
const PROBES_TO_RETURN: u32 = 3;
