//! Discovers the cluster's members and leader, and selects the node for each attempt.

mod currency;
mod nearest;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use conclave_proto::v1::operator_client::OperatorClient;
use conclave_proto::v1::{NodeStatusRequest, NodeStatusResponse};
use tokio::sync::Notify;

use crate::address::Address;
use crate::channel::{Channel, Dialer};
use crate::config::Config;
use crate::error::Error;
use crate::options::ConnectOptions;
use crate::retry::Failure;
use crate::runtime;
use currency::Currency;
use nearest::Distance;

/// The nodes that may serve a call.
#[derive(Debug, Clone)]
pub(crate) enum Route {
    /// The leader if it is known, otherwise any node.
    Leader,
    /// The nearest healthy nodes, round-robin.
    Any,
    /// Only this node.
    Node(Address),
}

/// A selected node and a connection to it.
pub(crate) struct Choice {
    pub(crate) address: Address,
    pub(crate) channel: Channel,
}

/// The client's view of the cluster.
pub(crate) struct Cluster {
    dialer: Dialer,
    overrides: BTreeMap<Address, Address>,
    connections_per_node: usize,
    /// The configured addresses without TLS.
    plain: Vec<Address>,
    state: Mutex<State>,
    /// Held while a request looks for a current node.
    currency_check: tokio::sync::Mutex<()>,
    /// Wakes the discovery task.
    discovery_wanted: Arc<Notify>,
}

struct State {
    nodes: BTreeMap<Address, Node>,
    leader: Option<Address>,
    cursor: usize,
}

struct Node {
    channels: Vec<Channel>,
    cursor: usize,
    /// Configured nodes are never dropped by discovery.
    configured: bool,
    /// After a failure, other nodes are preferred until this time.
    suspect_until: Option<Instant>,
    distance: Distance,
    currency: Currency,
}

impl Cluster {
    pub(crate) fn new(config: &Config, options: ConnectOptions) -> Result<Self, Error> {
        let mut overrides = BTreeMap::new();
        for (advertised, used) in &config.address_overrides {
            overrides.insert(advertised.parse()?, used.parse()?);
        }
        let addresses = config.addresses.iter().map(|text| text.parse());
        let addresses: Vec<Address> = addresses.collect::<Result<_, _>>()?;
        let cluster = Self {
            plain: addresses.iter().filter(|address| address.is_plain()).cloned().collect(),
            dialer: Dialer::new(config, options)?,
            overrides,
            connections_per_node: config.connections_per_node.clamp(1, CONNECTIONS_PER_NODE_MAX),
            state: Mutex::new(State { nodes: BTreeMap::new(), leader: None, cursor: 0 }),
            currency_check: tokio::sync::Mutex::default(),
            discovery_wanted: Arc::new(Notify::new()),
        };
        for address in addresses {
            let node = cluster.node(&address, true)?;
            cluster.lock().nodes.insert(address, node);
        }
        if cluster.lock().nodes.is_empty() {
            let message = "no address specified; the URL of at least one node is required".into();
            return Err(Error::Config { message });
        }
        Ok(cluster)
    }

    pub(crate) fn node_count(&self) -> usize {
        self.lock().nodes.len()
    }

    /// The known addresses, and the leader's.
    pub(crate) fn addresses(&self) -> (Vec<Address>, Option<Address>) {
        let state = self.lock();
        (state.nodes.keys().cloned().collect(), state.leader.clone())
    }

    /// Selects the node for the next attempt. The nodes in `tried` have already failed this call.
    pub(crate) fn choose(
        &self,
        route: &Route,
        tried: &[Address],
        now: Instant,
    ) -> Result<Choice, Error> {
        if let Route::Node(address) = route {
            return self.explicit(address);
        }
        let mut state = self.lock();
        let leader = match route {
            Route::Leader => state.leader.clone().filter(|leader| state.is_healthy(leader, now)),
            Route::Any | Route::Node(_) => None,
        };
        let address = leader.unwrap_or_else(|| state.next_round_robin(tried, now));
        let node = state.nodes.get_mut(&address).expect("it was just chosen among them");
        Ok(Choice { channel: node.channel(), address })
    }

