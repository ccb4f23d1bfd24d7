//! Hand-overs, and the calls whose outcome is unknown.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::NamespaceId;
use conclave_barrier::ledger::LedgerError;
use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::call_journal::CallRecord;
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation};
use conclave_mount::{Context, Issued, Lease, NewLease, Reply, Router, post};
use futures::FutureExt;
use serde_json::{Value, json};

thread_local! {
    /// The revoked users and the jobs that ran.
    static CALLS: RefCell<Vec<Bytes>> = RefCell::default();
}

async fn issue(mut cx: Context<'_>) -> Result<Reply<Value>, Error> {
    let outcome = match cx.param("name") {
        "refused" => Err(Error::invalid("refused")),
        "lost" => Err(Error::new(ErrorCode::OutcomeUnknown, "no response")),
        _ => Ok(Issued::new(json!({})).with_private("user")),
    };
    cx.record_call();
    cx.schedule("rotate", Duration::from_secs(100))?;
    let lease = NewLease { ttl_ms: 100_000, ..NewLease::default() };
    Ok(cx.issue(lease, Duration::from_secs(1), async {
        conclave_ports::yield_once().await;
        outcome
    }))
}

async fn revoke(_: Context<'_>, lease: &Lease) -> Result<(), Error> {
    CALLS.with_borrow_mut(|calls| calls.push(lease.private.clone()));
    Ok(())
}

async fn rotate(_: Context<'_>) -> Result<(), Error> {
    CALLS.with_borrow_mut(|calls| calls.push("rotate".into()));
    Ok(())
}

fn bench() -> Bench {
    let engine = Router::secrets("e").serving([post("creds/:name", "Issue.", issue)]);
    let bench = Bench::new().with_engine(Arc::new(engine.on_revoke(revoke).job("rotate", rotate)));
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    for path in ["sys/mounts/e", "team/sys/mounts/e"] {
        bench.write(path, &json!({"type": "e"})).unwrap();
    }
    bench
}

fn unknown(bench: &Bench, namespace: &str) -> Vec<Value> {
    let listing = bench.read(&format!("{namespace}sys/leases/unknown")).unwrap();
    listing["calls"].as_array().unwrap().clone()
}

#[test]
fn a_hand_over_waits_for_a_call_and_holds_requests_and_background_work() {
    let bench = bench();
    let hold = || bench.kernel().hold_outside_calls(Duration::from_secs(30)).now_or_never();
    let (request, before) = (bench.request(Operation::Write, "e/creds/a", b""), bench.commits());
    let mut running = Box::pin(bench.core.execute(&request));
    assert!(running.as_mut().now_or_never().is_none() && hold().is_none());
    finish(running).unwrap();
    assert_eq!(bench.commits() - before, 2, "the record shares the lease's commits");

    let hold = hold().unwrap();
    assert!(bench.core.execute(&request).now_or_never().is_none());
    assert_eq!(bench.commits() - before, 2);
    bench.tend_after(102);
    assert!(CALLS.take().is_empty());
    drop(hold);
    bench.world.monotonic_ms.fetch_add(12_000, Relaxed);
    bench.tend_after(12);
    assert_eq!(CALLS.take().len(), 2);
}

#[test]
fn a_deposed_leader_revokes_what_it_cannot_commit_and_invites_no_retry() {
    let bench = bench();
    let request = bench.request(Operation::Write, "e/creds/a", b"");
    let mut running = Box::pin(bench.core.execute(&request));
    assert!(running.as_mut().now_or_never().is_none());
    bench.ledger.faults.lock().unwrap().barrier = Some(LedgerError::NotLeader);
    bench.fail_next_commit(LedgerError::NotLeader);
    assert_eq!(code(finish(running)), ErrorCode::OutcomeUnknown);
    assert_eq!(CALLS.take(), ["user"]);
}

#[test]
fn only_unanswered_calls_are_listed_and_each_namespace_dismisses_its_own() {
    let mut bench = bench();
    for name in ["a", "refused", "lost"] {
        assert_eq!(bench.write(&format!("team/e/creds/{name}"), &json!({})).is_ok(), name == "a");
    }
    bench.tend();
    bench.fail_over();
    let [call] = &unknown(&bench, "team/")[..] else { panic!("one call is listed") };
    assert_eq!([&call["mount"], &call["operation"], &call["path"]], ["e/", "update", "creds/lost"]);
    assert!(unknown(&bench, "").is_empty());
    assert_invalid(bench.write("sys/leases/dismiss", &json!({"ids": [call["id"]]})));
    for ids in [json!([]), json!([call["id"], "other"])] {
        assert_invalid(bench.write("team/sys/leases/dismiss", &json!({"ids": ids})));
    }
    bench.write("team/sys/leases/dismiss", &json!({"ids": call["id"]})).unwrap();
    bench.set_feature_level(5);
    bench.write("team/e/creds/lost", &json!({})).unwrap_err();
    assert!(unknown(&bench, "team/").is_empty());
}

#[test]
fn one_namespace_cannot_displace_the_calls_of_another() {
    let bench = bench();
    bench.write("team/e/creds/lost", &json!({})).unwrap_err();
    for number in 0..5001 {
        let record = CallRecord::new("e/", "read", &number.to_string(), bench.now_ms() + number);
        drop(finish(bench.kernel().call_journal.begin(NamespaceId::ROOT, &record)).unwrap());
    }
    bench.tend();
    let kept = unknown(&bench, "");
    assert_eq!((kept.len(), &kept[0]["path"]), (4999, &json!("2")));
    assert_eq!(unknown(&bench, "team/").len(), 1);
}
