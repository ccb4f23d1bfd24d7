//! Leases on external systems: no failure or crash leaves a key without a lease that will revoke
//! it.

use std::sync::atomic::Ordering;

use conclave_barrier::ledger::LedgerError;
use conclave_core::testing::{Bench, code, parsed};
use conclave_kernel::pause::Pause;
use conclave_kernel::request::{Wrap, WrapFormat};
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation};
use futures::FutureExt;
use serde_json::{Value, json};

use super::external_system::{FakeSystem, external_bench};

fn issue(bench: &Bench) -> Result<String, Error> {
    bench.get("secret/keys/600").map(|response| response.lease_id)
}

/// Checks that no key and no lease remains once the intent has expired.
fn assert_clean(bench: &Bench, external: &FakeSystem) {
    bench.tend_after(60);
    assert_eq!(external.count(), 0);
    assert_eq!(code(bench.list("sys/leases/lookup")), ErrorCode::NotFound);
}

#[test]
fn a_drill_issues_no_key_and_keeps_no_lease_for_it() {
    let (bench, external) = external_bench();
    let ledger = bench.barrier.ledger();
    let drill = Pause::default().marked_as_drill(1);
    finish(drill.store(ledger.as_ref(), ledger.view().as_ref())).unwrap();
    assert_eq!(code(issue(&bench)), ErrorCode::InvalidRequest);
    assert_clean(&bench, &external);
}

#[test]
fn a_leak_revocation_is_pending_until_the_external_system_confirms() {
    let (bench, external) = external_bench();
    bench.core.history().start();
    bench.get("sys/access/last-use").unwrap();
    let leaked = bench.create_token(&json!({}));
    bench.issue_lease_as(&leaked, "secret/keys/600");
    let revoke = || bench.write("sys/access/leak/revoke", &json!({"token": leaked})).unwrap();
    bench.write("sys/pause", &json!({})).unwrap();
    assert_eq!(revoke()["unknown"][0]["reason"], "paused");
    external.is_down.store(true, Ordering::Relaxed);
    bench.write("sys/resume", &json!({})).unwrap();
    bench.tend();
    let report = revoke();
    assert!(report["pending"] == 1 && report["complete"] == false);
    assert!(report["manual"].to_string().contains("is down"), "{report}");
    external.is_down.store(false, Ordering::Relaxed);
    bench.tend_after(3600);
    assert!(revoke()["complete"] == true && external.count() == 0);
}

#[test]
fn an_external_key_exists_as_long_as_its_lease() {
    let (bench, external) = external_bench();
    let id = issue(&bench).unwrap();
    let shown = bench.write("sys/leases/lookup", &json!({"lease_id": id})).unwrap();
    assert_eq!((external.count(), &shown["ttl"]), (1, &json!(600)));
    bench.tend_after(599);
    assert_eq!(external.count(), 1);
    bench.tend_after(2);
    assert_eq!(external.count(), 0);
}

#[test]
fn an_external_failure_is_reported_and_leaves_nothing() {
    let (bench, external) = external_bench();
    external.is_down.store(true, Ordering::Relaxed);
    let refused = issue(&bench).unwrap_err();
    assert_eq!(
        (refused.code, refused.message.as_str()),
        (ErrorCode::OutcomeUnknown, "the external system is down")
    );
    external.is_down.store(false, Ordering::Relaxed);
    assert_clean(&bench, &external);
}

