//! What stands outside: no failure and no crash leaves a key that no lease will take back.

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

/// After the longest life of an intention nothing is left, outside or in the cluster.
fn assert_clean(bench: &Bench, door: &Door) {
    bench.tend_after(60);
    assert_eq!(door.count(), 0);
    assert_eq!(
        code(bench.call(Operation::List, "sys/leases/lookup", &Value::Null)),
        ErrorCode::NotFound
    );
}

#[test]
fn a_key_is_there_as_long_as_its_lease() {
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
fn what_fails_outside_is_told_and_leaves_nothing() {
    let (bench, door) = desk::with_door();
    door.broken.store(true, Ordering::Relaxed);
    let refused = ask(&bench).unwrap_err();
    assert_eq!(
        (refused.code, refused.message.as_str()),
        (ErrorCode::Unavailable, "the door is broken")
    );
    door.broken.store(false, Ordering::Relaxed);
    assert_clean(&bench, &door);
}

/// The leader stops between any two steps: before the intention, behind it, behind the effect, behind
/// the second entry. Whoever leads next finds what there is.
#[test]
fn a_crash_between_any_two_steps_leaves_nothing_behind() {
    // The entry of the intention never comes, or nobody hears of it.
    for unheard in [false, true] {
        let (bench, door) = desk::with_door();
        let mut faults = bench.ledger.faults.lock().unwrap();
        match unheard {
            true => faults.lose_reply = true,
            false => faults.commit = Some(LedgerError::NotLeader),
        }
        drop(faults);
        ask(&bench).unwrap_err();
        assert_eq!(door.count(), 0, "nothing is done that was not known to be intended");
        assert_clean(&bench, &door);
    }
    // The process ends while the effect is under way: it came, and nobody heard.
    let (bench, door) = desk::with_door();
    door.hangs.store(true, Ordering::Relaxed);
    let request = bench.request(Operation::Read, "secret/keys/600", b"");
    assert!(bench.core.handle(&request).now_or_never().is_none());
    assert_eq!(door.count(), 1);
    bench.tend();
    assert_eq!(door.count(), 1, "it may still be under way");
    assert_clean(&bench, &door);
    // The effect came, and the second entry does not.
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

/// An intention that ended while its effect was on the way: the key came late, and goes.
#[test]
fn an_effect_that_comes_too_late_is_taken_back() {
    let (bench, door) = desk::with_door();
    let rival = bench.core.clone();
    let ledger = bench.ledger.clone();
    let mut entries = 0;
    *bench.ledger.before_commit.lock().unwrap() = Some(Box::new(move || {
        entries += 1;
        // Before the second entry, another leader has ended the lease.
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
fn what_cannot_be_taken_back_is_shown_and_tried_until_it_can() {
    let (bench, door) = desk::with_door();
    let ids: Vec<_> = (0..3).map(|_| ask(&bench).unwrap()).collect();
    door.broken.store(true, Ordering::Relaxed);
    for body in [json!({"lease_id": ids[0]}), json!({"lease_id": ids[0], "sync": true})] {
        let refused = bench.write("sys/leases/revoke", &body).unwrap_err();
        assert!(refused.message.contains("the door is broken"), "{}", refused.message);
        assert!(!bench.is_lent(&ids[0]), "it has ended all the same");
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
    assert!((3 * 6..3 * 14).contains(&tries), "{tries} tries: later and later, but on and on");
    let mut request = bench.request(Operation::Read, "sys/leases", b"");
    request.query.insert("type".into(), "irrevocable".into());
    let shown: Value =
        serde_json::from_slice(&bench.send(&request).unwrap().data.unwrap()).unwrap();
    assert_eq!(shown["leases"][0]["error"], "the door is broken");
    assert_eq!(shown["leases"].as_array().unwrap().len(), 3);

    // Somebody mends the door, and does not want to wait.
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
fn by_force_even_what_stays_outside_is_forgotten() {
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
    assert_eq!(door.count(), 1, "the operator was told that this is theirs now");
}

/// A request that is sent again is answered as at first while that is true, and lends nothing anew.
#[test]
fn a_request_that_is_sent_again_lends_once() {
    let (bench, door) = desk::with_door();
    let session = bench.open_session();
    let request = || bench.tagged(Operation::Read, "secret/keys/600", &Value::Null, &session, 1);
    let first = bench.send(&request()).unwrap();
    let again = bench.send(&request()).unwrap();
    assert_eq!((&first.lease_id, &first.data), (&again.lease_id, &again.data));
    assert_eq!(door.count(), 1);
    bench.write("sys/leases/revoke", &json!({"lease_id": first.lease_id})).unwrap();
    assert_eq!(code(bench.send(&request())), ErrorCode::Conflict);

    // The first run stopped behind its intention.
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
fn a_wrapped_answer_is_told_again_only_while_its_lease_holds() {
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

/// Its engine finds what it needs by names that nobody moves any more.
#[test]
fn a_deleted_namespace_gives_back_what_it_owes_while_names_are_encrypted_anew() {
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
