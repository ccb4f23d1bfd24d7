//! Checks after a run that every node has every acknowledged write.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counts of KV versions, summed over all secrets.
#[derive(Default)]
pub(crate) struct Versions {
    acknowledged: AtomicU64,
    found: AtomicU64,
}

impl Versions {
    /// Counts an acknowledged write.
    pub(crate) fn record_write(&self) {
        self.acknowledged.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts one secret's versions, given the number of its latest.
    pub(crate) fn record_found(&self, latest: u64) {
        self.found.fetch_add(latest, Ordering::Relaxed);
    }

    /// Fails unless each of `nodes` has one version per acknowledged write. `count` must call
    /// [`Self::record_found`] for every secret of the node.
    pub(crate) async fn check<N>(
        &self,
        nodes: &[N],
        count: impl AsyncFn(&N) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let acknowledged = self.acknowledged.load(Ordering::Relaxed);
        for node in nodes {
            count(node).await?;
            let found = self.found.swap(0, Ordering::Relaxed);
            anyhow::ensure!(found == acknowledged, "a node has {found} of {acknowledged} writes");
        }
        println!("\nevery node has all {acknowledged} writes that were acknowledged");
        Ok(())
    }
}
