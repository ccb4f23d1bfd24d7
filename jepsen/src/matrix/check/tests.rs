//! Each checker accepts a valid history, and rejects one that differs by a single anomaly.

use serde_json::Value;

use super::*;
use crate::matrix::history::{FAULT_START, Kind};

/// An invocation and its completion.
type Operation = [Event; 2];

#[test]
#[ignore = "needs go"]
fn register_rejects_stale_and_corrupt_reads() {
    let history = |last| [write(1, 10), write(2, 20), last];
    accepts(Workload::Register, history(read(2, 20)));
    for wrong in [read(1, 10), read(0, 0), read(2, 10)] {
        rejects(Workload::Register, history(wrong), NOT_LINEARIZABLE);
    }
}

#[test]
#[ignore = "needs go"]
fn register_rejects_a_wrong_cas_outcome() {
    let cas = |cas, out| ok("cas", json!({"accesses": [{"write": 20, "cas": cas}]}), out);
    let (applied, conflict) = (|| results(&[(2, 20)]), || json!({"conflict": true}));
    accepts(Workload::Register, [write(1, 10), cas(1, applied()), cas(1, conflict())]);
    rejects(Workload::Register, [write(1, 10), cas(0, applied())], NOT_LINEARIZABLE);
    rejects(Workload::Register, [write(1, 10), cas(1, conflict())], NOT_LINEARIZABLE);
}

#[test]
#[ignore = "needs go"]
fn an_unknown_write_may_take_effect_but_a_failed_one_may_not() {
    let [unknown, failed] = [Kind::Info, Kind::Fail].map(|kind| move || ending(kind, write(1, 10)));
    accepts(Workload::Register, [unknown(), read(0, 0)]);
    accepts(Workload::Register, [unknown(), read(0, 0), read(1, 10)]);
    rejects(Workload::Register, [unknown(), read(1, 10), read(0, 0)], NOT_LINEARIZABLE);
    rejects(Workload::Register, [failed(), read(1, 10)], NOT_LINEARIZABLE);
}

#[test]
#[ignore = "needs go"]
fn transactions_reject_a_partial_commit() {
    let writes = json!({"accesses": [{"register": 0, "write": 7}, {"register": 2, "write": 7}]});
    let reads = json!({"accesses": [{"register": 0}, {"register": 2}]});
    let history = |seen: [_; 2]| {
        concurrent(
            ok("write", writes.clone(), results(&[(1, 7); 2])),
            ok("read", reads.clone(), results(&seen)),
        )
    };
    accepts(Workload::Transactions, history([(0, 0); 2]));
    accepts(Workload::Transactions, history([(1, 7); 2]));
    rejects(Workload::Transactions, history([(1, 7), (0, 0)]), NOT_LINEARIZABLE);
}

#[test]
#[ignore = "needs go"]
fn transactions_reject_write_skew() {
    let txn = |own: u8, seen| {
        let accesses = json!([{"register": own, "write": 7}, {"register": 1 - own}]);
        ok("write", json!({"accesses": accesses}), results(&[(1, 7), seen]))
    };
    accepts(Workload::Transactions, concurrent(txn(0, (1, 7)), txn(1, (0, 0))));
    rejects(Workload::Transactions, concurrent(txn(0, (0, 0)), txn(1, (0, 0))), NOT_LINEARIZABLE);
}

#[test]
#[ignore = "needs go"]
fn watch_rejects_lost_repeated_invented_and_reordered_events() {
    let poll = |process, changes: &[(u8, u8, u8)]| {
        let events = changes.iter().map(|(revision, key, version)| {
            json!({"revision": revision, "path": format!("secret/0/{key}"), "version": version})
        });
        let poll = ok("poll", Value::Null, json!({"events": Value::from_iter(events)}));
        poll.map(|event| Event { process: Some(process), key: None, ..event })
    };
    let correct = [(1, 0, 1), (2, 0, 2), (3, 1, 1)];
    let history = |second| {
        let [other_write, other_read] = [write(1, 30), read(1, 30)].map(|op| on_key(Some(1), op));
        [
            write(1, 10),
            write(2, 20),
            other_write,
            read(2, 20),
            other_read,
            poll(8, &correct),
            second,
        ]
    };
    accepts(Workload::Watch, history(poll(9, &correct)));
    for (changes, reason) in [
        (&correct[1..], "version 2 follows version 0"),
        (&correct[..2], "the final versions"),
        (&[(1, 0, 1), (1, 0, 1)], "version 1 follows version 1"),
        (&[(1, 0, 1), (2, 0, 2), (3, 1, 1), (4, 1, 2)], "the final versions"),
        (&[(1, 0, 1), (3, 1, 1), (2, 0, 2)], "backwards"),
        (&[(1, 0, 1), (2, 1, 1), (3, 0, 2)], "follows a later write"),
        (&[(1, 0, 1), (2, 0, 2), (4, 1, 1)], "disagree"),
    ] {
        rejects(Workload::Watch, history(poll(9, changes)), reason);
    }
    let mut resync = poll(9, &correct);
    resync[1].value["resync"] = json!(true);
    rejects(Workload::Watch, history(resync), "lost events");
}

