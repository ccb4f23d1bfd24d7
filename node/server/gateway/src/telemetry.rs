//! Request metrics. Labels come from fixed sets, and never contain a name from a request path.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use metrics::{Counter, Histogram, counter, histogram};

/// Counts and times requests. Caches the metric handles of each set of labels.
#[derive(Default)]
pub(crate) struct Telemetry {
    handles: RwLock<BTreeMap<Labels, Handles>>,
}

/// The labels of a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Labels {
    pub(crate) protocol: &'static str,
    pub(crate) method: &'static str,
    pub(crate) route: &'static str,
    pub(crate) status: u16,
}

struct Handles {
    requests: Counter,
    seconds: Histogram,
}

impl Telemetry {
    /// Records a completed request.
    pub(crate) fn record(&self, labels: Labels, duration: Duration) {
        let cache = self.handles.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(handles) = cache.get(&labels) {
            return handles.record(duration);
        }
        drop(cache);
        let handles = Handles::of(labels);
        handles.record(duration);
        self.handles.write().unwrap_or_else(PoisonError::into_inner).insert(labels, handles);
    }
}

impl Handles {
    fn of(Labels { protocol, method, route, status }: Labels) -> Self {
        let login = (route == LOGIN).then_some(("login", "true"));
        let route = if login.is_some() { "auth" } else { route };
        let mut timed = vec![("door", protocol), ("method", method), ("route", route)];
        timed.extend(login);
        Self {
            requests: counter!(
                "conclave_http_requests_total",
                "door" => protocol, "method" => method, "route" => route, "status" => status.to_string()
            ),
            seconds: histogram!("conclave_http_request_seconds", &timed),
        }
    }

    fn record(&self, duration: Duration) {
        self.requests.increment(1);
        self.seconds.record(duration.as_secs_f64());
    }
}

/// The `route` label of a canonical path without `/v1/`.
pub(crate) fn route_template(path: &str) -> &'static str {
    if !path.starts_with("sys/") {
        return if path.starts_with("auth/") { auth_template(path) } else { "secret" };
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

fn auth_template(path: &str) -> &'static str {
    let is_login = path.split('/').skip(2).any(|part| matches!(part, "login" | "callback"));
    if is_login { LOGIN } else { "auth" }
}

/// Exported as the route `auth`. Its latency also has the label `login`.
const LOGIN: &str = "login";

/// The first match wins.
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
        assert_eq!(route_template("auth/canary/login"), LOGIN);
        assert_eq!(route_template("auth/canary/role"), "auth");
        assert_eq!(route_template("canary/data/x"), "secret");
    }
}
