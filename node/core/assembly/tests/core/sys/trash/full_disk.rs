//! What a full disk still accepts, and how its reserve is shared.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use conclave_core::testing::{LoginBench, client_token};
use conclave_kernel::reserve::Level;
use conclave_kernel::testing::finish;
use conclave_kernel::trash::DISK_FULL_WARNING;
use conclave_mount::{Context, Router};

use super::*;
use crate::cheap_hashes;

const SCARCE: Level = Level::SecondHalf { reserve_bytes: 8 << 20 };

fn set_level(bench: &Bench, level: Level) {
    *bench.ledger.level.lock().unwrap() = level;
}

/// Repeats a request, which must succeed at first, until it has used up its share for `purpose`.
#[track_caller]
fn flood<T>(purpose: &str, request: impl Fn(usize) -> Result<T, Error>) {
    let (count, error) = (0..500).find_map(|n| Some((n, request(n).err()?))).unwrap();
    assert!(count > 0 && error.code == ErrorCode::DiskFull, "after {count}: {error}");
    assert!(error.message.contains(&format!("share of the reserve for {purpose}")), "{error}");
}

#[test]
fn deletions_go_to_the_trash_with_a_warning_and_a_purge_frees_their_rows() {
    for level in [Level::FirstHalf, SCARCE] {
        let bench = bench();
        post(&bench, "sys/mounts/gone", json!({"type": "kv"}));
        post(&bench, "sys/mounts/leasing", json!({"type": "leasing"}));
        post(&bench, "sys/namespaces/team", json!({}));
        post(&bench, "team/sys/mounts/kv", json!({"type": "kv"}));
        let lease = bench.issue_lease("leasing/for/60");
        let before = bench.ledger.named_rows();
        for path in ["old/a", "old/b", "secret/data/a", "gone/a", "team/kv/a"] {
            post(&bench, path, json!({"data": {"large": "x".repeat(5000)}}));
        }
        let mut added = bench.ledger.named_rows();
        added.retain(|key, _| !before.contains_key(key));
        set_level(&bench, level);
        assert_eq!(code(bench.write("old/a", &json!({"a": 1}))), ErrorCode::DiskFull);
        for path in ["old/a", "secret/metadata/a", "sys/mounts/gone", "sys/namespaces/team"] {
            let response = bench.send(&bench.request(Operation::Delete, path, b"")).unwrap();
            assert_eq!(response.warnings, [DISK_FULL_WARNING]);
        }
        let delete = json!({"op": "delete", "path": "old/b"});
        let mixed =
            json!({"operations": [delete, {"op": "write", "path": "old/c", "data": {"a": 1}}]});
        assert_eq!(code(bench.post("sys/txn", &mixed)), ErrorCode::DiskFull);
        assert_eq!(
            bench.post("sys/txn", &json!({"operations": [delete]})).unwrap().warnings.len(),
            1
        );
        let deleted = ["old/b", "team", "gone", "secret/a", "old/a"];
        assert_eq!(paths(&bench.read("sys/trash").unwrap()), deleted);
        for path in deleted {
            post(&bench, &format!("sys/trash/purge/{path}"), json!({}));
        }
        bench.tend_after(120);
        assert!(!bench.has_lease(&lease));
        for _ in 0..4 {
            let round = finish(bench.core.maintain());
            assert!(round.err().is_none_or(|error| error.code == ErrorCode::DiskFull));
        }
        assert!(bench.ledger.named_rows().keys().all(|key| !added.contains_key(key)));
        assert_eq!(bench.read("sys/trash/usage").unwrap()["namespaces"], json!([]));
    }
}

#[test]
fn what_was_deleted_can_be_restored_when_there_is_space() {
    let bench = LoginBench::on(bench());
    let objects = ["identity/entity/name/ada", "identity/group/name/team", "auth/token/roles/ci"];
    for path in objects.into_iter().chain(["sys/namespaces/team", "transit/keys/k"]) {
        post(&bench, path, json!({}));
    }
    post(&bench, "transit/keys/k/config", json!({"deletion_allowed": true}));
    post(&bench, "old/a", json!({"a": 1}));
    post(&bench, "secret/data/a", json!({"data": {"a": 2}}));
    set_level(&bench, SCARCE);
    let others = ["sys/namespaces/team", "sys/auth/gate", "sys/mounts/secret", "transit/keys/k"];
    for path in objects.into_iter().chain(others).chain(["old/a"]) {
        let response = bench.send(&bench.request(Operation::Delete, path, b"")).unwrap();
        assert_eq!(response.warnings, [DISK_FULL_WARNING], "{path}");
    }
    let _ = finish(bench.core.maintain());
    set_level(&bench, Level::Free);
    bench.maintain(4);
    for path in
        objects.into_iter().chain(["team", "auth/gate", "secret", "transit/keys/k", "old/a"])
    {
        restore(&bench, path).unwrap();
    }
    assert_eq!(bench.read("old/a").unwrap()["a"], 1);
    assert_eq!(bench.read("secret/data/a").unwrap()["data"]["a"], 2);
}

