//! Compares two responses by status and shape.
//!
//! Every field that Vault fills must be there with the same JSON type, and numbers and booleans must be
//! equal. Conclave may return more fields. `null`, an absent field and an empty or zero value are alike,
//! as they are to a Go client.

use std::ops::Range;

use serde_json::Value;

use crate::differential::script::Step;

/// Fields whose value depends on the moment or on the server: only their type is compared.
const VOLATILE: [&str; 3] = ["creation_time", "last_renewal_time", "server_time_utc"];

/// Fields that count down in seconds.
const COUNTDOWNS: [&str; 2] = ["ttl", "lease_duration"];
/// Any number in this range is a Unix time, such as that of a transit key's version.
const UNIX_TIMES: Range<u64> = 1_700_000_000..4_000_000_000;
/// The servers get a request one after the other.
const TIME_TOLERANCE_S: u64 = 120;

/// Warnings are not compared. A script checks them with `says` where clients rely on them.
const WARNINGS: &str = "/warnings";

pub(crate) struct Response {
    pub(crate) status: u16,
    /// `null` if empty, a string if it is not JSON.
    pub(crate) body: Value,
}

impl From<conclave_testkit::Response> for Response {
    fn from(response: conclave_testkit::Response) -> Self {
        let body = match &*response.text() {
            "" => Value::Null,
            text => serde_json::from_str(text).unwrap_or_else(|_| text.into()),
        };
        Self { status: response.status, body }
    }
}

pub(crate) fn differences(step: &Step, vault: &Response, conclave: &Response) -> Vec<String> {
    if vault.status != conclave.status {
        return vec![format!(
            "Vault {} {}, Conclave {} {}",
            vault.status, vault.body, conclave.status, conclave.body
        )];
    }
    let mut found = Vec::new();
    compare(step, "", &vault.body, &conclave.body, &mut found);
    for pointer in &step.same {
        let [theirs, ours] = [vault, conclave].map(|response| response.body.pointer(pointer));
        if theirs.is_none() || theirs != ours {
            found.push(format!("{pointer}: Vault {theirs:?}, Conclave {ours:?}"));
        }
    }
    for text in &step.says {
        let bodies = [vault, conclave].map(|response| response.body.to_string());
        let lacking = bodies.iter().filter(|body| !body.contains(text));
        found.extend(lacking.map(|body| format!("{text:?} is not in {body}")));
    }
    found
}

fn compare(step: &Step, pointer: &str, vault: &Value, conclave: &Value, found: &mut Vec<String>) {
    let name = pointer.rsplit('/').next().unwrap_or_default();
    if pointer == WARNINGS || step.ignored.iter().any(|ignored| pointer.ends_with(ignored)) {
        return;
    }
    let is_time = vault.as_u64().is_some_and(|number| UNIX_TIMES.contains(&number));
    let is_alike = match (vault, conclave) {
        (Value::Object(theirs), Value::Object(ours)) => {
            for (key, value) in theirs {
                let pointer = format!("{pointer}/{}", key.replace('/', "~1"));
                compare(step, &pointer, value, ours.get(key).unwrap_or(&Value::Null), found);
            }
            true
        }
        (Value::Array(theirs), Value::Array(ours)) if theirs.len() == ours.len() => {
            for (index, (theirs, ours)) in theirs.iter().zip(ours).enumerate() {
                compare(step, &format!("{pointer}/{index}"), theirs, ours, found);
            }
            true
        }
        (Value::String(theirs), Value::String(ours)) => theirs.is_empty() || !ours.is_empty(),
        (Value::Number(_), Value::Number(_)) if VOLATILE.contains(&name) => true,
        (Value::Number(theirs), Value::Number(ours)) if COUNTDOWNS.contains(&name) || is_time => {
            let both = theirs.as_u64().zip(ours.as_u64());
            both.is_some_and(|(theirs, ours)| theirs.abs_diff(ours) <= TIME_TOLERANCE_S)
        }
        (Value::Number(theirs), Value::Number(ours)) => theirs.as_f64() == ours.as_f64(),
        (Value::Null, other) | (other, Value::Null) => is_zero(other),
        _ => vault == conclave,
    };
    if !is_alike {
        found.push(format!("{pointer}: Vault {vault}, Conclave {conclave}"));
    }
}

pub(crate) fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(values) => values.is_empty(),
        Value::Object(fields) => fields.values().all(is_zero),
    }
}

#[test]
fn missing_fields_other_types_and_other_numbers_are_found() {
    use serde_json::json;

    let respond = |body| Response { status: 200, body };
    let vault = respond(json!({"id": "a", "keys": ["x"], "uses": 1, "meta": null, "ttl": 600}));
    let alike = json!({"id": "b", "keys": ["y"], "uses": 1, "meta": {}, "ttl": 599, "more": 1});
    assert!(differences(&Step::default(), &vault, &respond(alike)).is_empty());
    let other = json!({"keys": "x", "uses": 2, "meta": {"a": 1}, "ttl": 6000});
    assert_eq!(differences(&Step::default(), &vault, &respond(other)).len(), 5);
}

#[test]
fn times_may_lie_on_both_sides_of_a_full_second() {
    let respond = |time: u64| Response { status: 200, body: serde_json::json!({"1": time}) };
    let count = |time| differences(&Step::default(), &respond(1_800_000_000), &respond(time)).len();
    assert_eq!([1_800_000_001, 1_800_003_600].map(count), [0, 1]);
}
