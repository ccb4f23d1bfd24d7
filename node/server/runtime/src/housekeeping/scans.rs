//! Publishes the hygiene and usage metrics, for which the leader scans the state.

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use conclave_core::{Core, HygieneGauges};
use conclave_ports::Clock;
use futures::future::{join, select};

use crate::base::Base;
use crate::metrics::{Metrics, Sample, Telemetry};
use crate::phase::Phase;

/// Runs until the node is dropped.
pub(super) fn spawn(base: &Arc<Base>, metrics: Metrics) {
    let settings = base.config.telemetry.clone();
    let (weak, clock) = (Arc::downgrade(base), base.ports.clock.clone());
    let task = async move {
        while weak.strong_count() > 0 {
            // Cancels a running scan, which would otherwise keep the keys of a sealed node.
            let deposed = async {
                while leading_core(&weak).is_some() {
                    clock.sleep(CHECK_INTERVAL).await;
                }
            };
            let usage = publish_usage(&weak, &*clock, &settings, &metrics);
            select(pin!(deposed), Box::pin(join(publish_hygiene(&weak, &*clock), usage))).await;
            metrics.set_usage(Vec::new());
            clock.sleep(CHECK_INTERVAL).await;
        }
    };
    base.ports.spawn.spawn("scans", Box::pin(task));
}

async fn publish_usage(
    base: &Weak<Base>,
    clock: &dyn Clock,
    settings: &Telemetry,
    metrics: &Metrics,
) {
    let Some(period) = settings.usage_period else { return };
    let mut delay = CHECK_INTERVAL;
    loop {
        clock.sleep(delay).await;
        let (Some(core), start) = (leading_core(base), clock.monotonic()) else { continue };
        match core.count_usage(settings.series_max).await {
            Ok(usage) => {
                let sample =
                    |(name, labels, count): (_, _, u64)| Sample::new(name, labels, count as f64);
                metrics.set_usage(usage.into_series().map(sample).collect());
            }
            Err(error) => tracing::warn!(%error, "the usage metrics were not updated"),
        }
        delay = period.max(clock.monotonic().saturating_sub(start) * REST_FACTOR);
    }
}

async fn publish_hygiene(base: &Weak<Base>, clock: &dyn Clock) {
    let (mut gauges, mut delay) = (HygieneGauges::default(), FIRST_DELAY);
    loop {
        clock.sleep(delay).await;
        let (Some(core), start) = (leading_core(base), clock.monotonic()) else { continue };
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
