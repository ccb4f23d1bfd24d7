//! The agent's counters, under its own names and under Vault's.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::Mode;

pub(crate) static LOGINS: Metric = Metric::new();
pub(crate) static LOGIN_FAILURES: Metric = Metric::new();
/// A gauge: 1 if the last login succeeded.
pub(crate) static AUTHENTICATED: Metric = Metric::new();
pub(crate) static RENDERS: Metric = Metric::new();
pub(crate) static RENDER_FAILURES: Metric = Metric::new();
pub(crate) static FORWARDED: Metric = Metric::new();
pub(crate) static FORWARD_FAILURES: Metric = Metric::new();
pub(crate) static SUCCESSES: Metric = Metric::new();
pub(crate) static CLIENT_ERRORS: Metric = Metric::new();
pub(crate) static SERVER_ERRORS: Metric = Metric::new();
pub(crate) static CACHE_HITS: Metric = Metric::new();
pub(crate) static CACHE_MISSES: Metric = Metric::new();

pub(crate) struct Metric(AtomicU64);

/// A metric's current value.
pub(crate) struct Sample {
    pub(crate) name: String,
    pub(crate) help: &'static str,
    pub(crate) value: u64,
    pub(crate) is_gauge: bool,
}

impl Metric {
    const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    pub(crate) fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    fn sample(&self, name: String, help: &'static str) -> Sample {
        let is_gauge = std::ptr::eq(self, &AUTHENTICATED);
        Sample { name, help, value: self.0.load(Ordering::Relaxed), is_gauge }
    }
}

pub(crate) fn own() -> [Sample; 7] {
    [
        ("logins", "Successful logins", &LOGINS),
        ("login_failures", "Failed logins", &LOGIN_FAILURES),
        ("renders", "Renders that changed a file", &RENDERS),
        ("render_failures", "Failed fetches, renders and commands", &RENDER_FAILURES),
        ("proxy_requests", "Requests forwarded to the cluster", &FORWARDED),
        ("proxy_failures", "Requests without a response", &FORWARD_FAILURES),
        ("cache_hits", "Responses from the cache", &CACHE_HITS),
    ]
    .map(|(name, help, metric)| metric.sample(format!("conclave_agent_{name}_total"), help))
}

/// Vault's proxy has its own name only in the metrics of auto-auth.
pub(crate) fn compatible(prefix: &str, mode: Mode) -> [Sample; 8] {
    [
        (mode.name(), "authenticated", "Whether the last login succeeded", &AUTHENTICATED),
        (mode.name(), "auth.success", "Successful logins", &LOGINS),
        (mode.name(), "auth.failure", "Failed logins", &LOGIN_FAILURES),
        ("agent", "proxy.success", "Responses with a status below 400", &SUCCESSES),
        ("agent", "proxy.client_error", "Responses with a status of 4xx", &CLIENT_ERRORS),
        ("agent", "proxy.error", "Responses with a status of 5xx", &SERVER_ERRORS),
        ("agent", "cache.hit", "Responses from the cache", &CACHE_HITS),
        ("agent", "cache.miss", "Requests that were not in the cache", &CACHE_MISSES),
    ]
    .map(|(program, name, help, metric)| metric.sample(format!("{prefix}.{program}.{name}"), help))
}
