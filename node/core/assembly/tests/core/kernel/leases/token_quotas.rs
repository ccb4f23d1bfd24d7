//! Lease count quotas that count service tokens.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_core::testing::{Bench, assert_invalid, client_token, code, parsed};
use conclave_kernel::{ErrorCode, Operation, rows};
use serde_json::json;

const QUOTA: &str = "sys/quotas/lease-count/q";
const CREATE: &str = "auth/token/create";

#[test]
fn the_counter_equals_the_number_of_valid_tokens() {
    let mut bench = Bench::new();
    bench.write(QUOTA, &json!({"max_leases": 6, "path": "auth/token"})).unwrap();
    // The expiry index rounds up to whole seconds.
    bench.wait_ms(1000 - bench.now_ms() % 1000);
    let (mut tokens, mut refusals) = (Vec::<String>::new(), 0);
    for _ in 0..400 {
        let [action, choice, seconds]: [u8; 3] = bench.ports.random();
        let (token, ttl) = (tokens.get(usize::from(choice % 7)), u64::from(seconds) + 1);
        match (["revoke", "revoke-orphan", "renew"].get(usize::from(action % 12)), token) {
            (Some(route), Some(token)) => {
                let body = json!({"token": token, "increment": ttl});
                bench.post(&format!("auth/token/{route}"), &body).unwrap();
            }
            (Some(_), None) => bench.fail_over(),
            (None, parent) => {
                let parent = parent.unwrap_or(&bench.root_token);
                let created = bench.post_as(parent, CREATE, &json!({"ttl": ttl}));
                if tokens.len() == 6 {
                    assert_eq!(code(created), ErrorCode::Busy);
                    refusals += 1;
                } else {
                    tokens.push(client_token(&parsed(created.unwrap().auth)));
                }
            }
        }
        bench.tend_after(3);
        tokens.retain(|token| bench.is_valid_token(token));
        assert_eq!(bench.read(QUOTA).unwrap()["counter"], tokens.len());
    }
    assert!(refusals > 0);
    bench.delete(QUOTA).unwrap();
    bench.tend_after(300);
    assert_eq!(bench.transaction().count(&rows::quota_tokens(&[]), false).unwrap(), 0);
}

#[test]
fn logins_count_by_role_and_by_mount() {
    let bench = Bench::new().with_engine(Arc::new(conclave_auth::AppRole::new()));
    bench.write("sys/auth/app", &json!({"type": "approle"})).unwrap();
    let [web, job] = ["web", "job"].map(|role| {
        bench.write(&format!("auth/app/role/{role}"), &json!({"role_id": role})).unwrap();
        let secret = bench.write(&format!("auth/app/role/{role}/secret-id"), &json!({})).unwrap();
        json!({"role_id": role, "secret_id": secret["secret_id"]})
    });
    let logins = |body| (0..5).filter(|_| bench.post("auth/app/login", body).is_ok()).count();
    let set =
        |max| bench.write(QUOTA, &json!({"max_leases": max, "path": "auth/app", "role": "Web"}));
    set(2).unwrap();
    bench.write("sys/quotas/lease-count/m", &json!({"max_leases": 3, "path": "auth/app"})).unwrap();
    assert_eq!([&web, &job].map(logins), [2, 3]);
    set(3).unwrap();
    assert_eq!([&web, &job].map(logins), [1, 0], "an update keeps the count");
    bench.write("sys/leases/revoke-role/auth/app/role/web", &json!({})).unwrap();
    assert_eq!([&web, &job].map(logins), [3, 0]);
    bench.delete("sys/auth/app").unwrap();
    bench.tend_after(1);
    assert_eq!(bench.transaction().count(&rows::quota_tokens(&[]), false).unwrap(), 0);
}

#[test]
fn an_existing_quota_counts_tokens_only_on_request() {
    let (bench, token) = (Bench::new(), json!({"ttl": "1h"}));
    let created = || (0..3).filter(|_| bench.post(CREATE, &token).is_ok()).count();
    let (plain, counting) =
        (json!({"max_leases": 1}), json!({"max_leases": 1, "count_tokens": true}));
    bench.node.emulate_vault.store(true, Ordering::Relaxed);
    bench.set_feature_level(5);
    assert_invalid(bench.write(QUOTA, &counting));
    bench.write(QUOTA, &plain).unwrap();
    bench.set_feature_level(6);
    bench.write(QUOTA, &plain).unwrap();
    assert_eq!(created(), 3);
    bench.write(QUOTA, &counting).unwrap();
    assert_eq!(created(), 1);

    // Tokens without a lease pass a full quota.
    bench.create_token(&json!({"policies": "root"}));
    bench.create_token(&json!({"policies": "default", "type": "batch"}));

    // A new quota has Vault's default, and holds when two requests see room for one token.
    bench.delete(QUOTA).unwrap();
    bench.write(QUOTA, &plain).unwrap();
    bench.race(vec![bench.json_request(Operation::Write, CREATE, &token)]);
    assert_eq!(created(), 0);
    assert_eq!(bench.read(QUOTA).unwrap()["counter"], 1);
}

#[test]
fn a_busy_quota_with_room_refuses_nothing() {
    let (bench, token) = (Bench::new(), json!({"ttl": "1h"}));
    bench.write(QUOTA, &json!({"max_leases": 200, "path": "auth/token"})).unwrap();
    let (peer, other) = (bench.peer(), bench.json_request(Operation::Write, CREATE, &token));
    bench.before_commit(move || drop(conclave_kernel::testing::finish(peer.execute(&other))));
    let created = Vec::from_iter((0..100).map(|_| bench.post(CREATE, &token).is_ok()));
    bench.clear_before_commit();
    assert_eq!(created[..50], [true; 50]);
    assert_eq!(bench.read(QUOTA).unwrap()["counter"], 200);
}
