//! Logs and counts failed jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use crate::Error;

/// The most label sets of the failure counter, in total and per namespace. They are never freed.
const SERIES_MAX: usize = 512;
const NAMESPACE_SERIES_MAX: usize = 64;

/// The label value for failures beyond the limits on label sets.
const OTHER: &str = "other";

/// Stored and logged text from other systems is truncated to this length.
const CHARACTERS_MAX: usize = 512;

/// The label sets in use, by namespace. It is static because metrics survive sealing the node.
static SERIES: Mutex<Series> = Mutex::new(Series(BTreeMap::new()));

struct Series(BTreeMap<String, BTreeSet<[String; 2]>>);

/// Logs and counts a job failure. `namespace` and `mount` are paths.
pub(super) fn report(namespace: &str, mount: &str, job: &str, error: &Error) {
    let detail = error.internal.as_deref();
    tracing::warn!(namespace, mount, job, error = error.message, detail, "an engine job failed");
    let namespace = if namespace.is_empty() { "root" } else { namespace };
    let mut series = SERIES.lock().unwrap_or_else(PoisonError::into_inner);
    let [namespace, mount, job] = series.admit(namespace, mount, job).map(printable);
    // Prometheus reserves `job` for the scrape job.
    let labels = [("namespace", namespace), ("mount", mount), ("engine_job", job)];
    metrics::counter!("conclave_engine_job_failures_total", &labels).increment(1);
}

impl Series {
    /// The labels for a failure. Beyond the cardinality limits, they are replaced with [`OTHER`].
    fn admit<'a>(&mut self, namespace: &'a str, mount: &'a str, job: &'a str) -> [&'a str; 3] {
        let is_full = self.0.values().map(BTreeSet::len).sum::<usize>() >= SERIES_MAX;
        if is_full && !self.0.contains_key(namespace) {
            return [OTHER; 3];
        }
        let known = self.0.entry(namespace.to_owned()).or_default();
        let key = [mount.to_owned(), job.to_owned()];
        if !known.contains(&key) && (is_full || known.len() >= NAMESPACE_SERIES_MAX) {
            return [namespace, OTHER, OTHER];
        }
        known.insert(key);
        [namespace, mount, job]
    }
}

/// Truncates text from an external system, and replaces its control characters with spaces.
pub(crate) fn printable(text: &str) -> String {
    text.chars().take(CHARACTERS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_are_bounded_and_one_namespace_cannot_use_them_up() {
        let mut series = Series(BTreeMap::new());
        let mut labels = |namespace: usize, job: usize| {
            series.admit(&namespace.to_string(), "db/", &job.to_string()).join(" ")
        };
        let first: BTreeSet<_> = (0..1000).map(|job| labels(0, job)).collect();
        assert_eq!(first.len(), NAMESPACE_SERIES_MAX + 1);
        assert_eq!([labels(0, 3), labels(0, 999)], ["0 db/ 3", "0 other other"]);
        let others: BTreeSet<_> = (1..1000).map(|namespace| labels(namespace, 0)).collect();
        assert_eq!(others.len(), SERIES_MAX - NAMESPACE_SERIES_MAX + 1);
        assert!(others.contains("1 db/ 0") && others.contains("other other other"));
    }
}
