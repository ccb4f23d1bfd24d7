//! Userpass in a whole core. Hashing a password takes 100 ms, during which the user can change.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_auth::Userpass;
use conclave_core::testing::{Bench, assert_invalid, client_token, code, parsed};
use conclave_kernel::transaction::ATTEMPTS_MAX;
use conclave_kernel::{Error, ErrorCode, Operation};
use serde_json::{Value, json};

const ANNA: &str = "auth/userpass/users/anna";

/// Hashes of `secret` and of another password, at low cost.
const SECRET: &str = "$2a$04$a0DqbFLfZFPxWUvya0Dqb.KF8TnYhFuH5CF7JWURIM1lohfYPER/2";
const OTHER: &str = "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW";

/// A bench with the user `anna`, whose password is `secret`.
fn bench() -> Bench {
    let bench = Bench::new();
    let userpass = Arc::new(Userpass::new(bench.workers.clone()));
    let bench = bench.with_engine(userpass);
    bench.write("sys/auth/userpass", &json!({"type": "userpass"})).unwrap();
    bench.write(ANNA, &json!({"password_hash": SECRET})).unwrap();
    bench
}

fn log_in(bench: &Bench) -> Result<Value, Error> {
    let body = json!({"password": "secret"});
    let request = bench.request_as(None, Operation::Write, "auth/userpass/login/anna", &body);
    Ok(parsed(bench.send(&request)?.auth))
}

fn renew_self(bench: &Bench, auth: &Value, body: &Value) -> Result<Value, Error> {
    Ok(parsed(bench.post_as(&client_token(auth), "auth/token/renew-self", body)?.auth))
}

/// Causes as many conflicts on `anna` as a request can survive.
fn race_often(bench: &Bench) {
    let change = |hours| {
        bench.json_request(Operation::Write, ANNA, &json!({"token_ttl": format!("{hours}h")}))
    };
    bench.race((1..ATTEMPTS_MAX).map(change).collect());
}

fn hashes(bench: &Bench) -> usize {
    bench.workers.0.load(Ordering::Relaxed)
}

#[test]
fn a_login_that_is_rerun_checks_the_password_once() {
    let bench = bench();
    race_often(&bench);
    let auth = log_in(&bench).unwrap();
    assert_eq!(auth["lease_duration"], (ATTEMPTS_MAX - 1) * 3600, "the user is read again");
    assert_eq!(hashes(&bench), 1);
}

#[test]
fn a_password_that_changes_during_a_login_is_checked_again() {
    let bench = bench();
    bench.race(vec![bench.json_request(Operation::Write, ANNA, &json!({"password_hash": OTHER}))]);
    assert_invalid(log_in(&bench));
    assert_eq!(hashes(&bench), 2);
}

#[test]
fn a_new_password_is_hashed_once() {
    let bench = bench();
    race_often(&bench);
    bench.write(ANNA, &json!({"password": "other"})).unwrap();
    assert_eq!(hashes(&bench), 1);
    assert_invalid(log_in(&bench));
}

#[test]
fn an_explicit_max_ttl_bounds_the_batch_token_of_a_login() {
    let bench = bench();
    bench.write(ANNA, &json!({"token_type": "batch", "token_explicit_max_ttl": "1m"})).unwrap();
    let auth = log_in(&bench).unwrap();
    assert_eq!(json!([auth["token_type"], auth["lease_duration"]]), json!(["batch", 60]));
}

#[test]
fn the_ttls_of_the_mount_apply_to_logins() {
    let bench = bench();
    let tuning = json!({"default_lease_ttl": "1h", "max_lease_ttl": "2h"});
    bench.write("sys/auth/userpass/tune", &tuning).unwrap();
    assert_eq!(log_in(&bench).unwrap()["lease_duration"], 3600);
    bench.write(ANNA, &json!({"token_ttl": "5h", "token_max_ttl": "9h"})).unwrap();
    assert_eq!(log_in(&bench).unwrap()["lease_duration"], 7200);
}

