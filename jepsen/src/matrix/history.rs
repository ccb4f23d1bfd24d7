//! The record of a run: one JSON line per event, in real-time order.

use std::cell::{Ref, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use anyhow::Context;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::time;

/// The invocation or completion of an operation, or a step of the nemesis.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Event {
    /// Nanoseconds since the start of the run.
    pub(super) time: u64,
    /// The client, or `None` for the nemesis. A client has one operation in flight at a time.
    pub(super) process: Option<usize>,
    /// The node that received the request, counted from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) node: Option<usize>,
    #[serde(rename = "type")]
    pub(super) kind: Kind,
    /// The name of the operation.
    pub(super) f: String,
    /// Operations on different keys are independent. Porcupine ignores events without a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<usize>,
    /// An object with the arguments of an invocation or the results of a completion.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub(super) value: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Invoke,
    /// The operation returned a result. A denial or a version conflict is a result too.
    Ok,
    /// The operation had no effect.
    Fail,
    /// The operation may take effect at any later time, or never.
    #[default]
    Info,
}

/// A history that is being recorded. All clients of a cell share one thread and one clock.
pub(super) struct History {
    start: Instant,
    events: RefCell<Vec<Event>>,
}

impl History {
    pub(super) fn new() -> Self {
        Self { start: time::now(), events: RefCell::default() }
    }

    /// Nanoseconds since the start.
    pub(super) fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_nanos()).expect("a run is shorter than centuries")
    }

    /// Appends an event with the current time.
    pub(super) fn record(&self, event: Event) {
        self.events.borrow_mut().push(Event { time: self.now(), ..event });
    }

    /// The events from `time` on.
    pub(super) fn since(&self, time: u64) -> Ref<'_, [Event]> {
        Ref::map(self.events.borrow(), |all| &all[all.partition_point(|e| e.time < time)..])
    }
}

pub(super) fn write(path: &Path, events: &[Event]) -> anyhow::Result<()> {
    let mut lines = Vec::new();
    for event in events {
        serde_json::to_writer(&mut lines, event)?;
        lines.push(b'\n');
    }
    Ok(std::fs::write(path, lines)?)
}

pub(super) fn read(path: &Path) -> anyhow::Result<Vec<Event>> {
    let context = || format!("cannot read {}", path.display());
    let lines = std::fs::read(path).with_context(context)?;
    let events = serde_json::Deserializer::from_slice(&lines).into_iter();
    events.collect::<Result<_, _>>().with_context(context)
}

/// Pairs invocations with their completions, in the order of completion.
pub(super) fn operations(events: &[Event]) -> impl Iterator<Item = (&Event, &Event)> {
    let mut pending = BTreeMap::new();
    events.iter().filter_map(move |event| {
        if event.kind == Kind::Invoke {
            pending.insert(event.process, event);
            return None;
        }
        Some((pending.remove(&event.process)?, event))
    })
}

/// The `ok` events of one operation.
pub(super) fn successes<'a>(events: &'a [Event], f: &str) -> impl Iterator<Item = &'a Event> {
    events.iter().filter(move |event| event.kind == Kind::Ok && event.f == f)
}

/// The nemesis injects a fault. Each of its events has a `description`.
pub(super) const FAULT_START: &str = "start";
/// The nemesis has observed an effect of the fault.
pub(super) const FAULT_EFFECT: &str = "effect";
/// The nemesis has ended the fault.
pub(super) const FAULT_STOP: &str = "stop";
/// The prefix of an error that no fault excuses.
pub(super) const UNEXPECTED: &str = "unexpected response";
