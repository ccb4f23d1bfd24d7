//! Checks local reads against the age that they report. A read without an age must be current.

use std::collections::BTreeMap;

use anyhow::ensure;

use crate::matrix::history::{Event, Kind, operations};

/// Checks each completed operation against those that had completed before it started.
pub(super) fn check(events: &[Event]) -> anyhow::Result<()> {
    let writes =
        operations(events).filter(|(start, end)| start.f == "write" && end.kind != Kind::Fail);
    let written: BTreeMap<_, _> =
        writes.map(|(start, _)| ((start.key, number(start, "value")), start.time)).collect();
    let mut values = BTreeMap::new();
    let mut by_key = BTreeMap::<_, Versions>::new();
    let mut by_node = BTreeMap::<_, Versions>::new();

    for (start, end) in operations(events).filter(|(_, end)| end.kind == Kind::Ok) {
        let (version, age_ms) = (number(end, "version"), number(end, "age_ms"));
        let what = format!("the {} of version {version} at time {}", start.f, start.time);
        let seen = by_key.entry(start.key).or_default();
        let own = by_node.entry((start.key, start.node)).or_default();
        let due = seen.before(start.time.saturating_sub(age_ms.saturating_mul(1_000_000)));
        let value = if start.f == "write" {
            ensure!(version > due, "{what} overwrote an earlier write");
            own.record(end.time, version);
            number(start, "value")
        } else {
            ensure!(age_ms <= number(start, "age_ms_max"), "{what} exceeds the bound: {age_ms} ms");
            ensure!(version >= due, "{what} is older than its age of {age_ms} ms: {due} was due");
            let required = own.before(start.time).max(number(start, "version_min"));
            ensure!(version >= required, "{what} misses the client's own write of {required}");
            number(end, "value")
        };
        let was_written = written.get(&(start.key, value)).is_some_and(|time| *time <= end.time);
        let is_unique = *values.entry((start.key, version)).or_insert(value) == value;
        ensure!(version == 0 || was_written && is_unique, "{what} has a wrong value");
        seen.record(end.time, version);
    }
    Ok(())
}

/// The highest version that was known at each time, in order.
#[derive(Default)]
struct Versions(Vec<(u64, u64)>);

impl Versions {
    fn record(&mut self, time: u64, version: u64) {
        self.0.push((time, version.max(self.before(u64::MAX))));
    }

    fn before(&self, time: u64) -> u64 {
        let earlier = &self.0[..self.0.partition_point(|(at, _)| *at < time)];
        earlier.last().map_or(0, |(_, version)| *version)
    }
}

fn number(event: &Event, field: &str) -> u64 {
    event.value[field].as_u64().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn operation(f: &str, node: usize, ms: u64, arguments: Value, result: Value) -> [Event; 2] {
        [(Kind::Invoke, arguments), (Kind::Ok, result)].map(|(kind, value)| {
            let (time, f, node) = (ms * 1_000_000, f.to_owned(), Some(node));
            Event { time, process: node, node, kind, f, key: Some(0), value, error: None }
        })
    }

    /// Checks a read 300 ms after node 1 has acknowledged version 2.
    fn verdict(node: usize, version_min: u64, result: Value) -> String {
        let write = |version: u64| {
            operation(
                "write",
                1,
                version * 1_000,
                json!({"value": version * 10}),
                json!({"version": version}),
            )
        };
        let limits = json!({"age_ms_max": 500, "version_min": version_min});
        let history = [write(1), write(2), operation("read", node, 2_300, limits, result)];
        check(history.as_flattened()).map_or_else(|error| error.to_string(), |()| "valid".into())
    }

    #[test]
    fn a_read_may_be_as_stale_as_it_reports_and_no_more() {
        let stale = |age_ms: u64| json!({"version": 1, "value": 10, "age_ms": age_ms});
        for (verdict, expected) in [
            (verdict(2, 0, stale(301)), "valid"),
            (verdict(1, 2, json!({"version": 2, "value": 20})), "valid"),
            (verdict(2, 0, stale(299)), "older than its age"),
            (verdict(2, 0, json!({"version": 1, "value": 10})), "older than its age"),
            (verdict(2, 0, stale(501)), "exceeds the bound"),
            (verdict(1, 0, stale(301)), "own write"),
            (verdict(2, 2, stale(301)), "own write"),
            (verdict(2, 0, json!({"version": 2, "value": 10})), "wrong value"),
            (verdict(2, 0, json!({"version": 3, "value": 30})), "wrong value"),
        ] {
            assert!(verdict.contains(expected), "{verdict}, not {expected}");
        }
    }
}
