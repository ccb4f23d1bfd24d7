//! Leases on external systems: no failure or crash leaves a key without a lease that will revoke
//! it.

use std::sync::atomic::Ordering;

use conclave_barrier::ledger::LedgerError;
use conclave_kernel::request::{Wrap, WrapFormat};
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation};
use futures::FutureExt;
use serde_json::{Value, json};

use super::desk::{self, Door};
use crate::testing::{Bench, code};

fn ask(bench: &Bench) -> Result<String, Error> {
    let request = bench.request(Operation::Read, "secret/keys/600", b"");
    bench.send(&request).map(|answer| answer.lease_id)
}

/// Checks that no key and no lease remains once the intent has expired.
fn assert_clean(bench: &Bench, door: &Door) {
    bench.tend_after(60);
    assert_eq!(door.count(), 0);
    assert_eq!(
        code(bench.call(Operation::List, "sys/leases/lookup", &Value::Null)),
        ErrorCode::NotFound
    );
}

#[test]
fn an_external_key_exists_as_long_as_its_lease() {
    let (bench, door) = desk::with_door();
    let id = ask(&bench).unwrap();
    let shown = bench.write("sys/leases/lookup", &json!({"lease_id": id})).unwrap();
    assert_eq!((door.count(), &shown["ttl"]), (1, &json!(600)));
    bench.tend_after(599);
    assert_eq!(door.count(), 1);
    bench.tend_after(2);
    assert_eq!(door.count(), 0);
}

#[test]
fn an_external_failure_is_reported_and_leaves_nothing() {
    let (bench, door) = desk::with_door();
    door.broken.store(true, Ordering::Relaxed);
    let refused = ask(&bench).unwrap_err();
    assert_eq!(
        (refused.code, refused.message.as_str()),
        (ErrorCode::Unavailable, "the external system is down")
    );
    door.broken.store(false, Ordering::Relaxed);
    assert_clean(&bench, &door);
}

/// Issuing has three steps: a log entry with the intent, the external effect, and a second entry.
/// The next leader cleans up after a crash at any point.
#[test]
fn a_crash_between_any_two_steps_leaves_nothing_behind() {
    // The intent does not commit, or its reply is lost.
    for unheard in [false, true] {
        let (bench, door) = desk::with_door();
        let mut faults = bench.ledger.faults.lock().unwrap();
        match unheard {
            true => faults.lose_reply = true,
            false => faults.commit = Some(LedgerError::NotLeader),
        }
        drop(faults);
        ask(&bench).unwrap_err();
        assert_eq!(door.count(), 0, "the effect requires an acknowledged intent");
        assert_clean(&bench, &door);
    }
    // The process crashes after the effect, before the external system responds.
    let (bench, door) = desk::with_door();
    door.hangs.store(true, Ordering::Relaxed);
    let request = bench.request(Operation::Read, "secret/keys/600", b"");
    assert!(bench.core.handle(&request).now_or_never().is_none());
    assert_eq!(door.count(), 1);
    bench.tend();
    assert_eq!(door.count(), 1, "the effect may still be running");
    assert_clean(&bench, &door);
    // The second entry does not commit, or its reply is lost.
    for unheard in [false, true] {
        let (bench, door) = desk::with_door();
        let ledger = bench.ledger.clone();
        let mut entries = 0;
        *bench.ledger.before_commit.lock().unwrap() = Some(Box::new(move || {
            entries += 1;
            if entries == 1 {
                let mut faults = ledger.faults.lock().unwrap();
                match unheard {
                    true => faults.lose_reply = true,
                    false => faults.commit = Some(LedgerError::Unavailable),
                }
            }
        }));
        ask(&bench).unwrap_err();
        *bench.ledger.before_commit.lock().unwrap() = None;
        assert_clean(&bench, &door);
    }
}