#[test]
fn an_operators_copies_in_the_trash_are_rationed_and_leave_a_way_out() {
    let bench = bench();
    for n in 0..100 {
        post(&bench, &format!("old/{n}"), json!({"a": "x".repeat(2000)}));
    }
    post(&bench, "identity/entity/name/ada", json!({}));
    set_level(&bench, SCARCE);
    flood("the trash", |n| bench.delete(&format!("old/{n}")));
    assert_eq!(code(bench.delete("old/99")), ErrorCode::DiskFull);
    bench.read("old/99").unwrap();

    bench.delete("identity/entity/name/ada").unwrap();
    post(&bench, "sys/trash/purge/old/0", json!({}));
    bench.delete("sys/mounts/secret").unwrap();
    post(&bench, "sys/trash/purge/secret", json!({}));
    post(&bench, "sys/config/trash", json!({"retention": 0}));
    for n in 50..100 {
        bench.delete(&format!("old/{n}")).unwrap();
    }
}

#[test]
fn every_kind_can_be_purged() {
    let bench = bench();
    delete_each_kind(&bench);
    set_level(&bench, SCARCE);
    for (path, _) in KINDS {
        assert_eq!(post(&bench, &format!("sys/trash/purge/{path}"), json!({}))["purged"], 1);
    }
}

#[test]
fn floods_use_up_only_their_own_shares() {
    let bench = LoginBench::on(bench());
    let all = r#"path "*" { capabilities = ["create", "update", "delete", "sudo"] }"#;
    bench.write_policy("admin", all);
    let [a, b] = ["a", "b"].map(|tenant| {
        post(&bench, &format!("sys/namespaces/{tenant}"), json!({}));
        post(&bench, &format!("{tenant}/sys/policies/acl/admin"), json!({"policy": all}));
        post(&bench, &format!("{tenant}/sys/mounts/kv"), json!({"type": "kv"}));
        post(&bench, &format!("{tenant}/kv/large"), json!({"a": "x".repeat(5000)}));
        let created =
            bench.post(&format!("{tenant}/auth/token/create"), &json!({"policies": ["admin"]}));
        client_token(&parsed(created.unwrap().auth))
    });
    let log_in =
        |name: &str, policy: &str| bench.log_in_at("gate", name, &json!({"policies": [policy]}));
    let delete =
        |token: &str, path: &str| bench.send_as(token, Operation::Delete, path, &json!({}));
    set_level(&bench, SCARCE);

    flood("logins", |n| log_in(&format!("instance-{n}"), "app"));
    flood("logins", |n| log_in("other", &format!("app-{n}")));
    flood("logins", |_| log_in("robot", "admin"));
    flood("access settings", |n| {
        bench.post_as(&a, &format!("a/sys/policies/acl/p{n}"), &json!({"policy": all}))
    });
    delete(&a, "a/kv/large").unwrap();
    flood("removals", |_| delete(&a, "a/sys/policies/acl/missing"));

    bench.post_as(&a, "a/sys/trash/purge/kv/large", &json!({})).unwrap();
    delete(&b, "b/sys/policies/acl/admin").unwrap();
    let operator = client_token(&log_in("anna", "admin").unwrap());
    for _ in 0..500 {
        delete(&operator, "sys/policies/acl/missing").unwrap();
    }
    for level in [Level::FirstHalf, SCARCE] {
        set_level(&bench, level);
        log_in("instance-0", "app").unwrap();
    }
}

#[test]
fn failed_logins_lock_a_user_out_without_using_the_reserve() {
    let bench = bench();
    let userpass = cheap_hashes::userpass(bench.workers.clone());
    let bench = bench.with_engine(Arc::new(userpass));
    post(&bench, "sys/auth/userpass", json!({"type": "userpass"}));
    post(&bench, "auth/userpass/users/ada", json!({"password": "right"}));
    let log_in =
        |password: &str| bench.post("auth/userpass/login/ada", &json!({"password": password}));
    set_level(&bench, SCARCE);
    let before = bench.commits();
    for password in ["1", "2", "3", "4", "5", "right"] {
        assert_invalid(log_in(password));
    }
    assert_eq!(bench.commits(), before);
    post(
        &bench,
        &format!("sys/locked-users/{}/unlock/ada", bench.auth_accessor("userpass")),
        json!({}),
    );
    log_in("right").unwrap();
}

#[test]
fn local_jobs_run_and_external_ones_wait_for_space() {
    static RUNS: AtomicUsize = AtomicUsize::new(0);
    async fn plan(mut cx: Context<'_>) -> Result<(), Error> {
        cx.schedule("local", Duration::from_secs(5))?;
        cx.schedule("external", Duration::from_secs(5))
    }
    async fn job(_: Context<'_>) -> Result<(), Error> {
        RUNS.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
    let engine = Router::secrets("jobs").serving([conclave_mount::post("plan", "Plan.", plan)]);
    let bench = bench().with_engine(Arc::new(engine.local_job("local", job).job("external", job)));
    post(&bench, "sys/mounts/jobs", json!({"type": "jobs"}));
    post(&bench, "jobs/plan", json!({}));
    for (level, runs) in [(SCARCE, 1), (SCARCE, 1), (Level::Free, 2)] {
        set_level(&bench, level);
        bench.tend_after(10);
        assert_eq!(RUNS.load(Ordering::Relaxed), runs);
    }
}
