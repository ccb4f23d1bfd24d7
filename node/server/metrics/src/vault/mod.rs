//! Derives the series that alert rules and dashboards for Vault read.

mod interval;
mod page;
mod quantiles;
mod reading;
mod table;

use std::collections::{BTreeMap, BTreeSet};

use crate::sample::{Labels, escape, write_head, write_line};
use crate::settings::Telemetry;
pub use interval::Interval;
pub(crate) use interval::Intervals;
use interval::Snapshot;
pub use page::NodeState;
use page::Page;
use quantiles::Buckets;
pub(crate) use quantiles::Windows;
pub use reading::Observations;
use reading::Reading;
use table::{EMULATED_SERIES, SERIES, Scope, Source};

/// The series that share a name.
type Family<'a> = Vec<(Labels<'a>, Reading)>;

/// Renders Vault's series from `own`, the text of the node's metrics. The help text of each is its
/// dotted name, which filters and the JSON format use.
pub(crate) fn derive(
    own: &str,
    settings: &Telemetry,
    node: &NodeState,
    windows: &mut Windows,
) -> String {
    let (mut text, mut exported) = (String::new(), BTreeSet::new());
    visit(own, settings, node, |dotted, family| {
        let name = prometheus_name(dotted);
        let kind = match family.first() {
            None => return,
            Some((_, Reading::Gauge(_))) => "gauge",
            Some((_, Reading::Counter(_))) => "counter",
            Some((_, Reading::Summary(_))) => "summary",
        };
        write_head(&mut text, &name, kind, dotted);
        for (labels, reading) in family {
            match reading {
                Reading::Gauge(value) | Reading::Counter(value) => {
                    write_line(&mut text, &name, &labels, value);
                }
                Reading::Summary(Observations { count, sum, buckets }) => {
                    if let Some(sum) = sum {
                        let recent = windows.recent(&name, buckets, node.now);
                        write_quantiles(&mut text, &name, &labels, &recent);
                        write_line(&mut text, &format!("{name}_sum"), &labels, sum);
                    }
                    write_line(&mut text, &format!("{name}_count"), &labels, count);
                }
            }
        }
        exported.insert(name);
    });
    windows.retain(|name| exported.contains(name));
    text
}

/// The values of the node's own series in `own`, and of Vault's.
pub(crate) fn snapshot(own: &str, settings: &Telemetry, node: &NodeState) -> Snapshot {
    let mut snapshot = Snapshot::parse(own);
    visit(own, settings, node, |dotted, family| {
        for (labels, reading) in family {
            snapshot.insert(dotted, &labels, reading);
        }
    });
    snapshot
}

/// Passes the dotted name and the series of each family that this node exports to `show`.
fn visit(
    own: &str,
    settings: &Telemetry,
    node: &NodeState,
    mut show: impl FnMut(&str, Family<'_>),
) {
    let page = Page::new(own, node);
    let host = escape(&rustix::system::uname().nodename().to_string_lossy());
    let (cluster, peer) = (escape(&node.cluster), escape(&node.name));
    let rows = SERIES.iter().chain(EMULATED_SERIES.iter().filter(|_| node.emulates_vault));
    let derived =
        rows.map(|&(key, scope, source)| (key.to_owned(), scope, evaluate(source, &page)));
    let counted = operations(node)
        .map(|(key, all)| (key, Scope::Node, vec![(Labels::new(), Reading::Summary(all))]));
    for (key, scope, mut family) in derived.chain(counted) {
        let dotted = format!("{}.{key}", settings.prefix);
        if !settings.allows(&dotted) || (scope == Scope::Leader && !node.is_leader) {
            continue;
        }
        for (labels, _) in &mut family {
            labels.extend(
                matches!(scope, Scope::Cluster | Scope::Peer).then_some(("cluster", &*cluster)),
            );
            labels.extend((scope == Scope::Peer).then_some(("peer_id", &*peer)));
            labels.extend(settings.has_host_label.then_some(("host", &*host)));
        }
        show(&dotted, family);
    }
}

/// The node's further summaries, with valid names. Those of mounts such as `a-b/` and `a_b/` are added
/// up, because Prometheus has one name for both.
fn operations(node: &NodeState) -> impl Iterator<Item = (String, Observations)> {
    let mut by_name = BTreeMap::<_, (String, Observations)>::new();
    for (key, all) in &node.operations {
        let key = key.replace(|it: char| !it.is_ascii_alphanumeric() && !".-".contains(it), "_");
        by_name
            .entry(prometheus_name(&key))
            .and_modify(|(_, known)| known.add(all, 1.0))
            .or_insert_with(|| (key, all.clone()));
    }
    by_name.into_values()
}

fn prometheus_name(dotted: &str) -> String {
    dotted.replace(['.', '-'], "_")
}

fn write_quantiles(text: &mut String, name: &str, labels: &Labels<'_>, recent: &Buckets) {
    for (label, quantile) in [("0.5", 0.5), ("0.9", 0.9), ("0.99", 0.99)] {
        let mut labels = labels.clone();
        labels.insert("quantile", label);
        write_line(text, name, &labels, quantiles::estimate(recent, quantile));
    }
}

fn evaluate<'a>(source: Source, page: &Page<'a>) -> Family<'a> {
    let copy = |name, kind: fn(f64) -> Reading| {
        Vec::from_iter(page.all(name).iter().map(|(labels, value)| (labels.clone(), kind(*value))))
    };
    // In Vault, a series appears with its first event. Zeros and NaNs from the nodes that never see
    // one would spoil every average over the cluster.
    let is_shown = |count: f64| count > 0.0 || !page.node.emulates_vault;
    let reading = match source {
        Source::Gauges(name) => return copy(name, Reading::Gauge),
        Source::Counters(name) => return copy(name, Reading::Counter),
        Source::Statuses => return statuses(page),
        Source::Computed(value) => value(page).map(Reading::Gauge),
        Source::Counter(value) => Some(Reading::Counter(value(page))),
        Source::Traffic(value) => {
            Some(value(page)).filter(|it| is_shown(*it)).map(Reading::Counter)
        }
        Source::Calls(count) => count(page)
            .filter(|count| is_shown(*count))
            .map(|count| Reading::Summary(Observations { count, ..Observations::default() })),
        Source::Latency(name, selects) => Some(durations(page, name, selects))
            .filter(|it| is_shown(it.count))
            .map(Reading::Summary),
        Source::Incidents(name) => Some(Reading::Summary(durations(page, name, |_| true))),
        Source::Never => {
            Some(Reading::Summary(Observations { sum: Some(0.0), ..Observations::default() }))
        }
    };
    Vec::from_iter(reading.map(|reading| (Labels::new(), reading)))
}

