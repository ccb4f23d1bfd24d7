//! Limits on the lifetime and number of leases.

use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation, Response};
use serde_json::{Value, json};

use super::desk;
use crate::testing::{Bench, code};

fn renew(bench: &Bench, id: &str, increment: &str) -> Result<Response, Error> {
    let body = json!({"lease_id": id, "increment": increment}).to_string();
    bench.send(&bench.request(Operation::Write, "sys/leases/renew", body.as_bytes()))
}

/// CVE-2021-32923: a renewal just before the max TTL made a lease permanent.
#[test]
fn a_late_renewal_does_not_extend_the_max_ttl() {
    for before_ms in [1000, 999, 500, 5, 1] {
        let bench = desk::with_rows();
        let id = bench.borrow(&bench.root(), "secret/keys/10/10");
        bench.wait(10_000 - before_ms);
        let renewed = renew(&bench, &id, "1h").unwrap();
        assert!(renewed.lease_duration_s * 1000 <= before_ms);
        assert!(bench.is_lent(&id));
        bench.wait(before_ms);
        assert!(!bench.is_lent(&id), "{before_ms} ms");
        assert_eq!(code(renew(&bench, &id, "1h")), ErrorCode::InvalidRequest);
        bench.tend_after(1);
        let left = bench.call(Operation::List, "sys/leases/lookup", &Value::Null);
        assert_eq!(code(left), ErrorCode::NotFound);
    }
}

/// A lease and its secret are stored together or not at all.
#[test]
fn a_failed_commit_leaves_no_partial_lease() {
    use conclave_barrier::ledger::LedgerError;
    let bench = desk::with_rows();
    let request = bench.request(Operation::Read, "secret/keys/600", b"");
    bench.send(&request).unwrap();
    let rows = bench.ledger.row_count();
    for fault in [LedgerError::NotLeader, LedgerError::Unavailable, LedgerError::DiskFull] {
        bench.ledger.faults.lock().unwrap().commit = Some(fault);
        bench.send(&request).unwrap_err();
        assert_eq!(bench.ledger.row_count(), rows);
    }
    bench.send(&request).unwrap();
    assert_eq!(bench.ledger.row_count(), rows + 4, "three for the lease, one for the engine");
}

#[test]
fn a_quota_bounds_the_leases_below_its_path() {
    let bench = desk::with_rows();
    let quota = "sys/quotas/lease-count";
    let set = |name: &str, body: Value| bench.write(&format!("{quota}/{name}"), &body);
    let ask = |path: &str| bench.send(&bench.request(Operation::Read, path, b""));
    set("all", json!({"max_leases": 2})).unwrap();
    set("some", json!({"max_leases": "3", "path": "secret/keys/60"})).unwrap();
    for _ in 0..3 {
        ask("secret/keys/60").unwrap();
    }
    let refused = ask("secret/keys/60").unwrap_err();
    assert_eq!(refused.code, ErrorCode::Busy);
    assert!(refused.message.contains("lease count quota exceeded"), "{}", refused.message);
    assert_eq!(code(ask("secret/keys/600")), ErrorCode::Busy, "`all` counts the other three");
    assert_eq!(
        bench.read(&format!("{quota}/some")).unwrap(),
        json!({"counter": 3, "inheritable": false, "max_leases": 3, "name": "some",
               "path": "secret/keys/60", "role": "", "type": "lease-count"})
    );
    let names = bench.call(Operation::List, quota, &Value::Null).unwrap();
    assert_eq!(names, json!({"keys": ["all", "some"]}));
    bench.tend_after(61);
    ask("secret/keys/600").unwrap();

    // Quotas move with their mount, and are deleted with it.
    bench.write("sys/remount", &json!({"from": "secret", "to": "moved"})).unwrap();
    assert_eq!(bench.read(&format!("{quota}/some")).unwrap()["path"], "moved/keys/60");
    bench.call(Operation::Delete, "sys/mounts/moved", &json!({})).unwrap();
    assert_eq!(code(ask(&format!("{quota}/some"))), ErrorCode::NotFound);
    bench.call(Operation::Delete, &format!("{quota}/all"), &json!({})).unwrap();
    assert_eq!(code(bench.call(Operation::List, quota, &Value::Null)), ErrorCode::NotFound);
    for body in [
        json!({}),
        json!({"max_leases": 0}),
        json!({"max_leases": -1}),
        json!({"max_leases": 1, "path": "nowhere"}),
        json!({"max_leases": 1, "path": "sys/mou*"}),
        json!({"max_leases": 1, "role": "app"}),
    ] {
        assert_eq!(code(set("bad", body.clone())), ErrorCode::InvalidRequest, "{body}");
    }
}

#[test]
fn a_quota_covers_a_namespace_or_a_path_in_it() {
    let bench = desk::with_rows();
    for namespace in ["team", "team/below"] {
        bench.write(&format!("sys/namespaces/{namespace}"), &json!({})).unwrap();
        bench.write(&format!("{namespace}/sys/mounts/kv"), &json!({"type": "kv"})).unwrap();
    }
    let quota = "sys/quotas/lease-count";
    let set = |name: &str, path: &str, max: u64| {
        bench.write(&format!("{quota}/{name}"), &json!({"max_leases": max, "path": path}))
    };
    let ask = |path: &str| bench.send(&bench.request(Operation::Read, path, b""));
    set("team", "team/", 3).unwrap();
    set("keys", "team/kv/keys", 1).unwrap();
    assert_eq!(code(set("bad", "team/nowhere", 1)), ErrorCode::InvalidRequest);
    ask("team/kv/keys/60").unwrap();
    assert_eq!(code(ask("team/kv/keys/60")), ErrorCode::Busy);
    ask("team/kv/fixed/60").unwrap();
    ask("team/below/kv/keys/60").unwrap();
    assert_eq!(code(ask("team/below/kv/keys/60")), ErrorCode::Busy, "it counts for the parent");
    ask("secret/keys/60").unwrap();
    let shown = bench.read(&format!("{quota}/team")).unwrap();
    assert_eq!((&shown["path"], &shown["counter"]), (&json!("team"), &json!(3)));
}

/// Both requests see room for one more lease.
#[test]
fn a_quota_holds_under_concurrent_requests() {
    let bench = desk::with_rows();
    bench.write("sys/quotas/lease-count/all", &json!({"max_leases": 1})).unwrap();
    let rival = bench.core.clone();
    let theirs = bench.request(Operation::Read, "secret/keys/60", b"");
    *bench.ledger.before_commit.lock().unwrap() =
        Some(Box::new(move || drop(finish(rival.handle(&theirs)))));
    let refused = bench.send(&bench.request(Operation::Read, "secret/keys/600", b""));
    *bench.ledger.before_commit.lock().unwrap() = None;
    assert_eq!(code(refused), ErrorCode::Busy);
    assert_eq!(bench.read("sys/quotas/lease-count/all").unwrap()["counter"], 1);
}

#[test]
fn a_quota_warns_that_it_does_not_count_tokens() {
    let bench = desk::with_rows();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    let set = |path: &str| {
        let body = json!({"max_leases": 1, "path": path}).to_string();
        bench.send(&bench.request(Operation::Write, "sys/quotas/lease-count/q", body.as_bytes()))
    };
    for path in ["auth/token", "auth/token/create", "team/auth/token/"] {
        assert!(set(path).unwrap_err().message.contains("do not count tokens"), "{path}");
    }
    for (path, warnings) in [("", 1), ("team", 1), ("secret", 0)] {
        assert_eq!(set(path).unwrap().warnings.len(), warnings, "{path}");
    }
}
