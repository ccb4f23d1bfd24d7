//! Reports the skew between this node's wall clock and the cluster time.
//!
//! The cluster time is the clock that the leader stamps into commands. It never follows a clock
//! back by itself, because that would revive what has expired. If a cluster starts with clocks that
//! are ahead, the skew therefore persists until an operator sets the cluster time back.

use std::sync::Arc;
use std::time::Duration;

use conclave_store::internal::time_of;
use openraft::AsyncRuntime;

use crate::node::Node;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A skew above this limit is logged as a warning.
const SKEW_SECONDS_MAX: f64 = 5.0;
const WARN_INTERVAL: Duration = Duration::from_secs(3600);

/// Updates the skew gauge every second until the node stops.
pub(crate) async fn run<R: AsyncRuntime>(node: Arc<Node<R>>) {
    let mut warn_at = Duration::ZERO;
    while !node.flags.stopping() {
        node.pause(CHECK_INTERVAL).await;
        let Some(cluster_ms) = node.time.now().map(time_of) else { continue };
        let skew_seconds = (node.ports.clock.wall_ms() as f64 - cluster_ms as f64) / 1000.0;
        metrics::gauge!("conclave_clock_skew_seconds").set(skew_seconds);
        let now = node.ports.clock.monotonic();
        if skew_seconds.abs() > SKEW_SECONDS_MAX && now >= warn_at {
            warn_at = now + WARN_INTERVAL;
            tracing::warn!(
                skew_seconds,
                "clock skew: this node's clock differs from the cluster time; check time \
                 synchronization. If the clocks are right and the cluster time is ahead, run \
                 `conclave operator clock set-back`"
            );
        }
    }
}
