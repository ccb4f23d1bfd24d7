//! The counters at `/agent/v1/metrics`.

use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::{Value, json};

pub(crate) static LOGINS: Counter = Counter::new();
pub(crate) static LOGIN_FAILURES: Counter = Counter::new();
pub(crate) static RENDERS: Counter = Counter::new();
pub(crate) static RENDER_FAILURES: Counter = Counter::new();
pub(crate) static FORWARDED: Counter = Counter::new();
pub(crate) static FORWARD_FAILURES: Counter = Counter::new();
pub(crate) static CACHE_HITS: Counter = Counter::new();

static ALL: [(&str, &str, &Counter); 7] = [
    ("conclave_agent_logins_total", "Successful logins", &LOGINS),
    ("conclave_agent_login_failures_total", "Failed logins", &LOGIN_FAILURES),
    ("conclave_agent_renders_total", "Renders that changed a file", &RENDERS),
    (
        "conclave_agent_render_failures_total",
        "Failed fetches, renders and commands",
        &RENDER_FAILURES,
    ),
    ("conclave_agent_proxy_requests_total", "Requests forwarded to the cluster", &FORWARDED),
    ("conclave_agent_proxy_failures_total", "Requests without a response", &FORWARD_FAILURES),
    ("conclave_agent_cache_hits_total", "Responses from the cache", &CACHE_HITS),
];

pub(crate) struct Counter(AtomicU64);

impl Counter {
    const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    pub(crate) fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

pub(crate) fn prometheus() -> String {
    let lines = ALL.map(|(name, help, Counter(count))| {
        let count = count.load(Ordering::Relaxed);
        format!("# HELP {name} {help}.\n# TYPE {name} counter\n{name} {count}\n")
    });
    lines.concat()
}

pub(crate) fn json() -> Value {
    json!({"Counters": ALL.map(|(name, _, Counter(count))| json!({"Name": name, "Count": count}))})
}
