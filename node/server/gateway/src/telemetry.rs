//! Request metrics. Labels are fixed words: a route's template, never a name from a path.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use metrics::{Counter, Histogram, counter, histogram};

/// Counts the requests of a door. The meters of each kind are looked up once.
#[derive(Default)]
pub(crate) struct Telemetry {
    meters: RwLock<BTreeMap<Kind, Meters>>,
}

/// What requests are told apart by.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Kind {
    pub(crate) door: &'static str,
    pub(crate) method: &'static str,
    pub(crate) route: &'static str,
    pub(crate) status: u16,
}

struct Meters {
    requests: Counter,
    seconds: Histogram,
}

impl Telemetry {
    /// Records one answered request.
    pub(crate) fn record(&self, kind: Kind, took: Duration) {
        let known = self.meters.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(meters) = known.get(&kind) {
            return meters.record(took);
        }
        drop(known);
        let meters = Meters::of(kind);
        meters.record(took);
        self.meters.write().unwrap_or_else(PoisonError::into_inner).insert(kind, meters);
    }
}

impl Meters {
    fn of(Kind { door, method, route, status }: Kind) -> Self {
        Self {
            requests: counter!(
                "conclave_http_requests_total",
                "door" => door, "method" => method, "route" => route, "status" => status.to_string()
            ),
            seconds: histogram!(
                "conclave_http_request_seconds",
                "door" => door, "method" => method, "route" => route
            ),
        }
    }

    fn record(&self, took: Duration) {
        self.requests.increment(1);
        self.seconds.record(took.as_secs_f64());
    }
}

/// The template of a canonical path without `/v1/`.
pub(crate) fn route_template(path: &str) -> &'static str {
    if !path.starts_with("sys/") {
        return if path.starts_with("auth/") { "auth" } else { "secret" };
    }
    SYS_ROUTES
        .iter()
        .find(|route| match route.strip_suffix("/*") {
            Some(prefix) => path.strip_prefix(prefix).is_some_and(|rest| rest.starts_with('/')),
            None => path == **route,
        })
        .copied()
        .unwrap_or("sys/other")
}

/// The first that fits counts.
const SYS_ROUTES: [&str; 24] = [
    "sys/health",
    "sys/init",
    "sys/seal-status",
    "sys/unseal",
    "sys/seal",
    "sys/leader",
    "sys/step-down",
    "sys/metrics",
    "sys/mounts",
    "sys/mounts/*",
    "sys/internal/ui/mounts/*",
    "sys/sessions/open",
    "sys/sessions/close",
    "sys/storage/raft/configuration",
    "sys/storage/raft/join",
    "sys/storage/raft/join-token",
    "sys/storage/raft/remove-peer",
    "sys/storage/raft/promote",
    "sys/storage/raft/demote",
    "sys/storage/raft/snapshot",
    "sys/storage/raft/snapshot-force",
    "sys/internal/*",
    "sys/txn",
    "sys/events/subscribe/*",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_becomes_a_label() {
        assert_eq!(route_template("sys/health"), "sys/health");
        assert_eq!(route_template("sys/mounts/canary"), "sys/mounts/*");
        assert_eq!(route_template("sys/mountscanary"), "sys/other");
        assert_eq!(route_template("sys/canary"), "sys/other");
        assert_eq!(route_template("auth/canary/login"), "auth");
        assert_eq!(route_template("canary/data/x"), "secret");
    }
}
