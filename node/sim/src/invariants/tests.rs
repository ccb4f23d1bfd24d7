//! Each check detects the violation that it is meant for.

use bytes::Bytes;
use conclave_proto::v1::entry::Payload;

use super::*;

fn entry(index: u64, term: u64, text: &'static [u8]) -> Entry {
    let payload = Some(Payload::Command(Bytes::from_static(text)));
    Entry { id: Some(LogId { term, index, leader_id: 1 }), payload }
}

fn invariant(result: CheckResult) -> &'static str {
    result.expect_err("it is violated").invariant
}

fn live(version: u64) -> KeyState {
    KeyState { version, deleted: false }
}

#[test]
fn two_leaders_in_a_term_are_detected() {
    let mut replicas = Replicas::default();
    assert_eq!(replicas.check_leader(3, 1), Ok(true));
    assert_eq!(replicas.check_leader(3, 1), Ok(false));
    assert_eq!(replicas.check_leader(4, 2), Ok(true));
    assert_eq!(invariant(replicas.check_leader(3, 2).map(drop)), ONE_LEADER);
}

#[test]
fn conflicting_log_entries_are_detected() {
    let mut replicas = Replicas::default();
    replicas.check_entry(1, Some(1), &entry(5, 2, b"a")).unwrap();
    replicas.check_entry(2, None, &entry(5, 2, b"a")).unwrap();
    replicas.check_entry(2, None, &entry(5, 3, b"b")).unwrap();
    assert_eq!(invariant(replicas.check_entry(3, Some(1), &entry(5, 2, b"b"))), LOG_MATCHING);
    assert_eq!(invariant(replicas.check_entry(3, Some(2), &entry(5, 2, b"a"))), LOG_MATCHING);
}

#[test]
fn diverged_states_are_detected() {
    let mut replicas = Replicas::default();
    let id = LogId { term: 2, index: 9, leader_id: 1 };
    replicas.applied(1, id, StateHash([1; 64])).unwrap();
    replicas.applied(2, id, StateHash([1; 64])).unwrap();
    assert_eq!(invariant(replicas.applied(3, id, StateHash([2; 64]))), EQUAL_STATE);
    let other = LogId { term: 3, index: 9, leader_id: 1 };
    assert_eq!(invariant(replicas.applied(3, other, StateHash([1; 64]))), LOG_MATCHING);
}

#[test]
fn a_stale_read_is_detected() {
    let mut history = History::default();
    let (write, early) = (history.begin("k"), history.begin("k"));
    history.check_write(&write, 1, 1, None).unwrap();
    history.read(&early, live(0), None).unwrap();
    let late = history.begin("k");
    assert_eq!(invariant(history.read(&late, live(0), None)), NO_STALE_READ);
    history.read(&late, live(1), Some(1)).unwrap();
}

#[test]
fn reads_must_be_monotonic() {
    let mut history = History::default();
    let first = history.begin("k");
    history.read(&first, live(4), Some(7)).unwrap();
    let second = history.begin("k");
    assert_eq!(invariant(history.read(&second, live(3), Some(6))), NO_STALE_READ);
}

#[test]
fn a_stale_revision_is_detected_across_keys() {
    let mut history = History::default();
    let early = history.begin("a");
    history.check_revision(&early, 20).unwrap();
    let late = history.begin("b");
    history.check_revision(&early, 10).unwrap();
    assert_eq!(invariant(history.check_revision(&late, 19)), NO_STALE_READ);
}

#[test]
fn a_lost_write_is_detected() {
    let mut history = History::default();
    let bound = history.begin("k");
    history.check_write(&bound, 1, 1, None).unwrap();
    let bound = history.begin("k");
    assert_eq!(invariant(history.check_write(&bound, 2, 1, None)), NOTHING_LOST);
    assert_eq!(invariant(history.read(&bound, live(1), Some(2))), NOTHING_LOST);
    assert_eq!(invariant(history.check_list(&bound, &BTreeSet::new())), NOTHING_LOST);
}

#[test]
fn a_version_acknowledged_twice_is_detected() {
    let mut history = History::default();
    let (one, two) = (history.begin("k"), history.begin("k"));
    history.check_write(&one, 1, 1, Some(0)).unwrap();
    assert_eq!(invariant(history.check_write(&two, 2, 1, Some(0))), ONE_VERSION);
    assert_eq!(invariant(history.check_write(&two, 3, 3, Some(1))), ONE_VERSION);
}

#[test]
fn a_write_executed_twice_is_detected() {
    let mut history = History::default();
    let bound = history.begin("k");
    history.check_write(&bound, 1, 1, None).unwrap();
    assert_eq!(invariant(history.read(&bound, live(2), Some(1))), ONE_VERSION);
}

#[test]
fn a_visible_rejected_write_is_detected() {
    let mut history = History::default();
    let bound = history.begin("k");
    history.rejected(1).unwrap();
    assert_eq!(invariant(history.read(&bound, live(1), Some(1))), REJECTED_HAS_NO_EFFECT);
    history.read(&bound, live(2), Some(2)).unwrap();
    assert_eq!(invariant(history.rejected(2)), REJECTED_HAS_NO_EFFECT);
}

#[test]
fn lost_and_unrequested_deletes_are_detected() {
    let mut history = History::default();
    let bound = history.begin("k");
    history.check_write(&bound, 1, 1, None).unwrap();
    let gone = KeyState { version: 1, deleted: true };
    assert_eq!(invariant(history.read(&bound, gone, None)), NOTHING_LOST);
    let delete = history.begin_delete("k");
    history.read(&delete, gone, None).unwrap();
    history.deleted(&delete);
    let late = history.begin("k");
    assert_eq!(invariant(history.read(&late, live(1), Some(1))), NO_STALE_READ);
    history.read(&late, live(2), Some(2)).unwrap();
}
