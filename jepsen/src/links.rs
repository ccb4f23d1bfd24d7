//! Network partitions: moves a running cluster behind the test kit's [`Links`].

use anyhow::Context;
use conclave_testkit::Links;

use crate::cluster::Cluster;

/// Kills all nodes and restarts each behind a proxy. The nodes must use auto-unseal.
pub(crate) async fn interpose(
    cluster: &mut Cluster,
    client: &conclave_sdk::Client,
) -> anyhow::Result<Links> {
    let mut links = Links::new(cluster.directory())?;
    let index = cluster.committed(client).await;
    cluster.kill_all().await?;
    for node in 0..cluster.size() {
        cluster.move_behind(&mut links, node)?;
        cluster.restart(node)?;
    }
    // A restarted node may report a stale leader. A new leader commits one more entry.
    for node in 0..cluster.size() {
        cluster.wait_applied(client, node, index + 1).await.with_context(|| cluster.log(node))?;
    }
    Ok(links)
}
