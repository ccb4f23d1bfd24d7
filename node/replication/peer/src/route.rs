//! Finds the IP address at which a member presents its key, and connects to it.
//!
//! A request uses only the address that worked last, and gives up after about a second, so neither
//! DNS nor a dead leader delays a failover. Everything slow happens in the background: a *search*
//! resolves the member's name, and *probes* each result and each *hint*, an address that was learned
//! without DNS. A probe is a TLS handshake with generous time limits. The first that succeeds
//! supplies the address, and the time that a handshake needs on this link.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use conclave_ports::Ports;
use conclave_resolver::Resolver;
use conclave_tls::{Expect, NodeIdentity, SpkiPin};
use futures::FutureExt as _;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::client::TlsStream;

use crate::connect::{handshake, look_up, step};

/// What all routes of a node share.
#[derive(Clone)]
pub(crate) struct Origin {
    pub(crate) identity: Arc<NodeIdentity>,
    pub(crate) ports: Ports,
    pub(crate) resolver: Resolver,
}

/// The direct way to one member, valid for one advertised address and key.
pub(crate) struct Route {
    pub(crate) origin: Origin,
    pub(crate) node_id: u64,
    /// The member's `host:port`.
    pub(crate) advertised: String,
    pub(crate) pin: SpkiPin,
    /// Whether `advertised` is an IP address, which is then the only one used.
    is_fixed: bool,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    /// Where the member last presented its key.
    address: Option<SocketAddr>,
    /// How long that handshake took.
    handshake_time: Duration,
    /// Whether a connection has failed since.
    is_failing: bool,
    /// The most recent is last.
    hints: VecDeque<SocketAddr>,
    probing: BTreeSet<SocketAddr>,
    is_resolving: bool,
    /// Why a look-up or probe last failed.
    search_failure: Option<String>,
    search_due: Duration,
    warning_due: Duration,
    /// Whether the log's last line about the member says that it is unreachable.
    is_reported: bool,
}

impl Route {
    pub(crate) fn new(origin: &Origin, node_id: u64, advertised: &str, pin: SpkiPin) -> Arc<Self> {
        let address = advertised.parse().ok();
        Arc::new(Self {
            origin: origin.clone(),
            node_id,
            advertised: advertised.to_owned(),
            pin,
            is_fixed: address.is_some(),
            state: watch::Sender::new(State { address, ..State::default() }),
        })
    }

