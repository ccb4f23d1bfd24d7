//! The expected content of a cluster that has one writer. Each value derives from a sequence
//! number.

use std::collections::BTreeMap;

use anyhow::ensure;
use conclave_sdk::Client;
use futures::stream::{StreamExt, TryStreamExt};
use serde_json::{Value, json};

use crate::cluster::Cluster;

/// The acknowledged value of each key.
#[derive(Default, Clone)]
pub(crate) struct Model {
    values: BTreeMap<String, u64>,
    next: u64,
    /// The approximate size of a value.
    bytes: usize,
}

impl Model {
    pub(crate) fn new(bytes: usize) -> Self {
        Self { bytes, ..Self::default() }
    }

    /// Writes new values to these keys concurrently, and records them if all writes succeed.
    pub(crate) async fn write(
        &mut self,
        client: &Client,
        keys: std::ops::Range<u64>,
    ) -> anyhow::Result<()> {
        let first = self.next;
        self.next += keys.end - keys.start;
        let kv = client.kv("secret");
        let written: Vec<(String, u64)> = futures::stream::iter(keys.zip(first..))
            .map(|(key, value)| {
                let (kv, data) = (kv.clone(), self.data(value));
                async move {
                    let path = format!("model/key-{key}");
                    kv.put(&path, data, None).await?;
                    anyhow::Ok((path, value))
                }
            })
            .buffer_unordered(concurrency())
            .try_collect()
            .await?;
        self.values.extend(written);
        Ok(())
    }

    fn data(&self, value: u64) -> Value {
        // Values differ throughout, so no fragment of one can pass for another's.
        let pattern = format!("{:016x}", value.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        json!({"value": value, "fill": pattern.repeat(self.bytes / pattern.len())})
    }

    /// Continues the sequence numbers after those of `other`, so that none is used twice.
    pub(crate) fn numbered_after(mut self, other: &Self) -> Self {
        self.next = self.next.max(other.next);
        self
    }

    /// Counts the keys that exist in the cluster although only `other` has them.
    pub(crate) async fn extra_keys(&self, other: &Self, client: &Client) -> anyhow::Result<u64> {
        let kv = client.kv("secret");
        let mut extra_keys = 0;
        for path in other.values.keys().filter(|path| !self.values.contains_key(*path)) {
            extra_keys += u64::from(kv.get(path, None).await?.is_some());
        }
        Ok(extra_keys)
    }

    /// The number of keys.
    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    /// Reads every key through `client`. Returns the numbers of lost and of wrong values.
    pub(crate) async fn compare(&self, client: &Client) -> anyhow::Result<(u64, u64)> {
        let kv = client.kv("secret");
        let listed = kv.list("model").await?;
        let unlisted = self.values.keys().filter(|path| {
            let name = path.trim_start_matches("model/");
            !listed.iter().any(|found| found == name)
        });
        let unlisted = unlisted.count() as u64;
        futures::stream::iter(&self.values)
            .map(|(path, value)| {
                let kv = kv.clone();
                async move {
                    let Some(found) = kv.get(path, None).await? else { return Ok((1, 0)) };
                    anyhow::Ok((0, u64::from(found.value()? != self.data(*value))))
                }
            })
            .buffer_unordered(concurrency())
            .try_fold((unlisted, 0), |sum, one| async move { Ok((sum.0 + one.0, sum.1 + one.1)) })
            .await
    }

    /// Checks that each of these nodes returns every value.
    pub(crate) async fn check(&self, cluster: &Cluster, nodes: &[usize]) -> anyhow::Result<()> {
        ensure!(!self.values.is_empty(), "nothing was written: invalid run");
        check_nodes(cluster, nodes, async |client| self.compare(client).await).await
    }
}

/// Checks that `compare` finds no lost or wrong value through a client of each of these nodes.
pub(super) async fn check_nodes(
    cluster: &Cluster,
    nodes: &[usize],
    compare: impl AsyncFn(&Client) -> anyhow::Result<(u64, u64)>,
) -> anyhow::Result<()> {
    for &node in nodes {
        let (lost, wrong) = compare(&cluster.client_of(node).await?).await?;
        ensure!(lost == 0 && wrong == 0, "node {node}: {lost} lost, {wrong} wrong");
    }
    Ok(())
}

/// The number of requests in flight. On a busy machine, a long queue of large values times out.
fn concurrency() -> usize {
    if crate::time::has_thresholds() { 16 } else { 4 }
}
