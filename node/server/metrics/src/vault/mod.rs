//! Derives the series that alert rules and dashboards for Vault read.

mod page;
mod quantiles;
mod table;

use std::collections::BTreeMap;

use crate::sample::{Labels, escape, write_head, write_line};
use crate::settings::Telemetry;
pub use page::NodeState;
use page::Page;
use quantiles::Buckets;
pub(crate) use quantiles::Windows;
use table::{SERIES, Scope, Source};

/// The suffix of a sample's name, its labels and its value.
type Line<'a> = (&'static str, Labels<'a>, f64);

/// Renders Vault's series from `own`, the text of the node's metrics. The help text of each is its
/// dotted name, which filters and the JSON format use.
pub(crate) fn derive(
    own: &str,
    settings: &Telemetry,
    node: &NodeState,
    windows: &mut Windows,
) -> String {
    let (page, mut text) = (Page::new(own, node), String::new());
    let host = escape(&rustix::system::uname().nodename().to_string_lossy());
    let (cluster, peer) = (escape(&node.cluster), escape(&node.name));
    for &(key, scope, source) in SERIES {
        let dotted = format!("{}.{key}", settings.prefix);
        if !settings.allows(&dotted) || (scope == Scope::Leader && !node.is_leader) {
            continue;
        }
        let (name, (kind, lines)) =
            (dotted.replace(['.', '-'], "_"), evaluate(key, source, &page, windows));
        if !lines.is_empty() {
            write_head(&mut text, &name, kind, &dotted);
        }
        for (suffix, mut labels, value) in lines {
            labels.extend(
                matches!(scope, Scope::Cluster | Scope::Peer).then_some(("cluster", &*cluster)),
            );
            labels.extend((scope == Scope::Peer).then_some(("peer_id", &*peer)));
            labels.extend(settings.has_host_label.then_some(("host", &*host)));
            write_line(&mut text, &format!("{name}{suffix}"), &labels, value);
        }
    }
    text
}

/// The Prometheus type and the samples of a series.
fn evaluate<'a>(
    key: &'static str,
    source: Source,
    page: &Page<'a>,
    windows: &mut Windows,
) -> (&'static str, Vec<Line<'a>>) {
    let copy = |name| {
        Vec::from_iter(page.all(name).iter().map(|(labels, value)| ("", labels.clone(), *value)))
    };
    let plain = |value| ("", Labels::new(), value);
    match source {
        Source::Gauges(name) => ("gauge", copy(name)),
        Source::Computed(value) => ("gauge", Vec::from_iter(value(page).map(plain))),
        Source::Counters(name) => ("counter", copy(name)),
        Source::Counter(value) => ("counter", vec![plain(value(page))]),
        Source::Statuses => ("counter", statuses(page)),
        Source::Calls(count) => {
            ("summary", Vec::from_iter(count(page).map(|count| ("_count", Labels::new(), count))))
        }
        Source::Durations(name) => ("summary", totals(page, name, |_| true).into()),
        Source::Latency(name, selects) => {
            let recent = windows.recent(key, buckets(page, name, selects), page.node.now);
            let lines = [("0.5", 0.5), ("0.9", 0.9), ("0.99", 0.99)].map(|(label, quantile)| {
                (
                    "",
                    Labels::from([("quantile", label)]),
                    1000.0 * quantiles::estimate(&recent, quantile),
                )
            });
            ("summary", lines.into_iter().chain(totals(page, name, selects)).collect())
        }
    }
}

fn totals<'a>(page: &Page<'a>, histogram: &str, selects: fn(&Labels<'_>) -> bool) -> [Line<'a>; 2] {
    [("_sum", 1000.0), ("_count", 1.0)].map(|(suffix, scale)| {
        (suffix, Labels::new(), scale * page.sum(&format!("{histogram}{suffix}"), selects))
    })
}

/// Merges the selected series of a histogram.
fn buckets(page: &Page<'_>, histogram: &str, selects: fn(&Labels<'_>) -> bool) -> Buckets {
    let counts = sum_by(page, &format!("{histogram}_bucket"), "le", selects).into_iter();
    let mut buckets: Buckets =
        counts.filter_map(|(bound, count)| Some((bound.parse().ok()?, count))).collect();
    buckets.sort_by(|one, other| one.0.total_cmp(&other.0));
    buckets
}

fn statuses<'a>(page: &Page<'a>) -> Vec<Line<'a>> {
    let counts = sum_by(page, "conclave_http_requests_total", "status", |labels| {
        labels.get("door") == Some(&"http")
    });
    let line = |(code, count): (&'a str, f64)| {
        let class = ["1xx", "2xx", "3xx", "4xx", "5xx"]
            .into_iter()
            .find(|class| code.starts_with(&class[..1]))?;
        Some(("", Labels::from([("code", code), ("type", class)]), count))
    };
    counts.into_iter().filter_map(line).collect()
}

/// Adds up the selected series by the value of `label`.
fn sum_by<'a>(
    page: &Page<'a>,
    name: &str,
    label: &str,
    selects: fn(&Labels<'_>) -> bool,
) -> BTreeMap<&'a str, f64> {
    let mut sums = BTreeMap::new();
    for (labels, value) in page.all(name).iter().filter(|(labels, _)| selects(labels)) {
        *sums.entry(labels.get(label).copied().unwrap_or_default()).or_insert(0.0) += value;
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_merged_and_converted_to_milliseconds() {
        let mut own = String::new();
        for route in ["secret", "auth", "sys/health"] {
            for (suffix, bound, value) in [
                ("bucket", "0.5", 2.0),
                ("bucket", "+Inf", 2.0),
                ("sum", "", 0.75),
                ("count", "", 2.0),
            ] {
                let labels = Labels::from([("route", route), ("le", bound)]);
                write_line(
                    &mut own,
                    &format!("conclave_http_request_seconds_{suffix}"),
                    &labels,
                    value,
                );
            }
        }
        let text =
            derive(&own, &Telemetry::default(), &NodeState::default(), &mut Windows::default());
        for line in ["{quantile=\"0.5\"} 250", "_sum 1500", "_count 4"] {
            assert!(text.contains(&format!("\nvault_core_handle_request{line}\n")), "{text}");
        }
    }
}