#[test]
fn an_effect_that_completes_after_its_intent_expired_is_revoked() {
    let (bench, door) = desk::with_door();
    let rival = bench.core.clone();
    let ledger = bench.ledger.clone();
    let mut entries = 0;
    *bench.ledger.before_commit.lock().unwrap() = Some(Box::new(move || {
        entries += 1;
        // Another leader expires the lease before the second entry commits.
        if entries == 2 {
            ledger.now_ms.fetch_add(60_000, Ordering::Relaxed);
            let before = ledger.before_commit.lock().unwrap().take();
            finish(rival.tend_leases()).unwrap();
            drop(before);
        }
    }));
    let refused = ask(&bench).unwrap_err();
    assert_eq!(refused.code, ErrorCode::Unavailable, "{}", refused.message);
    *bench.ledger.before_commit.lock().unwrap() = None;
    assert_clean(&bench, &door);
}

#[test]
fn a_failed_revocation_reports_whether_it_took_effect() {
    use conclave_barrier::ledger::LedgerError;
    for path in ["sys/leases/revoke", "sys/leases/revoke-prefix/secret"] {
        let (bench, _door) = desk::with_door();
        let id = ask(&bench).unwrap();
        let revoke = || bench.write(path, &json!({"lease_id": id, "sync": true})).unwrap_err();

        bench.ledger.faults.lock().unwrap().commit = Some(LedgerError::DiskFull);
        let refused = revoke();
        assert_eq!(refused.code, ErrorCode::DiskFull);
        assert!(bench.is_lent(&id) && !refused.message.contains("ended"), "{}", refused.message);

        // The first entry commits, and the next one fails.
        let ledger = bench.ledger.clone();
        *bench.ledger.before_commit.lock().unwrap() = Some(Box::new(move || {
            ledger.faults.lock().unwrap().commit = Some(LedgerError::NotLeader);
        }));
        assert_eq!(revoke().code, ErrorCode::OutcomeUnknown, "{path}");
    }
}

#[test]
fn a_failing_revocation_is_listed_and_retried_until_it_succeeds() {
    let (bench, door) = desk::with_door();
    let ids: Vec<_> = (0..3).map(|_| ask(&bench).unwrap()).collect();
    door.broken.store(true, Ordering::Relaxed);
    for body in [json!({"lease_id": ids[0]}), json!({"lease_id": ids[0], "sync": true})] {
        let refused = bench.write("sys/leases/revoke", &body).unwrap_err();
        assert!(refused.message.contains("the external system is down"), "{}", refused.message);
        assert!(!bench.is_lent(&ids[0]), "the lease is invalid anyway");
    }
    for id in &ids[1..] {
        bench.write("sys/leases/revoke", &json!({"lease_id": id, "sync": false})).unwrap();
    }
    let count = || {
        let mut request = bench.request(Operation::Read, "sys/leases/count", b"");
        request.query.insert("type".into(), "irrevocable".into());
        let data = bench.send(&request).unwrap().data.unwrap();
        serde_json::from_slice::<Value>(&data).unwrap()["lease_count"].clone()
    };
    assert_eq!(count(), 0);
    for _ in 0..12 {
        bench.tend_after(70);
    }
    assert_eq!(count(), 3);
    let tries = door.returns.load(Ordering::Relaxed);
    assert!((3 * 6..3 * 14).contains(&tries), "{tries} attempts with backoff");
    let mut request = bench.request(Operation::Read, "sys/leases", b"");
    request.query.insert("type".into(), "irrevocable".into());
    let shown: Value =
        serde_json::from_slice(&bench.send(&request).unwrap().data.unwrap()).unwrap();
    assert_eq!(shown["leases"][0]["error"], "the external system is down");
    assert_eq!(shown["leases"].as_array().unwrap().len(), 3);

    // Once the system is repaired, a tidy retries without waiting for the backoff.
    door.broken.store(false, Ordering::Relaxed);
    bench.tend();
    assert_eq!(door.count(), 3);
    assert!(
        bench.send(&bench.request(Operation::Write, "sys/leases/tidy", b"{}")).unwrap().goes_on
    );
    bench.tend();
    assert_eq!((door.count(), count()), (0, json!(0)));
}

