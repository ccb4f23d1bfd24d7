//! Work does not grow with the number of unrelated namespaces, rows and leases. These tests count
//! the rows that are read, and the rounds and commits that are needed.

use std::sync::Arc;

use conclave_barrier::ledger::LedgerError;
use conclave_core::testing::{Bench, code};
use conclave_kernel::testing::finish;
use conclave_kernel::{ErrorCode, Operation, placement};
use conclave_mount::Access;
use conclave_mount::testing::LeasingEngine;
use serde_json::json;

use super::leases::external_system::lease_bench;

/// Creates `team-0` and so on, each with a mount at `kv/`.
fn with_namespaces(bench: Bench, count: usize) -> Bench {
    for number in 0..count {
        bench.write(&format!("sys/namespaces/team-{number}"), &json!({})).unwrap();
        bench.write(&format!("team-{number}/sys/mounts/kv"), &json!({"type": "kv"})).unwrap();
    }
    bench
}

fn rows_read(bench: &Bench, work: impl FnOnce()) -> u64 {
    bench.ledger.take_reads();
    work();
    bench.ledger.take_reads()
}

#[test]
fn a_write_commits_while_other_namespaces_are_created() {
    let bench = with_namespaces(Bench::new(), 1);
    let create = |number| {
        bench.json_request(Operation::Write, &format!("sys/namespaces/n{number}"), &json!({}))
    };
    bench.race((0..40).map(create).collect());
    bench.write("team-0/kv/a", &json!({"a": 1})).unwrap();
    bench.write("team-0/auth/token/create", &json!({"policies": ["default"]})).unwrap();
    bench.write("team-0/sys/mounts/more", &json!({"type": "kv"})).unwrap();
}

#[test]
fn a_new_mount_loses_to_a_new_namespace_at_its_path() {
    let bench = with_namespaces(Bench::new(), 1);
    bench.race(vec![bench.json_request(Operation::Write, "team-0/sys/namespaces/a", &json!({}))]);
    let error = bench.write("team-0/sys/mounts/a/b", &json!({"type": "kv"})).unwrap_err();
    assert_eq!(error.message, "path is already in use at a/");
}

#[test]
fn a_write_loses_to_the_lock_of_an_ancestor_and_to_a_deletion() {
    for (operation, path, expected) in [
        (Operation::Write, "sys/namespaces/api-lock/lock/team-0", ErrorCode::Sealed),
        (Operation::Delete, "sys/namespaces/team-0/b", ErrorCode::NotFound),
    ] {
        let bench = with_namespaces(Bench::new(), 1);
        bench.write("sys/namespaces/team-0/b", &json!({})).unwrap();
        bench.write("team-0/b/sys/mounts/kv", &json!({"type": "kv"})).unwrap();
        bench.race(vec![bench.json_request(operation, path, &json!({}))]);
        assert_eq!(code(bench.write("team-0/b/kv/a", &json!({"a": 1}))), expected);
    }
}

#[test]
fn a_request_is_placed_by_a_mount_table_that_is_not_cached() {
    let mut bench = with_namespaces(lease_bench(), 1);
    bench.core = bench.core_with(Arc::new(LeasingEngine { kind: "kv", outside: None }));
    bench.list("sys/namespaces").unwrap();
    let request = bench.request(Operation::Read, "team-0/kv/keys/60", b"");
    assert_eq!(placement::access(bench.kernel(), &request), Access::Write);
}

#[test]
fn a_large_mount_is_erased_in_consecutive_rounds_of_bounded_cost() {
    let bench = with_namespaces(Bench::new(), 64);
    let before = bench.ledger.row_count();
    for number in 0..2_000 {
        bench.write(&format!("team-0/kv/{number}"), &json!({"a": 1})).unwrap();
    }
    bench.delete("team-0/sys/mounts/kv").unwrap();
    bench.wait_ms(365 * 24 * 3_600_000);
    for _ in 0..14 {
        let reads = rows_read(&bench, || bench.maintain(1));
        assert!(reads < 1_500, "{reads}");
    }
    assert!(bench.ledger.row_count() < before + 10);
}