/// Issuing has three steps: a log entry with the intent, the external effect, and a second entry.
/// The next leader cleans up after a crash at any point.
#[test]
fn a_crash_between_any_two_steps_leaves_nothing_behind() {
    // The intent does not commit, or its reply is lost.
    for loses_reply in [false, true] {
        let (bench, external) = external_bench();
        let mut faults = bench.ledger.faults.lock().unwrap();
        match loses_reply {
            true => faults.lose_reply = true,
            false => faults.commit = Some(LedgerError::NotLeader),
        }
        drop(faults);
        issue(&bench).unwrap_err();
        assert_eq!(external.count(), 0, "the effect requires an acknowledged intent");
        assert_clean(&bench, &external);
    }
    // The process crashes after the effect, before the external system responds.
    let (bench, external) = external_bench();
    external.hangs.store(true, Ordering::Relaxed);
    let request = bench.request(Operation::Read, "secret/keys/600", b"");
    assert!(bench.core.execute(&request).now_or_never().is_none());
    assert_eq!(external.count(), 1);
    bench.tend();
    assert_eq!(external.count(), 1, "the effect may still be running");
    assert_clean(&bench, &external);
    // The second entry does not commit, or its reply is lost.
    for loses_reply in [false, true] {
        let (bench, external) = external_bench();
        let ledger = bench.ledger.clone();
        let mut entries = 0;
        bench.before_commit(move || {
            entries += 1;
            if entries == 1 {
                let mut faults = ledger.faults.lock().unwrap();
                match loses_reply {
                    true => faults.lose_reply = true,
                    false => faults.commit = Some(LedgerError::Unavailable),
                }
            }
        });
        issue(&bench).unwrap_err();
        bench.clear_before_commit();
        assert_clean(&bench, &external);
    }
}

#[test]
fn an_effect_that_completes_after_its_intent_expired_is_revoked() {
    let (bench, external) = external_bench();
    let peer = bench.core.clone();
    let ledger = bench.ledger.clone();
    let mut entries = 0;
    bench.before_commit(move || {
        entries += 1;
        // Another leader expires the lease before the second entry commits.
        if entries == 2 {
            ledger.now_ms.fetch_add(60_000, Ordering::Relaxed);
            let before = ledger.before_commit.lock().unwrap().take();
            finish(peer.tend_leases()).unwrap();
            drop(before);
        }
    });
    let refused = issue(&bench).unwrap_err();
    assert_eq!(refused.code, ErrorCode::OutcomeUnknown, "{}", refused.message);
    bench.clear_before_commit();
    assert_clean(&bench, &external);
}

#[test]
fn a_failed_revocation_reports_whether_it_took_effect() {
    for path in ["sys/leases/revoke", "sys/leases/revoke-prefix/secret"] {
        let (bench, _external) = external_bench();
        let id = issue(&bench).unwrap();
        let revoke = || bench.write(path, &json!({"lease_id": id, "sync": true})).unwrap_err();

        bench.fail_next_commit(LedgerError::DiskFull);
        let refused = revoke();
        assert_eq!(refused.code, ErrorCode::DiskFull);
        assert!(bench.has_lease(&id) && !refused.message.contains("ended"), "{}", refused.message);

        // The first entry commits, and the next one fails.
        let ledger = bench.ledger.clone();
        bench.before_commit(move || {
            ledger.faults.lock().unwrap().commit = Some(LedgerError::NotLeader);
        });
        assert_eq!(revoke().code, ErrorCode::OutcomeUnknown, "{path}");
    }
}

#[test]
fn a_failing_revocation_is_listed_and_retried_until_it_succeeds() {
    let (bench, external) = external_bench();
    let ids: Vec<_> = (0..3).map(|_| issue(&bench).unwrap()).collect();
    external.is_down.store(true, Ordering::Relaxed);
    for body in [json!({"lease_id": ids[0]}), json!({"lease_id": ids[0], "sync": true})] {
        let refused = bench.write("sys/leases/revoke", &body).unwrap_err();
        assert!(refused.message.contains("the external system is down"), "{}", refused.message);
        assert!(!bench.has_lease(&ids[0]), "the lease is invalid anyway");
    }
    for id in &ids[1..] {
        bench.write("sys/leases/revoke", &json!({"lease_id": id, "sync": false})).unwrap();
    }
    let irrevocable = |path: &str| {
        let request = bench.query_request(Operation::Read, path, &[("type", "irrevocable")]);
        parsed(bench.send(&request).unwrap().data)
    };
    let count = || irrevocable("sys/leases/count")["lease_count"].clone();
    assert_eq!(count(), 0);
    for _ in 0..12 {
        bench.tend_after(70);
    }
    assert_eq!(count(), 3);
    let tries = external.revocations.load(Ordering::Relaxed);
    assert!((3 * 6..3 * 14).contains(&tries), "{tries} attempts with backoff");
    let shown = irrevocable("sys/leases");
    assert_eq!(shown["leases"][0]["error"], "the external system is down");
    assert_eq!(shown["leases"].as_array().unwrap().len(), 3);

    // Once the system is repaired, a tidy retries without waiting for the backoff.
    external.is_down.store(false, Ordering::Relaxed);
    bench.tend();
    assert_eq!(external.count(), 3);
    assert!(
        bench.send(&bench.request(Operation::Write, "sys/leases/tidy", b"{}")).unwrap().goes_on
    );
    bench.tend();
    assert_eq!((external.count(), count()), (0, json!(0)));
}

