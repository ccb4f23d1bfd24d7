//! A network between nodes, whose directed links can be delayed, throttled and cut individually.
//!
//! Each node's peer port is behind a proxy, which listens on the advertised address. Each node
//! connects from its own loopback address, so the proxy knows the sender. A cut link holds data
//! back until it heals, as TCP retransmission would.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{Receiver, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::{Node, free_ports};

/// The proxies in front of the nodes' peer ports. A node is identified by an index below 64.
/// Dropping it closes the proxies.
pub struct Links {
    network: Arc<Network>,
    /// The `LD_PRELOAD` library that sets a node's source address.
    library: PathBuf,
    /// The address of each node's proxy.
    listeners: BTreeMap<usize, SocketAddr>,
}

/// The indexes of the sending node and the receiving node.
type Link = (usize, usize);

#[derive(Default)]
struct Network {
    faults: Mutex<Faults>,
    healed: Condvar,
}

#[derive(Default)]
struct Faults {
    cuts: BTreeSet<Link>,
    /// The nodes whose inbound connections carry no data.
    blocked: BTreeSet<usize>,
    /// The nodes whose proxies do not listen.
    refusing: BTreeSet<usize>,
    /// The open connections, each with the node that has accepted it.
    accepted: Vec<(usize, Weak<TcpStream>)>,
    delays: BTreeMap<Link, Duration>,
    throttles: BTreeMap<Link, Throttle>,
    is_closed: bool,
}

struct Throttle {
    bits_per_second: u32,
    busy_until: Option<Instant>,
}

impl Links {
    /// Creates a network without nodes. It compiles a small C library into `directory`.
    ///
    /// # Errors
    /// The C compiler fails.
    pub fn new(directory: &Path) -> io::Result<Self> {
        let library = directory.join("source_address.so");
        let source = library.with_extension("c");
        std::fs::write(&source, include_str!("source_address.c"))?;
        let mut compiler = Command::new("cc");
        // C23, by the name that GCC before 14 also accepts.
        compiler.arg("-std=c2x");
        compiler.args(["-O1", "-Wall", "-shared", "-fPIC", "-o"]).args([&library, &source]);
        if !compiler.status()?.success() {
            return Err(io::Error::other(format!("{} does not compile", source.display())));
        }
        Ok(Self { network: Arc::default(), library, listeners: BTreeMap::new() })
    }

    /// Puts a proxy on the peer address of a stopped node, and moves the node's listener behind it.
    /// The node must then be started under [`wrapper`](Self::wrapper).
    ///
    /// # Errors
    /// The address is in use, or the configuration cannot be written.
    pub fn interpose(&mut self, index: usize, node: &mut Node) -> io::Result<()> {
        let listener = TcpListener::bind(&node.cluster_address)?;
        let upstream = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)?));
        node.configure(&json!({
            "cluster_addr": node.cluster_address,
            "listener": {"tcp": {"cluster_address": upstream}},
        }))?;
        node.cluster_address = upstream.to_string();
        self.proxy(index, listener, upstream)
    }

    /// The wrapper for [`Node::command_under`], without which a node reaches no peer.
    pub fn wrapper(&self, index: usize) -> [String; 3] {
        [
            "env".to_owned(),
            format!("LD_PRELOAD={}", self.library.display()),
            format!("SOURCE_ADDRESS={}", source_address(index)),
        ]
    }

    /// Delays everything that one node sends to another, responses included.
    pub fn delay(&self, from: usize, to: usize, delay: Duration) {
        self.network.lock().delays.insert((from, to), delay);
    }

    /// Limits the bandwidth from one node to another. All their connections share it.
    pub fn throttle(&self, from: usize, to: usize, bits_per_second: u32) {
        let throttle = Throttle { bits_per_second, busy_until: None };
        self.network.lock().throttles.insert((from, to), throttle);
    }

    /// Holds back everything that one node sends to another, responses included.
    pub fn cut(&self, from: usize, to: usize) {
        self.network.lock().cuts.insert((from, to));
    }

    /// Cuts these nodes off from all others, in both directions.
    pub fn isolate(&self, nodes: &[usize]) {
        let others = (0..NODES_MAX).filter(|other| !nodes.contains(other));
        let pairs = others.flat_map(|other| nodes.iter().map(move |&node| (node, other)));
        self.network.lock().cuts.extend(pairs.flat_map(|(one, two)| [(one, two), (two, one)]));
    }

    /// Holds back the connections that others open to this node, but not those that it opens.
    pub fn block(&self, node: usize) {
        self.network.lock().blocked.insert(node);
    }

    /// Ends a [`block`](Self::block). Cuts stay.
    pub fn unblock(&self, node: usize) {
        self.network.lock().blocked.remove(&node);
        self.network.healed.notify_all();
    }

    /// Closes this node's proxy and the connections through it, as if the node had exited. The
    /// connections that the node opens still work.
    pub fn refuse(&self, node: usize) {
        self.network.lock().refusing.insert(node);
        // Wakes the thread that waits for a connection.
        drop(TcpStream::connect(self.listeners[&node]));
    }

    /// Heals the cuts between two nodes.
    pub fn reconnect(&self, one: usize, two: usize) {
        self.network.lock().cuts.retain(|link| ![(one, two), (two, one)].contains(link));
        self.network.healed.notify_all();
    }

    /// Heals every cut, block and refusal. Delays stay.
    pub fn heal(&self) {
        self.network.lock().cuts.clear();
        self.network.lock().blocked.clear();
        self.network.lock().refusing.clear();
        self.network.healed.notify_all();
    }

    fn proxy(&mut self, to: usize, listener: TcpListener, upstream: SocketAddr) -> io::Result<()> {
        let (address, network) = (listener.local_addr()?, self.network.clone());
        self.listeners.insert(to, address);
        spawn(move || {
            let mut listener = Ok(listener);
            while let Ok(open) = listener {
                network.accept(open, to, upstream);
                if !network.wait_while_refusing(to) {
                    return;
                }
                listener = TcpListener::bind(address);
            }
        })
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.network.lock().is_closed = true;
        self.heal();
        // Wakes the threads that wait for a connection.
        self.listeners.values().for_each(|address| drop(TcpStream::connect(address)));
    }
}

