//! Tests the gauges that a node exports.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use metrics::atomics::AtomicU64;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

use crate::support::{HEARTBEAT, simulate};

/// A metrics recorder that keeps only the gauge with the given name.
struct OneGauge(Arc<AtomicU64>, &'static str);

impl OneGauge {
    fn named(name: &'static str) -> Self {
        Self(Arc::default(), name)
    }

    fn shown(&self) -> f64 {
        f64::from_bits(self.0.load(Ordering::Relaxed))
    }
}

impl Recorder for OneGauge {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        if key.name() == self.1 { Gauge::from_arc(self.0.clone()) } else { Gauge::noop() }
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// The process can outlive Raft, for example when it is quarantined or waiting for disk space.
#[test]
fn the_leader_gauge_is_zero_after_raft_stops() {
    let leads = OneGauge::named("conclave_raft_leader");
    metrics::with_local_recorder(&leads, || {
        simulate(504, async |mut cluster| {
            cluster.form(1).await;
            cluster.sleep(HEARTBEAT * 2).await;
            assert_eq!(leads.shown(), 1.0);
            cluster.raft(1).shutdown().await;
            cluster.sleep(HEARTBEAT * 2).await;
            assert_eq!(leads.shown(), 0.0);
        });
    });
}

#[test]
fn a_clock_that_is_corrected_after_the_start_shows_as_skew() {
    let skew = OneGauge::named("conclave_clock_skew_seconds");
    metrics::with_local_recorder(&skew, || {
        simulate(505, async |mut cluster| {
            cluster.skew(1, 3_600_000);
            cluster.form(1).await;
            cluster.sleep(HEARTBEAT * 20).await;
            assert!(skew.shown().abs() < 1.0, "{}", skew.shown());
            cluster.skew(1, 0);
            cluster.sleep(HEARTBEAT * 20).await;
            assert!((skew.shown() + 3600.0).abs() < 1.0, "{}", skew.shown());
        });
    });
}