#[test]
#[ignore = "needs go"]
fn revocations_reject_revived_and_lost_credentials() {
    let history = |before, after| {
        [plain("issue"), valid("check", before), plain("revoke"), valid("check", after), users(&[])]
    };
    for workload in [Workload::Revocation, Workload::Leases, Workload::Certificates] {
        accepts(workload, history(true, false));
        rejects(workload, history(true, true), NOT_LINEARIZABLE);
        rejects(workload, history(false, false), NOT_LINEARIZABLE);
    }
}

#[test]
#[ignore = "needs go"]
fn single_use_rejects_two_winners_and_none() {
    let history = |first, second| {
        let [calls, ends] = concurrent(valid("use", first), valid("use", second));
        [plain("issue"), calls, ends]
    };
    accepts(Workload::SingleUse, history(false, true));
    rejects(Workload::SingleUse, history(true, true), NOT_LINEARIZABLE);
    rejects(Workload::SingleUse, history(false, false), NOT_LINEARIZABLE);
}

#[test]
#[ignore = "needs go"]
fn leases_reject_a_leaked_user() {
    rejects(Workload::Leases, [plain("issue"), users(&["v-orphan"])], "v-orphan");
    rejects(Workload::Leases, [plain("issue")], "missing");
}

#[test]
#[ignore = "needs go"]
fn transit_rejects_an_old_version_and_a_wrong_plaintext() {
    let version = |f, version| ok(f, Value::Null, json!({"version": version}));
    let decrypt = |text| ok("decrypt", json!({"plaintext": "a"}), json!({"plaintext": text}));
    accepts(Workload::Transit, [version("rotate", 2), version("encrypt", 2), decrypt("a")]);
    for wrong in [version("encrypt", 1), version("rotate", 2), decrypt("b")] {
        rejects(Workload::Transit, [version("rotate", 2), wrong], NOT_LINEARIZABLE);
    }
}

#[test]
#[ignore = "needs go"]
fn unexpected_responses_and_empty_histories_are_rejected() {
    let mut decrypt = ending(Kind::Info, plain("decrypt"));
    decrypt[1].error = Some(format!("{UNEXPECTED}: 400 invalid ciphertext"));
    rejects(Workload::Transit, [decrypt], "invalid ciphertext");
    rejects(Workload::Transit, [], "no operations");
}

#[test]
fn a_run_without_an_effect_or_without_an_operation_is_void() {
    let reason = |nemesis: &str, revoke| {
        let mut events = [plain("issue"), plain("check"), ending(revoke, plain("revoke"))].concat();
        events.push(Event { f: nemesis.into(), ..Event::default() });
        void_reason(Workload::Revocation, &events)
    };
    assert_eq!(reason(FAULT_EFFECT, Kind::Ok), None);
    assert_eq!(reason(FAULT_START, Kind::Ok).unwrap(), "no fault had an observed effect");
    assert_eq!(reason(FAULT_EFFECT, Kind::Fail).unwrap(), "no revoke succeeded");
}

#[track_caller]
fn accepts<const N: usize>(workload: Workload, operations: [Operation; N]) {
    check(workload, &operations).unwrap();
}

#[track_caller]
fn rejects<const N: usize>(workload: Workload, operations: [Operation; N], reason: &str) {
    let error = format!("{:#}", check(workload, &operations).unwrap_err());
    assert!(error.contains(reason), "{error}");
}

fn check(workload: Workload, operations: &[Operation]) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("history.jsonl");
    let events =
        operations.concat().into_iter().zip(0..).map(|(event, time)| Event { time, ..event });
    history::write(&path, &Vec::from_iter(events))?;
    history(workload, &path)
}

fn ok(f: &str, input: Value, output: Value) -> Operation {
    let event = Event { process: Some(0), f: f.into(), key: Some(0), ..Event::default() };
    [(Kind::Invoke, input), (Kind::Ok, output)].map(|(kind, value)| Event {
        kind,
        value,
        ..event.clone()
    })
}

fn ending(kind: Kind, [call, end]: Operation) -> Operation {
    [call, Event { kind, value: Value::Null, ..end }]
}

fn on_key(key: Option<usize>, operation: Operation) -> Operation {
    operation.map(|event| Event { key, ..event })
}

/// Both invocations, then both completions.
fn concurrent([call, end]: Operation, other: Operation) -> [[Event; 2]; 2] {
    let [other_call, other_end] = other.map(|event| Event { process: Some(1), ..event });
    [[call, other_call], [end, other_end]]
}

fn write(version: u8, value: u8) -> Operation {
    ok(
        "write",
        json!({"accesses": [{"register": 0, "write": value}]}),
        results(&[(version, value)]),
    )
}

fn read(version: u8, value: u8) -> Operation {
    ok("read", json!({"accesses": [{"register": 0}]}), results(&[(version, value)]))
}

fn results(registers: &[(u8, u8)]) -> Value {
    let results =
        registers.iter().map(|(version, value)| json!({"version": version, "value": value}));
    json!({"results": Value::from_iter(results)})
}

fn plain(f: &str) -> Operation {
    ok(f, Value::Null, Value::Null)
}

fn valid(f: &str, valid: bool) -> Operation {
    ok(f, Value::Null, json!({"valid": valid}))
}

fn users(names: &[&str]) -> Operation {
    on_key(None, ok("list-users", Value::Null, json!({"users": names})))
}

const NOT_LINEARIZABLE: &str = "key 0 is not linearizable";