    fn explicit(&self, address: &Address) -> Result<Choice, Error> {
        let known = self.lock().nodes.get_mut(address).map(Node::channel);
        let channel = match known {
            Some(channel) => channel,
            None => self.dialer.channel(address)?,
        };
        Ok(Choice { address: address.clone(), channel })
    }

    /// Clears a node's suspicion.
    pub(crate) fn succeeded(&self, address: &Address) {
        if let Some(node) = self.lock().nodes.get_mut(address) {
            node.suspect_until = None;
        }
    }

    /// Records a failure. It may trigger discovery and send the next attempt to another node.
    pub(crate) fn failed(&self, address: &Address, failure: &Failure, now: Instant) {
        if failure.is_topology_change() {
            self.lock().leader.take_if(|leader| leader == address);
            self.discovery_wanted.notify_one();
        }
        if failure.is_node_failure() {
            self.suspect(address, now);
        }
    }

    fn suspect(&self, address: &Address, now: Instant) {
        if let Some(node) = self.lock().nodes.get_mut(address) {
            node.suspect_until = Some(now + SUSPECT_FOR);
            node.distance = Distance::Unknown;
            node.currency.doubt();
        }
    }

    /// Polls the nodes for the leader and members, and adopts the best-ranked status. It stops at
    /// the first node that is the leader itself.
    pub(crate) async fn refresh(&self) {
        let mut best: Option<NodeStatusResponse> = None;
        for Choice { address, channel } in self.discovery_order(runtime::now()) {
            // Behind an HTTP proxy, the addresses that the members advertise are usually unreachable.
            let status =
                if channel.uses_http() { None } else { fetch_status(channel.clone()).await };
            if channel.uses_http() {
                continue;
            }
            let Some(status) = status else {
                self.suspect(&address, runtime::now());
                continue;
            };
            self.succeeded(&address);
            let is_leader = status.leader_id != 0 && status.leader_id == status.node_id;
            let newer = best.as_ref().is_none_or(|best| rank(&status) > rank(best));
            if newer {
                best = Some(status);
            }
            if is_leader {
                break;
            }
        }
        if let Some(status) = best {
            self.learn(&status);
        }
    }

    /// The nodes to poll, starting with the presumed leader. Suspect nodes are polled only if there
    /// are no others.
    fn discovery_order(&self, now: Instant) -> Vec<Choice> {
        let mut state = self.lock();
        let leader = state.leader.clone();
        let healthy = state.nodes.keys().filter(|node| state.is_healthy(node, now)).cloned();
        let mut addresses: Vec<Address> = healthy.collect();
        if addresses.is_empty() {
            addresses = state.nodes.keys().cloned().collect();
        }
        addresses.sort_by_key(|address| Some(address) != leader.as_ref());
        let mut choice = |address: Address| {
            let node = state.nodes.get_mut(&address)?;
            Some(Choice { channel: node.channel(), address })
        };
        addresses.into_iter().filter_map(&mut choice).collect()
    }

    fn learn(&self, status: &NodeStatusResponse) {
        let members: BTreeSet<Address> = status
            .member_api_addrs
            .iter()
            .filter_map(|text| self.resolve_advertised(text))
            .collect();
        let leader = self.resolve_advertised(&status.leader_api_addr);
        let mut found = Vec::new();
        for address in members.iter().chain(&leader).take(NODES_MAX) {
            let known = self.lock().nodes.contains_key(address);
            if !known && let Ok(node) = self.node(address, false) {
                found.push((address.clone(), node));
            }
        }
        let mut state = self.lock();
        for (address, node) in found {
            state.nodes.entry(address).or_insert(node);
        }
        if !members.is_empty() {
            state.nodes.retain(|address, node| {
                node.configured || members.contains(address) || Some(address) == leader.as_ref()
            });
        }
        state.leader = leader.filter(|leader| state.nodes.contains_key(leader));
    }