#[test]
fn name_rotation_visits_each_namespace_a_few_times() {
    let bench = with_namespaces(Bench::new(), 100);
    bench.write("team-99/kv/a", &json!({"a": 1})).unwrap();
    bench.write("sys/rotate/names", &json!({})).unwrap();
    let run = || bench.maintain(6);
    let reads = rows_read(&bench, run);
    assert!(reads < 100 * 80, "{reads}");
    bench.wait_ms(3_600_000);
    run();
    assert_eq!(bench.read("sys/rotate/names").unwrap()["in_progress"], false);
    assert_eq!(bench.read("team-99/kv/a").unwrap(), json!({"a": 1}));
}

#[test]
fn a_distant_lease_quota_is_not_counted_for_each_lease() {
    let bench = with_namespaces(lease_bench(), 30);
    let set = |max: u64| bench.write("sys/quotas/lease-count/all", &json!({"max_leases": max}));
    set(1_000_000).unwrap();
    let issue = |number| {
        rows_read(&bench, || drop(bench.get(&format!("team-{number}/kv/keys/60")).unwrap()))
    };
    let reads = Vec::from_iter((0..30).map(issue));
    assert!(reads[29] <= reads[1], "{reads:?}");
    set(30).unwrap();
    assert_eq!(code(bench.get("team-0/kv/keys/60")), ErrorCode::Busy);
}

#[test]
fn a_nearly_full_lease_quota_over_many_namespaces_is_exact_and_cheap() {
    let bench = with_namespaces(lease_bench(), 260);
    for number in 0..50 {
        bench.get(&format!("team-{number}/kv/keys/60")).unwrap();
    }
    bench.write("sys/quotas/lease-count/all", &json!({"max_leases": 52})).unwrap();
    bench.ledger.take_entry_bytes();
    bench.get("team-0/kv/keys/60").unwrap();
    let sizes = bench.ledger.take_entry_bytes();
    assert!(sizes.iter().all(|bytes| *bytes < 5_000), "{sizes:?}");

    let refuse = || assert_eq!(code(bench.get("team-0/kv/keys/60")), ErrorCode::Busy);
    let core = bench.core.clone();
    let mut rival = Some(bench.request(Operation::Read, "team-259/kv/keys/60", b""));
    bench.before_commit(move || {
        if let Some(rival) = rival.take() {
            finish(core.execute(&rival)).unwrap();
        }
    });
    refuse();
    bench.create_token(&json!({}));
    let reads = rows_read(&bench, refuse);
    assert!(reads < 50, "{reads}");
    bench.tend_after(61);
    bench.get("team-0/kv/keys/60").unwrap();
}

#[test]
fn the_revocations_of_many_tokens_share_log_entries() {
    let bench = lease_bench();
    for _ in 0..400 {
        let token = bench.create_token(&json!({"policies": ["root"]}));
        bench.issue_lease_as(&token, "secret/keys/600");
        bench.write("auth/token/revoke", &json!({"token": token})).unwrap();
    }
    let commits = bench.commits();
    let reads = rows_read(&bench, || bench.tend());
    assert!(reads < 400 * 40, "{reads}");
    assert!(bench.commits() - commits <= 16, "{}", bench.commits() - commits);
    assert_eq!(code(bench.list("sys/leases/lookup")), ErrorCode::NotFound);
}

#[test]
fn a_batch_of_expired_leases_that_exceeds_a_log_entry_is_split() {
    let bench = lease_bench();
    (0..4).for_each(|_| drop(bench.issue_lease("secret/keys/60")));
    bench.wait_ms(61_000);
    bench.fail_next_commit(LedgerError::TooLarge { bytes: 2, bytes_max: 1 });
    finish(bench.core.tend_leases()).unwrap();
    assert_eq!(code(bench.list("sys/leases/lookup")), ErrorCode::NotFound);
}
