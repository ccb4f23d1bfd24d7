//! Runs one writer and one reader on each node, at a limited rate.
//!
//! Timing makes up for the low rate. Writers start at the same instant, so they conflict. Readers
//! start when a write returns, which is when a lagging node would be stale.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::{join_all, join4, try_join_all};
use tokio::sync::watch;

use crate::http::NodeClient;
use crate::matrix::client::{Client, Connection};
use crate::matrix::history::History;
use crate::matrix::testbed::{RECOVERY_MAX, poll};
use crate::seed::Seed;
use crate::time;

/// The operations of a workload.
pub(super) trait Generator {
    /// Creates mounts, roles and the like.
    async fn set_up(&self, root: &NodeClient) -> anyhow::Result<()>;

    /// Performs one operation of a writer. Returns its key if it completed.
    async fn write(&self, client: &mut Client<'_>) -> Option<usize>;

    /// Reads one of [`Self::keys`]. Returns `None` if the read did not complete.
    async fn read(&self, client: &mut Client<'_>, key: usize) -> Option<()>;

    /// The keys that can be read so far.
    fn keys(&self) -> Vec<usize>;

    /// Runs further clients until `stopped` is set.
    async fn observe(&self, _stopped: &Cell<bool>) {}

    /// Records last observations, after the final reads.
    async fn finish(&self, _client: &mut Client<'_>) -> anyhow::Result<()> {
        Ok(())
    }
}

pub(in crate::matrix) struct Driver<'a> {
    pub(in crate::matrix) nodes: Vec<NodeClient>,
    pub(in crate::matrix) history: &'a History,
    /// Operations per second, over all writers and readers.
    pub(in crate::matrix) rate: u64,
    pub(in crate::matrix) seed: u64,
}

impl<'a> Driver<'a> {
    /// Runs the clients until `faults` completes, then reads every key once more.
    pub(super) async fn run(
        &self,
        generator: impl Generator,
        faults: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<()> {
        generator.set_up(&self.nodes[0]).await?;
        let (stopped, written) = (Cell::new(false), watch::Sender::new(0));
        let writers = self.clients(0).map(async |mut client| {
            while !stopped.get() {
                self.tick().await;
                if let Some(key) = generator.write(&mut client).await {
                    written.send_replace(key);
                }
            }
        });
        let readers = self.clients(1).map(async |mut client| {
            while !stopped.get() {
                self.tick().await;
                self.read(&generator, &mut client, written.subscribe()).await;
            }
        });
        let faults = async {
            let result = faults.await;
            stopped.set(true);
            result
        };
        join4(faults, join_all(writers), join_all(readers), generator.observe(&stopped)).await.0?;

        let final_reads = self.clients(1).map(async |mut client| {
            for key in generator.keys().into_iter().skip(client.node).step_by(self.nodes.len()) {
                let read = async || generator.read(&mut client, key).await;
                poll(RECOVERY_MAX, "a final read", read).await?;
            }
            anyhow::Ok(client)
        });
        generator.finish(&mut try_join_all(final_reads).await?[0]).await
    }

    /// One client for each node. Group 0 writes and group 1 reads.
    pub(super) fn clients(&self, group: usize) -> impl Iterator<Item = Client<'a>> {
        self.nodes.iter().enumerate().map(move |(node, root)| {
            let process = group * self.nodes.len() + node;
            Client {
                process,
                node,
                random: Seed::new(self.seed, Seed::new(0, process as u64).next()),
                http: Connection::new(root.clone()),
                history: self.history,
                uncertain_keys: BTreeSet::new(),
            }
        })
    }

    /// Reads the key of the latest write, or one time in four any key.
    async fn read(
        &self,
        generator: &impl Generator,
        client: &mut Client<'_>,
        mut written: watch::Receiver<usize>,
    ) {
        let _ =
            time::timeout(Duration::from_nanos(self.period_ns() / 2), "a write", written.changed())
                .await;
        let (keys, latest) = (generator.keys(), *written.borrow());
        if keys.contains(&latest) {
            let key = if client.random.below(4) == 0 { *client.random.pick(&keys) } else { latest };
            generator.read(client, key).await;
        }
    }

    async fn tick(&self) {
        let period = self.period_ns();
        time::sleep(Duration::from_nanos(period - self.history.now() % period)).await;
    }

    fn period_ns(&self) -> u64 {
        2 * self.nodes.len() as u64 * 1_000_000_000 / self.rate
    }
}
