//! A run counts only where every write that was acknowledged is found afterwards, on every node.

use std::sync::atomic::{AtomicU64, Ordering};

/// Versions of all secrets together.
#[derive(Default)]
pub(crate) struct Versions {
    acknowledged: AtomicU64,
    found: AtomicU64,
}

impl Versions {
    /// Counts a write.
    pub(crate) fn acknowledge(&self) {
        self.acknowledged.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the versions of a secret, by the number of its newest.
    pub(crate) fn find(&self, newest: u64) {
        self.found.fetch_add(newest, Ordering::Relaxed);
    }

    /// An error unless each of `nodes` has a version for every write. `count` calls [`Self::find`] for every
    /// secret of a node.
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