#[test]
fn a_renewal_fails_if_the_user_lost_a_policy_or_was_deleted() {
    let bench = bench();
    bench.write(ANNA, &json!({"token_policies": "admin", "token_period": "2h"})).unwrap();
    let auth = log_in(&bench).unwrap();
    let renew = || renew_self(&bench, &auth, &json!({}));
    bench.write(ANNA, &json!({"token_policies": "admin,more", "token_period": "1h"})).unwrap();
    assert_eq!(renew().unwrap()["lease_duration"], 3600);
    bench.write(ANNA, &json!({"token_policies": "more"})).unwrap();
    assert!(renew().unwrap_err().message.contains("policies have changed"));
    bench.delete(ANNA).unwrap();
    assert!(renew().unwrap_err().message.contains("was deleted"));
}

#[test]
fn a_renewal_uses_the_current_ttl_of_the_user() {
    let bench = bench();
    bench.write(ANNA, &json!({"token_ttl": "2h"})).unwrap();
    let auth = log_in(&bench).unwrap();
    let renew = |body| renew_self(&bench, &auth, &body).unwrap()["lease_duration"].clone();
    bench.write(ANNA, &json!({"token_ttl": "1m"})).unwrap();
    assert_eq!([renew(json!({"increment": "1h"})), renew(json!({}))], [3600, 60]);
}

#[test]
fn narrower_bound_cidrs_apply_to_existing_tokens() {
    let bench = bench();
    let auth = log_in(&bench).unwrap();
    let used = || bench.post_as(&client_token(&auth), "cubbyhole/a", &json!({"a": 1}));
    assert!(used().is_ok());
    bench.write(ANNA, &json!({"token_bound_cidrs": "198.51.100.0/24"})).unwrap();
    assert_eq!(code(used()), ErrorCode::PermissionDenied);
}

/// `sys/auth` needs `sudo`, and `sys/mounts` does not.
#[test]
fn sys_mounts_cannot_enable_or_disable_an_auth_method() {
    let bench = bench();
    let enabled = bench.write("sys/mounts/auth/more", &json!({"type": "userpass"}));
    assert_invalid(enabled);
    assert_invalid(bench.delete("sys/mounts/auth/userpass"));
    assert!(log_in(&bench).is_ok());
}

#[test]
fn a_quota_counts_every_variant_of_its_path() {
    let bench = bench();
    for (path, variants) in [
        ("auth/userpass/login/Anna", ["auth/userpass/login/anna", "auth/userpass/login/ANNA"]),
        ("sys/policies/acl/default", ["sys/policies/acl/default", "sys/policies/acl/DEFAULT"]),
        ("auth/userpass/users/*", ["auth/userpass/users/anna", "auth/userpass/users/"]),
    ] {
        let quota = json!({"path": path, "rate": 1, "interval": "1h"});
        bench.write("sys/quotas/rate-limit/q", &quota).unwrap();
        let allowed =
            |path| bench.core.within_quota(path, None, &|| None, &|| true).map(|one| one.allowed);
        assert_eq!(variants.map(allowed), [Some(true), Some(false)], "{path}");
    }
}

#[test]
fn a_new_alias_gets_the_alias_metadata_of_its_user() {
    let bench = bench();
    bench.write(ANNA, &json!({"alias_metadata": {"team": "shop"}, "password": ""})).unwrap();
    assert_eq!(bench.read(ANNA).unwrap()["alias_metadata"], json!({"team": "shop"}));
    let auth = log_in(&bench).unwrap();
    let entity = bench.read(&format!("identity/entity/id/{}", auth["entity_id"].as_str().unwrap()));
    assert_eq!(entity.unwrap()["aliases"][0]["custom_metadata"], json!({"team": "shop"}));
}

#[test]
fn policies_with_capitals_are_read_back_as_written_and_allow_renewal() {
    let bench = bench();
    bench.write(ANNA, &json!({"token_policies": ["b", "A"]})).unwrap();
    assert_eq!(bench.read(ANNA).unwrap()["token_policies"], json!(["b", "A"]));
    let renewed = renew_self(&bench, &log_in(&bench).unwrap(), &json!({})).unwrap();
    assert_eq!(renewed["policies"], json!(["a", "b", "default"]));
    bench.write(ANNA, &json!({"token_policies": "ROOT"})).unwrap();
    assert_invalid(log_in(&bench));
}