impl Network {
    /// Relays connections to a node, until it refuses them or the network is closed.
    #[expect(clippy::needless_pass_by_value, reason = "dropping the listener closes the port")]
    fn accept(self: &Arc<Self>, listener: TcpListener, to: usize, upstream: SocketAddr) {
        while let Ok((peer, address)) = listener.accept() {
            let (peer, mut faults) = (Arc::new(peer), self.lock());
            if faults.is_closed || faults.refusing.contains(&to) {
                return;
            }
            faults.accepted.retain(|(_, stream)| stream.strong_count() > 0);
            faults.accepted.push((to, Arc::downgrade(&peer)));
            // Connections from other addresses are dropped, because they could bypass a cut.
            if let Some(from) = (0..NODES_MAX).find(|&it| address.ip() == source_address(it)) {
                let network = self.clone();
                let _ = spawn(move || drop(network.relay(&peer, upstream, (from, to))));
            }
        }
    }

    /// Closes the connections to a node. Returns whether its proxy must listen again.
    fn wait_while_refusing(&self, node: usize) -> bool {
        let mut faults = self.lock();
        let streams = faults.accepted.extract_if(.., |(to, _)| *to == node);
        streams.filter_map(|(_, it)| it.upgrade()).for_each(|it| drop(it.shutdown(Shutdown::Both)));
        let faults = self.healed.wait_while(faults, |faults| faults.refusing.contains(&node));
        faults.is_ok_and(|faults| !faults.is_closed)
    }

    fn relay(&self, peer: &TcpStream, upstream: SocketAddr, link: Link) -> io::Result<()> {
        let back = (link.1, link.0);
        self.wait_until_healed(link, link.1);
        // The TCP handshake takes a round trip.
        thread::sleep(self.delay(link) + self.delay(back));
        let node = TcpStream::connect(upstream)?;
        peer.set_nodelay(true)?;
        node.set_nodelay(true)?;
        thread::scope(|scope| {
            scope.spawn(|| self.copy(&node, peer, back, link.1));
            self.copy(peer, &node, link, link.1);
        });
        Ok(())
    }

    /// Reads on one thread and writes on another, so that a delay does not limit the throughput.
    #[expect(clippy::disallowed_methods, reason = "tests with real processes run in real time")]
    fn copy(&self, mut from: &TcpStream, to: &TcpStream, link: Link, server: usize) {
        let (in_flight, arriving) = sync_channel(CHUNKS_IN_FLIGHT_MAX);
        thread::scope(|scope| {
            scope.spawn(move || {
                self.deliver(arriving, to, link, server);
                let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
            });
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                if self.lock().throttles.contains_key(&link) {
                    buffer.truncate(THROTTLED_CHUNK_BYTES);
                }
                let length = from.read(&mut buffer).unwrap_or(0);
                let chunk = (Instant::now() + self.delay(link), buffer[..length].to_vec());
                if in_flight.send(chunk).is_err() || length == 0 {
                    return;
                }
            }
        });
    }

    /// Writes each chunk when it is due. An empty chunk is the end of the stream.
    #[expect(clippy::disallowed_methods, reason = "tests with real processes run in real time")]
    fn deliver(
        &self,
        chunks: Receiver<(Instant, Vec<u8>)>,
        mut to: &TcpStream,
        link: Link,
        server: usize,
    ) {
        for (due, chunk) in chunks {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            thread::sleep(self.occupy(link, chunk.len(), Instant::now()));
            self.wait_until_healed(link, server);
            if chunk.is_empty() || to.write_all(&chunk).is_err() {
                return;
            }
        }
    }

    /// Queues bytes on a throttled link, and returns the time until they are transmitted.
    fn occupy(&self, link: Link, bytes: usize, now: Instant) -> Duration {
        let mut faults = self.lock();
        let Some(throttle) = faults.throttles.get_mut(&link) else { return Duration::ZERO };
        let start = throttle.busy_until.map_or(now, |busy_until| busy_until.max(now));
        let end = start + Duration::from_secs(8 * bytes as u64) / throttle.bits_per_second;
        throttle.busy_until = Some(end);
        end - now
    }

    fn delay(&self, link: Link) -> Duration {
        self.lock().delays.get(&link).copied().unwrap_or_default()
    }

    /// `server` is the node that accepted the connection.
    fn wait_until_healed(&self, link: Link, server: usize) {
        drop(self.healed.wait_while(self.lock(), |faults| {
            faults.cuts.contains(&link) || faults.blocked.contains(&server)
        }));
    }

    fn lock(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn source_address(index: usize) -> Ipv4Addr {
    assert!(index < NODES_MAX, "links support at most {NODES_MAX} nodes");
    Ipv4Addr::new(127, 0, 0, 2 + index as u8)
}

fn spawn(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name("link".to_owned()).spawn(work).map(drop)
}

const NODES_MAX: usize = 64;
const CHUNK_BYTES: usize = 64 << 10;
/// Connections take turns on a throttled link in pieces of this size.
const THROTTLED_CHUNK_BYTES: usize = 8 << 10;
const CHUNKS_IN_FLIGHT_MAX: usize = 1024;
