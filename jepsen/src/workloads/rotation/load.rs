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
use crate::http::NodeClient;
use crate::response::ResponseExt;
use crate::workloads::writers::{History, Writers};
use crate::{task, time};

/// The running writers and readers.
pub(super) struct Load {
    writers: [Writers; 2],
    readers: Vec<JoinHandle<anyhow::Result<Reads>>>,
    stop: Arc<AtomicBool>,
}

/// The results of one reader.
#[derive(Default)]
struct Reads {
    correct: u64,
    /// The longest period in which its node returned only 429 or 503.
    unavailable: Duration,
}

/// The results of all writers and readers.
pub(super) struct Results {
    histories: [History; 2],
    pub(super) reads: u64,
    pub(super) unavailable: Duration,
}

impl Load {
    pub(super) async fn start(cluster: &Cluster, nodes: &[NodeClient]) -> anyhow::Result<Self> {
        let [root, tenant] = NAMESPACES.map(|namespace| writers_in(cluster, namespace));
        let writers = [root.await?, tenant.await?];
        let stop = Arc::<AtomicBool>::default();
        let reader =
            |node: &NodeClient, path: String| task::spawn(read(node.clone(), path, stop.clone()));
        let readers_of = |node| {
            [OLD_SECRET.to_owned(), format!("{TENANT}/{OLD_SECRET}")].map(|path| reader(node, path))
        };
        let readers = nodes.iter().flat_map(readers_of).collect();
        Ok(Self { writers, readers, stop })
    }

    /// Fails if a reader received a wrong response.
    pub(super) async fn stop(self) -> anyhow::Result<Results> {
        self.stop.store(true, Ordering::Relaxed);
        let [root, tenant] = self.writers;
        let histories = [root.stop().await?, tenant.stop().await?];
        let mut results = Results { histories, reads: 0, unavailable: Duration::ZERO };
        for reader in self.readers {
            let reads = reader.await??;
            results.reads += reads.correct;
            results.unavailable = results.unavailable.max(reads.unavailable);
        }
        Ok(results)
    }
}

impl Results {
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
    Ok(Writers::start(clients, WRITE_PAUSE))
}

async fn client_in(cluster: &Cluster, namespace: &str) -> anyhow::Result<Client> {
    let mut config = cluster.config();
    config.namespace = namespace.to_owned();
    Ok(Client::connect(config).await?)
}

/// Reads one secret at one node until `stop` is set. The node may be down, or return 429 or 503.
async fn read(node: NodeClient, path: String, stop: Arc<AtomicBool>) -> anyhow::Result<Reads> {
    let (mut reads, mut unavailable_since) = (Reads::default(), None);
    while !stop.load(Ordering::Relaxed) {
        let start = time::now();
        match time::timeout(RESPONSE_MAX, &path, node.get(&path)).await? {
            Ok(response) if matches!(response.status, 429 | 503) => {
                let since = unavailable_since.get_or_insert(start);
                reads.unavailable = reads.unavailable.max(since.elapsed());
            }
            Ok(response) => {
                let value = response.check(&[200], &path)?.field("/data/data")?;
                ensure!(value == old_value(), "{path} at node {}: {value}", node.info.id);
                reads.correct += 1;
                unavailable_since = None;
            }
            Err(_) => unavailable_since = None,
        }
        time::sleep(READ_PAUSE).await;
    }
    Ok(reads)
}

/// The value of [`OLD_SECRET`].
pub(super) fn old_value() -> Value {
    json!({"written": "under the first keys"})
}

/// A secret that is written to each namespace before the first rotation.
pub(super) const OLD_SECRET: &str = "secret/data/kept";
/// A namespace without its own seal.
pub(super) const TENANT: &str = "tenant";
const NAMESPACES: [&str; 2] = ["", TENANT];
/// Per namespace.
const WRITERS: usize = 2;
const WRITE_PAUSE: Duration = Duration::from_millis(20);
const READ_PAUSE: Duration = Duration::from_millis(100);
const RESPONSE_MAX: Duration = Duration::from_secs(10);
