//! Background writers that record their acknowledged writes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use conclave_sdk::Client;
use futures::stream::{StreamExt, TryStreamExt};
use serde_json::json;

use super::model::check_nodes;
use crate::cluster::Cluster;
use crate::{task, time};

/// The paths, values and times of acknowledged writes, and the number of failed ones.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) acknowledged: BTreeMap<String, u64>,
    pub(crate) times: Vec<Instant>,
    pub(crate) unknown: u64,
}

/// Writers that run until they are stopped.
pub(crate) struct Writers {
    shared: Arc<Shared>,
    tasks: Vec<tokio::task::JoinHandle<History>>,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    acknowledged: AtomicUsize,
    /// Writers do not pause until this many writes are acknowledged.
    burst_end: AtomicUsize,
}

impl Writers {
    /// Starts one writer for each client. It writes new keys, and sleeps for `pause` after each.
    /// Without thresholds, the rate of all writers is limited too.
    pub(crate) fn start(clients: Vec<Client>, pause: Duration) -> Self {
        let pause = time::paced(pause, INTERVAL_PACED * clients.len() as u32);
        let shared = Arc::<Shared>::default();
        let tasks = clients
            .into_iter()
            .enumerate()
            .map(|(number, client)| task::spawn(write(number, client, pause, shared.clone())))
            .collect();
        Self { shared, tasks }
    }

    /// Starts `count` writers, each with its own client.
    pub(crate) async fn on(
        cluster: &Cluster,
        count: usize,
        pause: Duration,
    ) -> anyhow::Result<Self> {
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(cluster.client().await?);
        }
        Ok(Self::start(clients, pause))
    }

    /// Waits until writes that start after this call have been acknowledged.
    pub(crate) async fn wait_for_writes(&self) -> anyhow::Result<()> {
        let count = || self.shared.acknowledged.load(Ordering::Relaxed);
        let target = count() + 2 * self.tasks.len();
        time::wait_until(PROGRESS_MAX, "acknowledged writes", async || count() >= target).await
    }

    /// Suspends the pauses for some writes, and returns during them, so that a fault that follows
    /// interrupts writes.
    pub(crate) async fn burst(&self) -> anyhow::Result<()> {
        self.shared.burst_end.store(usize::MAX, Ordering::Relaxed);
        self.wait_for_writes().await?;
        let end = self.shared.acknowledged.load(Ordering::Relaxed) + BURST_WRITES;
        self.shared.burst_end.store(end, Ordering::Relaxed);
        Ok(())
    }

    /// Stops the writers and merges their histories.
    pub(crate) async fn stop(self) -> anyhow::Result<History> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let mut all = History::default();
        for task in self.tasks {
            let one = task.await?;
            all.acknowledged.extend(one.acknowledged);
            all.times.extend(one.times);
            all.unknown += one.unknown;
        }
        all.times.sort();
        Ok(all)
    }
}

async fn write(number: usize, client: Client, pause: Duration, shared: Arc<Shared>) -> History {
    let kv = client.kv("secret");
    let mut history = History::default();
    for value in 0.. {
        if shared.stop.load(Ordering::Relaxed) {
            break;
        }
        let path = format!("writer-{number}/key-{value}");
        match kv.put(&path, json!({"value": value}), None).await {
            Ok(_) => {
                history.acknowledged.insert(path, value);
                shared.acknowledged.fetch_add(1, Ordering::Relaxed);
                history.times.push(time::now());
            }
            Err(_) => history.unknown += 1,
        }
        let is_burst =
            shared.acknowledged.load(Ordering::Relaxed) < shared.burst_end.load(Ordering::Relaxed);
        if !pause.is_zero() && !is_burst {
            time::sleep(pause).await;
        }
    }
    history
}

impl History {
    /// The longest time between two acknowledged writes.
    pub(crate) fn longest_gap(&self) -> Duration {
        self.times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// When the longest time between two acknowledged writes ended.
    pub(crate) fn longest_gap_end(&self) -> Option<Instant> {
        let longest = self.times.windows(2).max_by_key(|pair| pair[1] - pair[0])?;
        Some(longest[1])
    }

    /// Checks that each of these nodes returns every acknowledged write.
    pub(crate) async fn check(&self, cluster: &Cluster, nodes: &[usize]) -> anyhow::Result<()> {
        ensure!(!self.acknowledged.is_empty(), "nothing was written: invalid run");
        check_nodes(cluster, nodes, async |client| self.compare(client).await).await
    }

    /// Reads every acknowledged write. Returns the numbers of lost and of wrong values.
    pub(crate) async fn compare(&self, client: &Client) -> anyhow::Result<(u64, u64)> {
        let kv = client.kv("secret");
        futures::stream::iter(&self.acknowledged)
            .map(|(path, value)| {
                let kv = kv.clone();
                async move {
                    let Some(found) = kv.get(path, None).await? else { return Ok((1, 0)) };
                    let is_correct = found.value()?["value"] == json!(value);
                    anyhow::Ok((0, u64::from(!is_correct)))
                }
            })
            .buffer_unordered(32)
            .try_fold((0, 0), |sum, one| async move { Ok((sum.0 + one.0, sum.1 + one.1)) })
            .await
    }
}

/// The shortest mean interval between the writes of all writers, if thresholds are off.
const INTERVAL_PACED: Duration = Duration::from_millis(40);
const BURST_WRITES: usize = 64;
const PROGRESS_MAX: Duration = Duration::from_secs(30);
