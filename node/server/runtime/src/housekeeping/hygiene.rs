//! Publishes the hygiene metrics on the leader.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use conclave_core::{Core, HygieneGauges};
use conclave_ports::Clock;
use futures::future::select;

use crate::base::Base;
use crate::phase::Phase;

/// Runs until the node is dropped.
pub(super) fn spawn(base: &Arc<Base>) {
    let (weak, clock) = (Arc::downgrade(base), base.ports.clock.clone());
    let task = async move {
        while weak.strong_count() > 0 {
            // Cancels a running scan, which would otherwise keep the keys of a sealed node.
            let deposed = async {
                while leading_core(&weak).is_some() {
                    clock.sleep(CHECK_INTERVAL).await;
                }
            };
            select(pin!(deposed), Box::pin(publish(&weak, &*clock))).await;
            clock.sleep(CHECK_INTERVAL).await;
        }
    };
    base.ports.spawn.spawn("hygiene", Box::pin(task));
}

async fn publish(base: &Weak<Base>, clock: &dyn Clock) {
    let (mut gauges, mut delay) = (HygieneGauges::default(), FIRST_DELAY);
    loop {
        clock.sleep(delay).await;
        let (Some(core), start) = (leading_core(base), clock.monotonic()) else { return };
        if let Err(error) = core.refresh_hygiene(&mut gauges).await {
            tracing::warn!(%error, "the hygiene metrics were not updated");
        }
        delay = INTERVAL.max(clock.monotonic().saturating_sub(start) * REST_FACTOR);
    }
}

fn leading_core(base: &Weak<Base>) -> Option<Arc<Core>> {
    match base.upgrade()?.phase() {
        Phase::Unsealed(running, core) if running.raft.status().is_leader => Some(core),
        _ => None,
    }
}

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A new leader has more urgent work.
const FIRST_DELAY: Duration = Duration::from_secs(60);
const INTERVAL: Duration = Duration::from_secs(15 * 60);
/// A scan uses about 5% of a core, so this keeps the average of a large cluster below 1%.
const REST_FACTOR: u32 = 5;
