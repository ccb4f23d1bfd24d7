//! Limits on the lifetime and number of leases.

use conclave_barrier::ledger::LedgerError;
use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation, Response};
use serde_json::{Value, json};

use super::external_system::lease_bench;

fn renew(bench: &Bench, id: &str, increment: &str) -> Result<Response, Error> {
    bench.post("sys/leases/renew", &json!({"lease_id": id, "increment": increment}))
}

/// CVE-2021-32923: a renewal just before the max TTL made a lease permanent.
#[test]
fn a_late_renewal_does_not_extend_the_max_ttl() {
    for before_ms in [1000, 999, 500, 5, 1] {
        let bench = lease_bench();
        let id = bench.issue_lease("secret/keys/10/10");
        bench.wait_ms(10_000 - before_ms);
        let renewed = renew(&bench, &id, "1h").unwrap();
        assert!(renewed.lease_duration_s * 1000 <= before_ms);
        assert!(bench.has_lease(&id));
        bench.wait_ms(before_ms);
        assert!(!bench.has_lease(&id), "{before_ms} ms");
        assert_invalid(renew(&bench, &id, "1h"));
        bench.tend_after(1);
        let left = bench.list("sys/leases/lookup");
        assert_eq!(code(left), ErrorCode::NotFound);
    }
}

/// A lease and its secret are stored together or not at all.
#[test]
fn a_failed_commit_leaves_no_partial_lease() {
    let bench = lease_bench();
    let request = bench.request(Operation::Read, "secret/keys/600", b"");
    bench.send(&request).unwrap();
    let rows = bench.ledger.row_count();
    for fault in [LedgerError::NotLeader, LedgerError::Unavailable, LedgerError::DiskFull] {
        bench.fail_next_commit(fault);
        bench.send(&request).unwrap_err();
        assert_eq!(bench.ledger.row_count(), rows);
    }
    bench.send(&request).unwrap();
    assert_eq!(bench.ledger.row_count(), rows + 4, "three for the lease, one for the engine");
}

#[test]
fn a_quota_bounds_the_leases_below_its_path() {
    let bench = lease_bench();
    let quota = "sys/quotas/lease-count";
    let set = |name: &str, body: Value| bench.write(&format!("{quota}/{name}"), &body);
    set("all", json!({"max_leases": 2})).unwrap();
    set("some", json!({"max_leases": "3", "path": "secret/keys/60"})).unwrap();
    for _ in 0..3 {
        bench.get("secret/keys/60").unwrap();
    }
    let refused = bench.get("secret/keys/60").unwrap_err();
    assert_eq!(refused.code, ErrorCode::Busy);
    assert!(refused.message.contains("lease count quota exceeded"), "{}", refused.message);
    assert_eq!(code(bench.get("secret/keys/600")), ErrorCode::Busy, "`all` counts the other three");
    assert_eq!(
        bench.read(&format!("{quota}/some")).unwrap(),
        json!({"counter": 3, "inheritable": false, "max_leases": 3, "name": "some",
               "path": "secret/keys/60", "role": "", "type": "lease-count", "count_tokens": false})
    );
    let names = bench.list(quota).unwrap();
    assert_eq!(names, json!({"keys": ["all", "some"]}));
    bench.tend_after(61);
    bench.get("secret/keys/600").unwrap();

    // Quotas move with their mount, and are deleted with it.
    bench.write("sys/remount", &json!({"from": "secret", "to": "moved"})).unwrap();
    assert_eq!(bench.read(&format!("{quota}/some")).unwrap()["path"], "moved/keys/60");
    bench.delete("sys/mounts/moved").unwrap();
    assert_eq!(code(bench.get(&format!("{quota}/some"))), ErrorCode::NotFound);
    bench.delete(&format!("{quota}/all")).unwrap();
    assert_eq!(code(bench.list(quota)), ErrorCode::NotFound);
    for body in [
        json!({}),
        json!({"max_leases": 0}),
        json!({"max_leases": -1}),
        json!({"max_leases": 1, "path": "nowhere"}),
        json!({"max_leases": 1, "path": "sys/mou*"}),
        json!({"max_leases": 1, "role": "app"}),
        json!({"max_leases": 1, "path": "auth/token", "count_tokens": false}),
        json!({"max_leases": 1, "path": "sys", "count_tokens": true}),
    ] {
        assert_eq!(code(set("bad", body.clone())), ErrorCode::InvalidRequest, "{body}");
    }
}

#[test]
fn a_quota_covers_a_namespace_or_a_path_in_it() {
    let bench = lease_bench();
    for namespace in ["team", "team/below"] {
        bench.write(&format!("sys/namespaces/{namespace}"), &json!({})).unwrap();
        bench.write(&format!("{namespace}/sys/mounts/kv"), &json!({"type": "kv"})).unwrap();
    }
    let quota = "sys/quotas/lease-count";
    let set = |name: &str, path: &str, max: u64| {
        bench.write(&format!("{quota}/{name}"), &json!({"max_leases": max, "path": path}))
    };
    set("team", "team/", 3).unwrap();
    set("keys", "team/kv/keys", 1).unwrap();
    assert_invalid(set("bad", "team/nowhere", 1));
    bench.get("team/kv/keys/60").unwrap();
    assert_eq!(code(bench.get("team/kv/keys/60")), ErrorCode::Busy);
    bench.get("team/kv/fixed/60").unwrap();
    bench.get("team/below/kv/keys/60").unwrap();
    assert_eq!(
        code(bench.get("team/below/kv/keys/60")),
        ErrorCode::Busy,
        "it counts for the parent"
    );
    bench.get("secret/keys/60").unwrap();
    let shown = bench.read(&format!("{quota}/team")).unwrap();
    assert_eq!((&shown["path"], &shown["counter"]), (&json!("team/"), &json!(3)));

    let alone = json!({"max_leases": 2, "path": "team/", "inheritable": false});
    bench.write(&format!("{quota}/team"), &alone).unwrap();
    bench.get("team/below/kv/keys/60").unwrap();
    assert_eq!(code(bench.get("team/kv/fixed/60")), ErrorCode::Busy);
    assert_eq!(bench.read(&format!("{quota}/team")).unwrap()["counter"], 2);
}

/// Both requests see room for one more lease.
#[test]
fn a_quota_holds_under_concurrent_requests() {
    let bench = lease_bench();
    bench.write("sys/quotas/lease-count/all", &json!({"max_leases": 1})).unwrap();
    let peer = bench.core.clone();
    let theirs = bench.request(Operation::Read, "secret/keys/60", b"");
    bench.before_commit(move || drop(finish(peer.execute(&theirs))));
    let refused = bench.get("secret/keys/600");
    bench.clear_before_commit();
    assert_eq!(code(refused), ErrorCode::Busy);
    assert_eq!(bench.read("sys/quotas/lease-count/all").unwrap()["counter"], 1);
}

#[test]
fn a_quota_warns_that_it_does_not_count_tokens() {
    let bench = lease_bench();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    let set = |path: &str| {
        bench.post("sys/quotas/lease-count/q", &json!({"max_leases": 1, "path": path}))
    };
    for (path, warnings) in [("", 1), ("team", 1), ("secret", 0), ("team/auth/token", 0)] {
        assert_eq!(set(path).unwrap().warnings.len(), warnings, "{path}");
    }
}
