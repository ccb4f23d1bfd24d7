//! Revocations, jobs and calls that fail at an external system.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use conclave_core::testing::Bench;
use conclave_kernel::call_journal::{CallRecord, RecordedCall};
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode};
use conclave_mount::{Context, Lease, NewLease, Response, Router, get, post};
use serde_json::json;

use super::{Listed, NONE, listed};

thread_local! {
    static IS_DOWN: Cell<bool> = const { Cell::new(false) };
}

fn connect() -> Result<(), Error> {
    match IS_DOWN.get() {
        true => Err(Error::new(ErrorCode::Unavailable, "connection refused")),
        false => Ok(()),
    }
}

async fn issue(_: Context<'_>) -> Result<Response, Error> {
    Ok(Response::json(&json!({}))?.with_lease(NewLease { ttl_ms: 10_000, ..NewLease::default() }))
}

async fn revoke(_: Context<'_>, _: &Lease) -> Result<(), Error> {
    connect()
}

async fn schedule(mut cx: Context<'_>) -> Result<(), Error> {
    cx.schedule(&cx.request.path, Duration::from_secs(10))
}

async fn rotate(cx: Context<'_>) -> Result<(), Error> {
    // The bench drops a job that waits, as a crash would.
    if cx.param("name") == "endless" {
        std::future::pending::<()>().await;
    }
    connect()?;
    schedule(cx).await
}

/// A cluster with `team/dev/db/`, whose server is up.
fn bench() -> Bench {
    IS_DOWN.set(false);
    let engine = Router::secrets("db")
        .serving([
            get("creds", "Issue.", issue).writes(),
            post("rotation/:name", "Plan.", schedule),
        ])
        .job("rotation/:name", rotate)
        .on_revoke(revoke);
    let bench = super::bench().with_engine(Arc::new(engine));
    bench.write("team/dev/sys/mounts/db", &json!({"type": "db"})).unwrap();
    bench
}

#[track_caller]
fn check_listed_only_above(bench: &Bench, line: &str) {
    for namespace in ["", "team/", "team/dev/"] {
        assert_eq!(listed(bench, namespace), [line]);
    }
    assert_eq!(listed(bench, "other/"), NONE);
}

#[test]
fn failing_revocations_are_listed_by_mount_until_a_retry_succeeds() {
    let mut bench = bench();
    (0..3).for_each(|_| drop(bench.read("team/dev/db/creds").unwrap()));
    let expiry_ms = bench.now_ms() + 10_000;
    IS_DOWN.set(true);
    assert_eq!(listed(&bench, ""), NONE);
    bench.tend_after(12);
    bench.fail_over();
    check_listed_only_above(&bench, "revocation_failing team/dev/:db/");
    let found = Listed::of(&bench, "");
    let finding = found.get("revocation_failing");
    assert_eq!(finding.detail, "failed revocations: 3; the last error: connection refused");
    assert_eq!(finding.since_ms, Some(expiry_ms));

    IS_DOWN.set(false);
    let accessor = found.argument("revocation_failing");
    bench.write(&format!("team/dev/sys/leases/retry/{accessor}"), &json!({})).unwrap();
    assert_eq!(listed(&bench, ""), NONE);
}

#[test]
fn the_parent_of_a_deleted_namespace_gets_its_revocations() {
    let bench = bench();
    bench.read("team/dev/db/creds").unwrap();
    bench.write("team/dev/db/rotation/a", &json!({})).unwrap();
    IS_DOWN.set(true);
    bench.tend_after(12);
    bench.delete("team/sys/namespaces/dev").unwrap();
    let found = Listed::of(&bench, "team/");
    let [line] = found.lines().try_into().unwrap();
    assert!(line.starts_with("revocation_failing team/:dev/"), "{line}");
    assert_eq!(listed(&bench, "other/"), NONE);

    IS_DOWN.set(false);
    let accessor = found.argument("revocation_failing");
    bench.write(&format!("team/sys/leases/retry/{accessor}"), &json!({})).unwrap();
    assert_eq!(listed(&bench, ""), NONE);
}

#[test]
fn failing_jobs_are_listed_by_the_next_leader_until_they_succeed() {
    let mut bench = bench();
    for name in ["a", "b"] {
        bench.write(&format!("team/dev/db/rotation/{name}"), &json!({})).unwrap();
    }
    bench.tend_after(12);
    assert_eq!(listed(&bench, ""), NONE);
    IS_DOWN.set(true);
    bench.tend_after(12);
    bench.fail_over();
    check_listed_only_above(&bench, "job_failing team/dev/:db/");
    let detail = Listed::of(&bench, "").get("job_failing").detail.clone();
    assert!(detail.starts_with("2 jobs fail, such as rotation/"), "{detail}");
    assert!(detail.ends_with(": connection refused"), "{detail}");

    IS_DOWN.set(false);
    bench.tend_after(5);
    assert_eq!(listed(&bench, ""), NONE);
}

#[test]
fn a_job_is_not_failing_until_a_second_leader_loses_it() {
    let mut bench = bench();
    bench.write("team/dev/db/rotation/endless", &json!({})).unwrap();
    let mut claim_and_crash = || {
        bench.tend_after(3600);
        bench.fail_over();
        listed(&bench, "").len()
    };
    assert_eq!([(); 3].map(|()| claim_and_crash()), [0, 0, 1]);
}

#[test]
fn a_call_is_listed_once_its_outcome_is_unknown() {
    let bench = bench();
    let table = bench.kernel().namespaces.current();
    let (id, record) = (
        table.get("team/dev/").unwrap().id().unwrap(),
        CallRecord::new("db/", "read", "creds", bench.now_ms()),
    );
    let [known, lost] =
        [(); 2].map(|()| finish(bench.kernel().call_journal.begin(id, &record)).unwrap());
    RecordedCall::finish(known);
    assert_eq!(listed(&bench, ""), NONE);
    drop(lost);
    check_listed_only_above(&bench, "call_outcome_unknown team/dev/:db/");

    let id = Listed::of(&bench, "").argument("call_outcome_unknown");
    bench.write("team/dev/sys/leases/dismiss", &json!({"ids": id})).unwrap();
    assert_eq!(listed(&bench, ""), NONE);
}
