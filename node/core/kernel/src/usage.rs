//! Counts new tokens and leases, and defines the labels of usage metrics.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use crate::Kernel;
use crate::call::Call;
use crate::mounts::MountRecord;
use crate::tokens::TokenRecord;

/// The names and values of a series' labels.
pub type Labels = Vec<(&'static str, String)>;

/// The labels whose values users choose. Metrics are readable outside the barrier, so only a node
/// that emulates Vault exports them.
const NAMES: [&str; 4] = ["mount_point", "name", "namespace", "policy"];

/// The most label sets of the counters. They are never freed.
const SERIES_MAX: usize = 1000;

/// The label sets in use. It is static because metrics survive sealing the node.
static SERIES: Mutex<BTreeSet<Labels>> = Mutex::new(BTreeSet::new());

/// Selects the labels that this node exports. The value of `namespace` is a path.
pub fn labels(kernel: &Kernel, all: &[(&'static str, &str)]) -> Labels {
    let shown = all.iter().filter(|(name, _)| !NAMES.contains(name) || kernel.emulates_vault());
    let label = |&(name, value): &(&'static str, &str)| match (name, value) {
        ("namespace", "") => (name, "root".to_owned()),
        ("namespace", path) => (name, path.trim_end_matches('/').to_owned()),
        _ => (name, value.to_owned()),
    };
    shown.map(label).collect()
}

/// Gives `labels` the values of the series that collects everything beyond a cardinality limit.
pub fn overflow(labels: &mut Labels) {
    for (name, value) in labels {
        if !matches!(*name, "creation_ttl" | "token_type") {
            "other".clone_into(value);
        }
    }
}

/// The `creation_ttl` label: the upper bound of the TTL's range. A TTL of 0 is unlimited.
pub fn ttl_label(ttl_ms: u64) -> &'static str {
    match ttl_ms.div_ceil(60_000) {
        1 => "1m",
        2..=10 => "10m",
        11..=20 => "20m",
        21..=60 => "1h",
        61..=120 => "2h",
        121..=1440 => "1d",
        1441..=2880 => "2d",
        2881..=10_080 => "7d",
        10_081..=43_200 => "30d",
        _ => "+Inf",
    }
}

pub(crate) fn count_token(
    kernel: &Kernel,
    call: &Call<'_>,
    mount: &MountRecord,
    token: &TokenRecord,
) {
    let all = [
        ("auth_method", mount.type_name()),
        ("creation_ttl", ttl_label(token.ttl_ms)),
        ("mount_point", &mount.path),
        ("namespace", &call.location.namespace.path),
        ("token_type", if token.is_batch() { "batch" } else { "service" }),
    ];
    count_on_commit(call, "conclave_tokens_created_total", labels(kernel, &all));
}

pub(crate) fn count_lease(kernel: &Kernel, call: &Call<'_>, mount: &MountRecord, ttl_ms: u64) {
    let all = [
        ("creation_ttl", ttl_label(ttl_ms)),
        ("mount_point", &mount.path),
        ("namespace", &call.location.namespace.path),
        ("secret_engine", mount.type_name()),
    ];
    count_on_commit(call, "conclave_leases_created_total", labels(kernel, &all));
}

fn count_on_commit(call: &Call<'_>, name: &'static str, mut labels: Labels) {
    call.deferred.lock().work.push(Box::new(move || {
        let mut series = SERIES.lock().unwrap_or_else(PoisonError::into_inner);
        if !series.contains(&labels) {
            if series.len() >= SERIES_MAX {
                overflow(&mut labels);
            }
            series.insert(labels.clone());
        }
        drop(series);
        metrics::counter!(name, &labels).increment(1);
    }));
}