#[test]
fn a_forced_revocation_forgets_a_lease_whose_key_remains() {
    let (bench, door) = desk::with_door();
    let id = ask(&bench).unwrap();
    door.broken.store(true, Ordering::Relaxed);
    let below = |path: &str, body: Value| bench.write(&format!("{path}/secret/keys"), &body);
    let refused = below("sys/leases/revoke-prefix", json!({})).unwrap_err();
    assert_eq!(refused.code, ErrorCode::Internal);
    assert!(!bench.is_lent(&id));
    let rows = bench.ledger.row_count();
    below("sys/leases/revoke-force", json!({})).unwrap();
    assert_eq!(bench.ledger.row_count(), rows - 1);
    assert_eq!(door.count(), 1, "the operator must remove the key");
}

/// A retry gets the first response while the lease is valid.
#[test]
fn a_retried_request_issues_one_lease() {
    let (bench, door) = desk::with_door();
    let session = bench.open_session();
    let request = || bench.tagged(Operation::Read, "secret/keys/600", &Value::Null, &session, 1);
    let first = bench.send(&request()).unwrap();
    let again = bench.send(&request()).unwrap();
    assert_eq!((&first.lease_id, &first.data), (&again.lease_id, &again.data));
    assert_eq!(door.count(), 1);
    bench.write("sys/leases/revoke", &json!({"lease_id": first.lease_id})).unwrap();
    assert_eq!(code(bench.send(&request())), ErrorCode::Conflict);

    // The first run stops after committing its intent.
    door.hangs.store(true, Ordering::Relaxed);
    let next = bench.tagged(Operation::Read, "secret/keys/600", &Value::Null, &session, 2);
    assert!(bench.core.handle(&next).now_or_never().is_none());
    assert_eq!(code(bench.send(&next)), ErrorCode::Busy);
    bench.wait(60_000);
    assert_eq!(code(bench.send(&next)), ErrorCode::Busy);
    bench.tend();
    assert_eq!(code(bench.send(&next)), ErrorCode::Conflict);
    assert_eq!(door.count(), 0);
}

#[test]
fn a_wrapped_response_is_replayed_only_while_its_lease_is_valid() {
    let (bench, _door) = desk::with_door();
    let session = bench.open_session();
    let mut request = bench.tagged(Operation::Read, "secret/keys/600", &Value::Null, &session, 1);
    request.wrap = Some(Wrap { ttl_ms: 60_000, format: WrapFormat::Token });
    let (first, again) = (bench.send(&request).unwrap(), bench.send(&request).unwrap());
    assert!(first.wrap_info.is_some() && first.wrap_info == again.wrap_info);
    assert!(first.lease_id.is_empty() && again.lease_id.is_empty());
    bench.write("sys/leases/revoke-prefix/secret/keys", &json!({})).unwrap();
    assert_eq!(code(bench.send(&request)), ErrorCode::Conflict);
}

/// The paths of a deleted namespace are not re-encrypted, and its engine still needs them.
#[test]
fn path_key_rotation_waits_for_the_revocations_of_a_deleted_namespace() {
    let (bench, door) = desk::with_door();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    bench.write("team/sys/mounts/desk", &json!({"type": "kv"})).unwrap();
    bench.send(&bench.request(Operation::Read, "team/desk/keys/600", b"")).unwrap();
    door.broken.store(true, Ordering::Relaxed);
    bench.call(Operation::Delete, "sys/namespaces/team", &Value::Null).unwrap();
    bench.write("sys/rotate/names", &json!({})).unwrap();
    let goes_on = || bench.read("sys/rotate/names").unwrap()["in_progress"] == true;
    bench.tend_after(700);
    bench.keep_house();
    assert!(door.count() == 1 && goes_on());
    door.broken.store(false, Ordering::Relaxed);
    bench.tend_after(3600);
    bench.keep_house();
    assert!(door.count() == 0 && !goes_on());
}