#[test]
fn a_forced_revocation_forgets_a_lease_whose_key_remains() {
    let (bench, external) = external_bench();
    let id = issue(&bench).unwrap();
    external.is_down.store(true, Ordering::Relaxed);
    let below = |path: &str, body: Value| bench.write(&format!("{path}/secret/keys"), &body);
    let refused = below("sys/leases/revoke-prefix", json!({})).unwrap_err();
    assert_eq!(refused.code, ErrorCode::Internal);
    assert!(!bench.has_lease(&id));
    let rows = bench.ledger.row_count();
    below("sys/leases/revoke-force", json!({})).unwrap();
    assert_eq!(bench.ledger.row_count(), rows - 1);
    assert_eq!(external.count(), 1, "the operator must remove the key");
}

/// A retry gets the first response while the lease is valid.
#[test]
fn a_retried_request_issues_one_lease() {
    let (bench, external) = external_bench();
    let session = bench.open_session();
    let request =
        || bench.session_request(Operation::Read, "secret/keys/600", &Value::Null, &session, 1);
    let first = bench.send(&request()).unwrap();
    let again = bench.send(&request()).unwrap();
    assert_eq!((&first.lease_id, &first.data), (&again.lease_id, &again.data));
    assert_eq!(external.count(), 1);
    bench.write("sys/leases/revoke", &json!({"lease_id": first.lease_id})).unwrap();
    assert_eq!(code(bench.send(&request())), ErrorCode::Conflict);

    // The first run stops after committing its intent.
    external.hangs.store(true, Ordering::Relaxed);
    let next = bench.session_request(Operation::Read, "secret/keys/600", &Value::Null, &session, 2);
    assert!(bench.core.execute(&next).now_or_never().is_none());
    assert_eq!(code(bench.send(&next)), ErrorCode::Busy);
    bench.wait_ms(60_000);
    assert_eq!(code(bench.send(&next)), ErrorCode::Busy);
    bench.tend();
    assert_eq!(code(bench.send(&next)), ErrorCode::Conflict);
    assert_eq!(external.count(), 0);
}

#[test]
fn a_wrapped_response_is_replayed_only_while_its_lease_is_valid() {
    let (bench, _external) = external_bench();
    let session = bench.open_session();
    let mut request =
        bench.session_request(Operation::Read, "secret/keys/600", &Value::Null, &session, 1);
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
    let (bench, external) = external_bench();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    bench.write("team/sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    bench.get("team/kv/keys/600").unwrap();
    external.is_down.store(true, Ordering::Relaxed);
    bench.delete("sys/namespaces/team").unwrap();
    bench.write("sys/rotate/names", &json!({})).unwrap();
    let in_progress = || bench.read("sys/rotate/names").unwrap()["in_progress"] == true;
    bench.tend_after(700);
    bench.maintain(5);
    assert!(external.count() == 1 && in_progress());
    external.is_down.store(false, Ordering::Relaxed);
    bench.tend_after(3600);
    bench.maintain(5);
    assert!(external.count() == 0 && !in_progress());
}
