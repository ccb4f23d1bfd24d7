//! The process's metrics: one recorder, rendered in Prometheus' text format by our own listeners.
//!
//! A scrape adds the gauges of the process and of usage, and derives Vault's series from the result
//! (`vault/table.rs`), so that no request records anything twice.
//!
//! Labels carry operations, route templates, mount *types* and statuses, never the name of a secret
//! or the address of a client. A failed job is labelled with its namespace, mount and name. With
//! `emulate_vault`, usage metrics and per-mount series also name namespaces, mounts, policies and
//! quotas.

mod descriptions;
mod process;
mod sample;
mod settings;
mod vault;

#[doc(hidden)]
pub mod internal;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};

use descriptions::describe;
pub use sample::{Sample, parse_line};
pub use settings::Telemetry;
pub use vault::NodeState;

/// A recorder is already installed, or the buckets are invalid.
#[derive(Debug, thiserror::Error)]
#[error("cannot install the metrics recorder: {0}")]
pub struct MetricsError(String);

/// A handle to the global metrics recorder.
#[derive(Clone)]
pub struct Metrics {
    handle: PrometheusHandle,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The recorder cannot remove a series, so those of the last usage scan are kept here.
    usage: Vec<Sample>,
    windows: vault::Windows,
    intervals: vault::Intervals,
}

impl Metrics {
    /// Installs the global recorder that the `metrics` macros write to.
    ///
    /// # Errors
    /// [`MetricsError`] if one is already installed.
    pub fn install() -> Result<Self, MetricsError> {
        let handle = builder()
            .and_then(PrometheusBuilder::install_recorder)
            .map_err(|error| MetricsError(error.to_string()))?;
        describe();
        Ok(Self { handle, state: Arc::default() })
    }

    /// The recorded metrics, in Prometheus' text format.
    #[must_use]
    pub fn render(&self) -> String {
        self.handle.render()
    }

    /// The response of `sys/metrics`: all metrics, followed by Vault's series.
    #[must_use]
    pub fn scrape(&self, settings: &Telemetry, node: &NodeState) -> String {
        let (text, mut state) = self.own_series(node);
        let derived = vault::derive(&text, settings, node, &mut state.windows);
        text + &derived
    }

    /// The current gauges, and the counts of the last finished interval. It finishes an interval that
    /// has ended before `wall_ms`.
    #[doc(hidden)]
    #[must_use]
    pub fn interval(
        &self,
        settings: &Telemetry,
        node: &NodeState,
        wall_ms: u64,
    ) -> vault::Interval {
        let (text, mut state) = self.own_series(node);
        state.intervals.report(vault::snapshot(&text, settings, node), wall_ms)
    }

    /// Whether [`Metrics::interval`] must be called to finish an interval.
    #[doc(hidden)]
    #[must_use]
    pub fn has_interval_ended(&self, wall_ms: u64) -> bool {
        self.state().intervals.has_ended(wall_ms)
    }

    /// Renders Conclave's series. The lock stays held, so that windows and intervals see the
    /// histograms in order.
    fn own_series(&self, node: &NodeState) -> (String, MutexGuard<'_, State>) {
        let (process, state) = (process::samples(), self.state());
        let mut text = self.render();
        for samples in [&process, &state.usage, &node.samples] {
            sample::write_families(&mut text, samples);
        }
        (text, state)
    }

    /// Replaces the usage gauges. Samples with the same name must be adjacent.
    pub fn set_usage(&self, samples: Vec<Sample>) {
        self.state().usage = samples;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Folds histogram samples into their buckets. They wait in memory until this or
    /// [`Metrics::render`] runs, so call it every few seconds.
    pub fn upkeep(&self) {
        self.handle.run_upkeep();
    }
}

fn builder() -> Result<PrometheusBuilder, metrics_exporter_prometheus::BuildError> {
    let leadership = Matcher::Full("conclave_raft_leadership_seconds".to_owned());
    PrometheusBuilder::new()
        .set_buckets_for_metric(leadership, &[&SECONDS[..], &LONG_SECONDS[..]].concat())?
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), &SECONDS)?
        .set_buckets_for_metric(Matcher::Suffix("_entries".to_owned()), &ENTRIES)
}

/// Histogram buckets for durations, from a fast fsync (50 microseconds) to a request's time limit.
const SECONDS: [f64; 16] = [
    0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5,
    1.0, 2.5, 10.0,
];

/// Further buckets, from 30 seconds to a year.
const LONG_SECONDS: [f64; 10] =
    [30.0, 60.0, 300.0, 900.0, 3600.0, 21_600.0, 86_400.0, 604_800.0, 2_592_000.0, 31_536_000.0];

const ENTRIES: [f64; 8] = [1.0, 2.0, 4.0, 8.0, 16.0, 64.0, 256.0, 1024.0];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorded_values_are_rendered_with_buckets_and_help() {
        let recorder = builder().expect("the buckets are not empty").build_recorder();
        let handle = recorder.handle();
        metrics::with_local_recorder(&recorder, || {
            describe();
            metrics::gauge!("conclave_raft_term").set(7.0);
            metrics::counter!("conclave_http_requests_total", "status" => "200").increment(3);
            metrics::histogram!("conclave_log_fsync_seconds").record(0.000_2);
        });
        let text = Metrics { handle, state: Arc::default() }.render();
        for line in [
            "conclave_raft_term 7",
            "conclave_http_requests_total{status=\"200\"} 3",
            "conclave_log_fsync_seconds_bucket{le=\"0.00025\"} 1",
            "# HELP conclave_raft_term Current Raft term",
        ] {
            assert!(text.lines().any(|got| got == line), "no line {line:?} in\n{text}");
        }
    }
}
