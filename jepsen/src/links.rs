//! Network partitions: directed links between nodes that can be cut individually.
//!
//! Each node's peer port is behind a proxy, which listens on the advertised address. Each node
//! connects from its own loopback address, so the proxy knows the sender. A cut link delays data
//! until it heals, as TCP retransmission would.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_testkit::free_ports;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::cluster::Cluster;
use crate::{shim, task, time};

/// The proxies in front of every node's peer port.
pub(crate) struct Links {
    cuts: Arc<Cuts>,
    /// The `LD_PRELOAD` library that sets a node's source address.
    library: PathBuf,
    accepting: Vec<JoinHandle<()>>,
}

/// The indexes of the sending node and the receiving node.
type Link = (usize, usize);

/// The links that are cut.
#[derive(Default)]
struct Cuts(Mutex<BTreeSet<Link>>);

impl Links {
    /// Kills all nodes and restarts each behind a proxy. The nodes must use auto-unseal.
    pub(crate) async fn interpose(
        cluster: &mut Cluster,
        client: &conclave_sdk::Client,
    ) -> anyhow::Result<Self> {
        let nodes = cluster.size();
        ensure!(nodes <= SOURCES.len(), "links support at most {} nodes", SOURCES.len());
        let (code, flags) = (include_str!("../shim/source.c"), ["-shared", "-fPIC"]);
        let library = shim::compile(cluster.directory(), "source.so", code, &flags).await?;
        let mut links = Self { cuts: Arc::default(), library, accepting: Vec::new() };
        let index = cluster.committed(client).await;
        cluster.kill_all().await?;
        for node in 0..nodes {
            let advertised: SocketAddr = cluster.node(node).cluster_address.parse()?;
            let upstream = SocketAddr::from(([127, 0, 0, 1], free_ports(1)?));
            let listener = TcpListener::bind(advertised).await.context("the advertised address")?;
            cluster.move_peer_listener(node, upstream)?;
            links.accepting.push(task::spawn(accept(listener, upstream, node, links.cuts.clone())));
            links.restart(cluster, node)?;
        }
        // A restarted node may report a stale leader. A new leader commits one more entry.
        for node in 0..nodes {
            cluster
                .wait_applied(client, node, index + 1)
                .await
                .with_context(|| cluster.log(node))?;
        }
        Ok(links)
    }

    /// Restarts a node with its source address, without which it reaches no peer.
    pub(crate) fn restart(&self, cluster: &mut Cluster, node: usize) -> anyhow::Result<()> {
        let preload = format!("LD_PRELOAD={}", self.library.display());
        let source = format!("SOURCE_ADDRESS={}", SOURCES[node]);
        cluster.restart_under(node, &["env", &preload, &source])
    }

    /// Cuts a node off from all others, in both directions.
    pub(crate) fn isolate(&self, node: usize) {
        let others = (0..SOURCES.len()).filter(|other| *other != node);
        self.cuts.lock().extend(others.flat_map(|other| [(node, other), (other, node)]));
    }

    /// Holds back everything that one node sends to another, responses included.
    pub(crate) fn cut(&self, from: usize, to: usize) {
        self.cuts.lock().insert((from, to));
    }

    /// Heals every link.
    pub(crate) fn heal(&self) {
        self.cuts.lock().clear();
    }
}

impl Drop for Links {
    fn drop(&mut self) {
        self.accepting.iter().for_each(JoinHandle::abort);
    }
}

impl Cuts {
    async fn wait_until_healed(&self, link: Link) {
        while self.lock().contains(&link) {
            time::sleep(POLL).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<Link>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn accept(listener: TcpListener, upstream: SocketAddr, node: usize, cuts: Arc<Cuts>) {
    while let Ok((peer, from)) = listener.accept().await {
        // Connections from other addresses are dropped, because they could bypass a cut.
        if let Some(sender) = SOURCES.iter().position(|source| from.ip() == *source) {
            task::spawn(relay(peer, upstream, (sender, node), cuts.clone()));
        }
    }
}

async fn relay(peer: TcpStream, upstream: SocketAddr, link: Link, cuts: Arc<Cuts>) {
    cuts.wait_until_healed(link).await;
    let Ok(server) = TcpStream::connect(upstream).await else { return };
    let _ = (peer.set_nodelay(true), server.set_nodelay(true));
    let ((mut from_peer, mut to_peer), (mut from_node, mut to_node)) =
        (peer.into_split(), server.into_split());
    let back = (link.1, link.0);
    tokio::select! {
        () = copy(&mut from_peer, &mut to_node, link, &cuts) => {}
        () = copy(&mut from_node, &mut to_peer, back, &cuts) => {}
    }
}

async fn copy(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    link: Link,
    cuts: &Cuts,
) {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let Ok(n) = from.read(&mut buffer).await {
        cuts.wait_until_healed(link).await;
        if n == 0 || to.write_all(&buffer[..n]).await.is_err() {
            return;
        }
    }
}

/// The source address of each node.
const SOURCES: [Ipv4Addr; 5] = [
    Ipv4Addr::new(127, 0, 0, 2),
    Ipv4Addr::new(127, 0, 0, 3),
    Ipv4Addr::new(127, 0, 0, 4),
    Ipv4Addr::new(127, 0, 0, 5),
    Ipv4Addr::new(127, 0, 0, 6),
];
const BUFFER_BYTES: usize = 64 << 10;
const POLL: Duration = Duration::from_millis(10);