    /// Maps an advertised address to the one to use. A client that was configured only with TLS
    /// addresses is never downgraded to plain HTTP.
    fn resolve_advertised(&self, text: &str) -> Option<Address> {
        let advertised: Address = (!text.is_empty()).then(|| text.parse().ok())??;
        let advertised = Some(advertised).filter(|advertised| advertised.socket().is_none())?;
        let address = self.overrides.get(&advertised).cloned().unwrap_or(advertised);
        // Plain HTTP on loopback does not allow plain HTTP across the network.
        let allows = |plain: &Address| !plain.is_loopback() || address.is_loopback();
        (!address.is_plain() || self.plain.iter().any(allows)).then_some(address)
    }

    fn node(&self, address: &Address, configured: bool) -> Result<Node, Error> {
        let channels = (0..self.connections_per_node).map(|_| self.dialer.channel(address));
        let channels = channels.collect::<Result<_, _>>()?;
        Ok(Node {
            channels,
            cursor: 0,
            configured,
            suspect_until: None,
            distance: Distance::Unknown,
            currency: Currency::Unknown,
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while the lock is held")
    }

    /// Runs discovery in the background until the cluster is dropped.
    pub(crate) fn start_discovery(self: &Arc<Self>) {
        let cluster = Arc::downgrade(self);
        let discovery_wanted = self.discovery_wanted.clone();
        runtime::spawn(async move {
            loop {
                runtime::within(DISCOVERY_INTERVAL, discovery_wanted.notified()).await;
                let Some(cluster) = cluster.upgrade() else { return };
                cluster.refresh().await;
                drop(cluster);
                runtime::sleep(DISCOVERY_PAUSE).await;
            }
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Wakes the discovery task, which then exits.
        self.discovery_wanted.notify_one();
    }
}

impl State {
    fn is_healthy(&self, address: &Address, now: Instant) -> bool {
        let node = self.nodes.get(address);
        node.is_some_and(|node| node.suspect_until.is_none_or(|until| until <= now))
    }

    /// The next of the nearest nodes, or of all healthy ones, or the one whose suspicion ends first.
    fn next_round_robin(&mut self, tried: &[Address], now: Instant) -> Address {
        self.cursor = self.cursor.wrapping_add(1);
        let mut healthy = self.nearest(tried, now);
        if healthy.is_empty() {
            let is_eligible = self.eligibility(tried, now);
            healthy = self.nodes.keys().filter(|node| is_eligible(node)).collect();
        }
        if !healthy.is_empty() {
            return healthy[self.cursor % healthy.len()].clone();
        }
        let oldest = self.nodes.iter().min_by_key(|(_, node)| node.suspect_until);
        oldest.map(|(address, _)| address.clone()).expect("a client has at least one address")
    }
}

impl Node {
    fn channel(&mut self) -> Channel {
        self.cursor = (self.cursor + 1) % self.channels.len();
        self.channels[self.cursor].clone()
    }
}

async fn fetch_status(channel: Channel) -> Option<NodeStatusResponse> {
    let mut client = OperatorClient::new(channel);
    let response = runtime::within(STATUS_TIMEOUT, client.status(NodeStatusRequest {})).await?;
    response.ok().map(tonic::Response::into_inner)
}

/// Orders statuses: one that names a leader wins, then the higher term.
fn rank(status: &NodeStatusResponse) -> (bool, u64) {
    (!status.leader_api_addr.is_empty(), status.term)
}

/// How long a failed node is avoided, if there are others.
const SUSPECT_FOR: Duration = Duration::from_secs(1);
/// Discovery skips a node that does not respond within this time.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Bounds how long a leader change goes unnoticed if no request fails.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum time between discovery rounds, however many requests fail.
const DISCOVERY_PAUSE: Duration = Duration::from_millis(50);
const CONNECTIONS_PER_NODE_MAX: usize = 64;
/// Discovery ignores any members beyond this number.
const NODES_MAX: usize = 64;