    /// The address, if the member presented its key there and no connection has failed since.
    pub(crate) fn working_address(&self) -> Option<SocketAddr> {
        let state = self.state.borrow();
        state.address.filter(|_| !state.is_failing && !state.handshake_time.is_zero())
    }

    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.state.borrow().address
    }

    /// Adds an address to try whenever connections fail.
    pub(crate) fn add_hint(self: &Arc<Self>, hint: SocketAddr) {
        if self.is_fixed || self.address() == Some(hint) {
            return;
        }
        let is_failing = self.update(|state| {
            state.hints.retain(|other| *other != hint);
            if state.hints.len() == HINTS_MAX {
                state.hints.pop_front();
            }
            state.hints.push_back(hint);
            state.is_failing
        });
        if is_failing {
            self.probe(hint);
        }
    }

    pub(crate) async fn connect(self: &Arc<Self>) -> io::Result<TlsStream<TcpStream>> {
        let connected = async {
            let address = self.wait_for_address().await?;
            let usual = self.state.borrow().handshake_time;
            let limit = connection_limit(usual);
            let connecting = step(&self.origin.ports, "connecting", limit, self.timed(address));
            let (stream, took) = connecting.await?;
            Ok::<_, io::Error>((stream, address, took))
        };
        let (stream, address, took) = connected.await.inspect_err(|error| self.fail(error))?;
        let was_reported = self.update(|state| {
            state.adopt(address, took);
            state.hints.clear();
            std::mem::take(&mut state.is_reported)
        });
        if was_reported {
            tracing::info!(node_id = self.node_id, %address, "connected to a peer again");
        }
        Ok(stream)
    }

    async fn wait_for_address(self: &Arc<Self>) -> io::Result<SocketAddr> {
        if let Some(address) = self.address() {
            return Ok(address);
        }
        self.search();
        let mut state = self.state.subscribe();
        let found = async { state.wait_for(|state| state.address.is_some()).await.is_ok() };
        let _ = self.origin.ports.within(WAIT_MIN, found).await;
        self.address().ok_or_else(|| {
            let state = self.state.borrow();
            let pending = match state.is_resolving {
                true => "the name look-up has not finished",
                false => "no address has responded yet",
            };
            io::Error::other(state.search_failure.as_deref().unwrap_or(pending).to_owned())
        })
    }

    /// Starts a search, and logs the error unless one was logged recently.
    fn fail(self: &Arc<Self>, error: &io::Error) {
        let now = self.now();
        let (is_due, search_failure) = self.update(|state| {
            let is_due = now >= state.warning_due;
            if is_due {
                (state.warning_due, state.is_reported) = (now + WARNING_INTERVAL, true);
            }
            state.is_failing = true;
            (is_due, state.address.and(state.search_failure.clone()))
        });
        if is_due {
            let (node_id, address) = (self.node_id, self.advertised.as_str());
            tracing::warn!(node_id, address, %error, search_failure, "cannot connect to a peer");
        }
        // A fixed address can only need more time.
        if !self.is_fixed || error.kind() == io::ErrorKind::TimedOut {
            self.search();
        }
    }

    /// Resolves the name and probes its addresses, at most once per [`SEARCH_INTERVAL`].
    fn search(self: &Arc<Self>) {
        let now = self.now();
        let started = self.update(|state| {
            (now >= state.search_due).then(|| {
                state.search_due = now + SEARCH_INTERVAL;
                std::mem::replace(&mut state.is_resolving, true)
            })
        });
        let Some(was_resolving) = started else { return };
        self.probe_known();
        if was_resolving {
            return;
        }
        let this = Arc::clone(self);
        let resolving = async move {
            let Origin { resolver, ports, .. } = &this.origin;
            let found = look_up(resolver, ports, &this.advertised).await;
            this.update(|state| state.is_resolving = false);
            match found {
                Ok(addresses) => addresses.into_iter().for_each(|address| this.probe(address)),
                Err(error) => this.update(|state| state.search_failure = Some(error.to_string())),
            }
        };
        self.origin.ports.spawn.spawn_contained("peer look-up", resolving.boxed());
    }

    /// Probes the hints and the last address, once a connection has failed. Until then, DNS has
    /// precedence.
    fn probe_known(self: &Arc<Self>) {
        let known: Vec<_> = {
            let state = self.state.borrow();
            state.hints.iter().copied().chain(state.address).filter(|_| state.is_failing).collect()
        };
        for address in known {
            self.probe(address);
        }
    }

    fn probe(self: &Arc<Self>, address: SocketAddr) {
        if !self.update(|state| state.probing.len() < PROBES_MAX && state.probing.insert(address)) {
            return;
        }
        let this = Arc::clone(self);
        let probing = async move {
            let outcome = this.timed(address).await;
            this.update(|state| {
                state.probing.remove(&address);
                match outcome {
                    _ if state.address.is_some() && !state.is_failing => {}
                    Ok((_, took)) => state.adopt(address, took),
                    Err(error) => state.search_failure = Some(format!("{address}: {error}")),
                }
            });
        };
        self.origin.ports.spawn.spawn_contained("peer probe", probing.boxed());
    }

    async fn timed(&self, address: SocketAddr) -> io::Result<(TlsStream<TcpStream>, Duration)> {
        let (Origin { identity, ports, .. }, began) = (&self.origin, self.now());
        let stream = handshake(identity, ports, &[address], Expect::Pin(self.pin)).await?;
        Ok((stream, self.now().saturating_sub(began)))
    }

    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut result = None;
        self.state.send_modify(|state| result = Some(change(state)));
        result.expect("`send_modify` calls its argument")
    }

    fn now(&self) -> Duration {
        self.origin.ports.clock.monotonic()
    }
}

impl State {
    fn adopt(&mut self, address: SocketAddr, handshake_time: Duration) {
        (self.address, self.handshake_time) = (Some(address), handshake_time);
        (self.is_failing, self.search_failure) = (false, None);
    }
}

/// How long a request waits for a connection, if the last handshake took `usual`.
pub(crate) fn connection_limit(usual: Duration) -> Duration {
    WAIT_MIN.max(usual * HANDSHAKE_SLACK)
}

/// How long a request waits for a connection on a fast link.
const WAIT_MIN: Duration = Duration::from_secs(1);
/// On a slow link, a request waits this many times as long as the last handshake took.
const HANDSHAKE_SLACK: u32 = 4;
/// Shorter than [`WAIT_MIN`], so that the hints are probed when the first connection fails.
const SEARCH_INTERVAL: Duration = Duration::from_millis(900);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
const HINTS_MAX: usize = 4;
const PROBES_MAX: usize = 64;