/// The selected series of a histogram of seconds, merged and in milliseconds.
fn durations(page: &Page<'_>, histogram: &str, selects: fn(&Labels<'_>) -> bool) -> Observations {
    let total = |suffix| page.sum(&format!("{histogram}{suffix}"), selects);
    let buckets = buckets(page, histogram, selects).into_iter();
    Observations {
        count: total("_count"),
        sum: Some(1000.0 * total("_sum")),
        buckets: buckets.map(|(bound, count)| (1000.0 * bound, count)).collect(),
    }
}

/// Merges the selected series of a histogram.
fn buckets(page: &Page<'_>, histogram: &str, selects: fn(&Labels<'_>) -> bool) -> Buckets {
    let counts = sum_by(page, &format!("{histogram}_bucket"), "le", selects).into_iter();
    let mut buckets: Buckets =
        counts.filter_map(|(bound, count)| Some((bound.parse().ok()?, count))).collect();
    buckets.sort_by(|one, other| one.0.total_cmp(&other.0));
    buckets
}

fn statuses<'a>(page: &Page<'a>) -> Family<'a> {
    let counts = sum_by(page, "conclave_http_requests_total", "status", |labels| {
        labels.get("door") == Some(&"http")
    });
    let line = |(code, count): (&'a str, f64)| {
        let class = ["1xx", "2xx", "3xx", "4xx", "5xx"]
            .into_iter()
            .find(|class| code.starts_with(&class[..1]))?;
        Some((Labels::from([("code", code), ("type", class)]), Reading::Counter(count)))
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

    #[test]
    fn mounts_get_valid_and_distinct_names() {
        let mut node = NodeState::default();
        for mount in ["a-b-", "a_b-", "a\"b-", "aüb-"] {
            let all = Observations { count: 1.0, sum: Some(2.0), buckets: vec![(4.0, 1.0)] };
            node.operations.push((format!("route.read.{mount}"), all));
        }
        let text = derive("", &Telemetry::default(), &node, &mut Windows::default());
        assert_eq!(text.matches("# TYPE vault_route").count(), 1, "{text}");
        for line in ["{quantile=\"0.5\"} 2", "_sum 8", "_count 4"] {
            assert!(text.contains(&format!("\nvault_route_read_a_b_{line}\n")), "{text}");
        }
    }

    #[test]
    fn only_a_node_that_emulates_vault_omits_summaries_without_observations() {
        for emulates_vault in [false, true] {
            let node = NodeState { emulates_vault, ..NodeState::default() };
            let text = derive("", &Telemetry::default(), &node, &mut Windows::default());
            let is_zero = |name: &str| text.contains(&format!("\nvault_{name} 0\n"));
            for name in ["token_create_count", "raft_commitTime_count", "raft_apply"] {
                assert_eq!(is_zero(name), !emulates_vault, "{name}");
            }
            assert!(is_zero("audit_log_request_failure") && is_zero("core_leadership_lost_count"));
        }
    }
}
