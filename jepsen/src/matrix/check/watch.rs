//! Every watcher must receive exactly the committed writes, once each and in commit order.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use serde::Deserialize;

use crate::matrix::history::{Event, operations, successes};

#[derive(Debug, PartialEq, Deserialize)]
struct Change {
    revision: u64,
    path: String,
    version: u64,
}

/// The history must end with a read of every key, which shows the writes that were committed.
pub(super) fn check(events: &[Event]) -> anyhow::Result<()> {
    let mut watchers = BTreeMap::<usize, Vec<Change>>::new();
    for poll in successes(events, "poll") {
        let process = poll.process.context("a poll has no process")?;
        ensure!(poll.value["resync"] != true, "watcher {process} was told that it lost events");
        let changes = Vec::<Change>::deserialize(&poll.value["events"])?.into_iter();
        watchers.entry(process).or_default().extend(changes.filter(|c| c.path != END_MARKER));
    }
    let (first, reference) = watchers.first_key_value().context("no watcher received a batch")?;
    for (process, changes) in &watchers {
        let checked = check_complete(changes, events).and_then(|()| check_order(changes, events));
        checked.with_context(|| format!("watcher {process}"))?;
        ensure!(changes == reference, "watchers {first} and {process} disagree");
    }
    Ok(())
}

fn check_complete(changes: &[Change], events: &[Event]) -> anyhow::Result<()> {
    let mut received = BTreeMap::new();
    for Change { path, version, .. } in changes {
        let last = received.insert(path.clone(), *version).unwrap_or(0);
        ensure!(*version == last + 1, "{path}: version {version} follows version {last}");
    }
    let mut committed: BTreeMap<_, _> = successes(events, "read").filter_map(version_of).collect();
    committed.retain(|_, version| *version > 0);
    ensure!(
        received == committed,
        "received {received:?}, but the final versions are {committed:?}"
    );
    Ok(())
}

/// Revisions increase, and no write is delivered after one that began when it had already returned.
fn check_order(changes: &[Change], events: &[Event]) -> anyhow::Result<()> {
    ensure!(changes.is_sorted_by_key(|change| change.revision), "revisions go backwards");
    let writes: BTreeMap<_, _> = operations(events)
        .filter(|(call, _)| call.f != "read")
        .filter_map(|(call, end)| Some((version_of(end)?, call.time..end.time)))
        .collect();
    let mut latest_start = 0;
    for change in changes {
        if let Some(write) = writes.get(&(change.path.clone(), change.version)) {
            ensure!(write.end >= latest_start, "{change:?} follows a later write");
            latest_start = latest_start.max(write.start);
        }
    }
    Ok(())
}

/// The path and version that an operation read or wrote.
fn version_of(event: &Event) -> Option<(String, u64)> {
    Some((format!("secret/0/{}", event.key?), event.value["results"][0]["version"].as_u64()?))
}

const END_MARKER: &str = "secret/0/end";
