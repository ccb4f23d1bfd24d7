//! Client load during key rotations, in the root namespace and in a child namespace: writers of new
//! secrets, and at every node readers of an old one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;
use conclave_sdk::Client;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::cluster::Cluster;
use crate::security::Caller;
use crate::time;
use crate::workloads::writers::{History, Writers};

/// The running writers and readers.
pub(super) struct Crowd {
    writers: [Writers; 2],
    readers: Vec<JoinHandle<anyhow::Result<Seen>>>,
    stop: Arc<AtomicBool>,
}

/// The results of one reader.
#[derive(Default)]
struct Seen {
    right: u64,
    /// The longest period in which its node returned only 429 or 503.
    put_off: Duration,
}

/// The results of all writers and readers.
pub(super) struct Told {
    histories: [History; 2],
    pub(super) reads: u64,
    pub(super) put_off: Duration,
}

impl Crowd {
    pub(super) async fn start(cluster: &Cluster, nodes: &[Caller]) -> anyhow::Result<Self> {
        let [root, tenant] = NAMESPACES.map(|namespace| writers_in(cluster, namespace));
        let writers = [root.await?, tenant.await?];
        let stop = Arc::<AtomicBool>::default();
        let reader =
            |node: &Caller, path: String| time::task(read(node.clone(), path, stop.clone()));
        let of_node =
            |node| [KEPT.to_owned(), format!("{TENANT}/{KEPT}")].map(|path| reader(node, path));
        let readers = nodes.iter().flat_map(of_node).collect();
        Ok(Self { writers, readers, stop })
    }

    /// Fails if a reader received a wrong response.
    pub(super) async fn stop(self) -> anyhow::Result<Told> {
        self.stop.store(true, Ordering::Relaxed);
        let [root, tenant] = self.writers;
        let histories = [root.stop().await?, tenant.stop().await?];
        let mut told = Told { histories, reads: 0, put_off: Duration::ZERO };
        for reader in self.readers {
            let seen = reader.await??;
            told.reads += seen.right;
            told.put_off = told.put_off.max(seen.put_off);
        }
        Ok(told)
    }
}

impl Told {
    pub(super) fn acknowledged(&self) -> usize {
        self.histories.iter().map(|history| history.acknowledged.len()).sum()
    }

    /// The longest time without an acknowledged write in either namespace.
    pub(super) fn longest_gap(&self) -> Duration {
        self.histories.iter().map(History::longest_gap).max().unwrap_or_default()
    }

    /// Checks that the cluster has every acknowledged write.
    pub(super) async fn check(&self, cluster: &Cluster) -> anyhow::Result<()> {
        for (history, namespace) in self.histories.iter().zip(NAMESPACES) {
            ensure!(!history.acknowledged.is_empty(), "no write in {namespace:?}: invalid run");
            let (lost, wrong) = history.compare(&client_in(cluster, namespace).await?).await?;
            ensure!(lost == 0 && wrong == 0, "in {namespace:?}: {lost} lost, {wrong} wrong");
        }
        Ok(())
    }
}

async fn writers_in(cluster: &Cluster, namespace: &str) -> anyhow::Result<Writers> {
    let mut clients = Vec::new();
    for _ in 0..WRITERS {
        clients.push(client_in(cluster, namespace).await?);
    }
    Ok(Writers::start_paced(clients, WRITE_PAUSE))
}

async fn client_in(cluster: &Cluster, namespace: &str) -> anyhow::Result<Client> {
    let mut config = cluster.config();
    config.namespace = namespace.to_owned();
    Ok(Client::connect(config).await?)
}

/// Reads one secret at one node until `stop` is set. The node may be down, or return 429 or 503.
async fn read(node: Caller, path: String, stop: Arc<AtomicBool>) -> anyhow::Result<Seen> {
    let (mut seen, mut put_off_since) = (Seen::default(), None);
    while !stop.load(Ordering::Relaxed) {
        let begun = time::now();
        match time::within(ANSWER_MAX, &path, node.get(&path)).await? {
            Ok(reply) if matches!(reply.status, 429 | 503) => {
                let since = put_off_since.get_or_insert(begun);
                seen.put_off = seen.put_off.max(since.elapsed());
            }
            Ok(reply) => {
                let value = reply.is(&[200], &path)?.at("/data/data")?;
                ensure!(value == kept(), "{path} at node {}: {value}", node.door.node.id);
                seen.right += 1;
                put_off_since = None;
            }
            Err(_) => put_off_since = None,
        }
        time::pause(READ_PAUSE).await;
    }
    Ok(seen)
}

/// The value of [`OLD_SECRET`].
pub(super) fn kept() -> Value {
    json!({"written": "under the first keys"})
}

/// A secret that is written to each namespace before the first rotation.
pub(super) const KEPT: &str = "secret/data/kept";
/// A namespace without its own seal.
pub(super) const TENANT: &str = "tenant";
const NAMESPACES: [&str; 2] = ["", TENANT];
/// Per namespace.
const WRITERS: usize = 2;
const WRITE_PAUSE: Duration = Duration::from_millis(20);
const READ_PAUSE: Duration = Duration::from_millis(100);
const ANSWER_MAX: Duration = Duration::from_secs(10);
