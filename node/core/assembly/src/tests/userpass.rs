//! Userpass in a whole core. Hashing a password takes 100 ms, during which the user can change.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_auth::Userpass;
use conclave_kernel::testing::finish;
use conclave_kernel::transaction::ATTEMPTS_MAX;
use conclave_kernel::{Error, ErrorCode, Operation, Token};
use serde_json::{Value, json};

use crate::core::Core;
use crate::testing::{Bench, code};

const ANNA: &str = "auth/userpass/users/anna";

/// Hashes of `secret` and of another password, at low cost.
const SECRET: &str = "$2a$04$a0DqbFLfZFPxWUvya0Dqb.KF8TnYhFuH5CF7JWURIM1lohfYPER/2";
const OTHER: &str = "$2a$05$CCCCCCCCCCCCCCCCCCCCC.E5YPO9kmyuRGyh0XouQYb4YMJKvyOeW";

/// A bench with the user `anna`, whose password is `secret`.
struct People {
    bench: Bench,
    core: Arc<Core>,
}

impl People {
    fn new() -> Self {
        let bench = Bench::new();
        let core = bench.core_with(Arc::new(Userpass::new(bench.workers.clone())));
        let people = Self { bench, core };
        people.write("sys/auth/userpass", &json!({"type": "userpass"})).unwrap();
        people.write(ANNA, &json!({"password_hash": SECRET})).unwrap();
        people
    }

    fn call_as(&self, token: Option<&str>, path: &str, body: &Value) -> Result<Value, Error> {
        let mut request = self.bench.request(Operation::Write, path, body.to_string().as_bytes());
        request.token = token.map(|token| Token::new(token.to_owned()));
        let answer = finish(self.core.handle(&request))?;
        Ok(answer.auth.map_or(Value::Null, |auth| serde_json::from_slice(&auth).unwrap()))
    }

    fn write(&self, path: &str, body: &Value) -> Result<Value, Error> {
        self.call_as(Some(&self.bench.root_token), path, body)
    }

    fn log_in(&self) -> Result<Value, Error> {
        self.call_as(None, "auth/userpass/login/anna", &json!({"password": "secret"}))
    }

    /// Makes another node change `anna` just before each of the next commits.
    fn race(&self, changes: &[Value]) {
        let rival = self.bench.core_with(Arc::new(Userpass::new(self.bench.workers.clone())));
        let request = |change: &Value| {
            self.bench.request(Operation::Write, ANNA, change.to_string().as_bytes())
        };
        let mut requests = changes.iter().map(request).collect::<Vec<_>>().into_iter();
        *self.bench.ledger.before_commit.lock().unwrap() = Some(Box::new(move || {
            if let Some(request) = requests.next() {
                finish(rival.handle(&request)).unwrap();
            }
        }));
    }

    /// Causes as many conflicts as a request can survive.
    fn race_often(&self) {
        let changes = (1..ATTEMPTS_MAX).map(|hours| json!({"token_ttl": format!("{hours}h")}));
        self.race(&changes.collect::<Vec<_>>());
    }

    fn hashes(&self) -> usize {
        self.bench.workers.0.load(Ordering::Relaxed)
    }
}

#[test]
fn a_login_that_is_rerun_checks_the_password_once() {
    let people = People::new();
    people.race_often();
    let auth = people.log_in().unwrap();
    assert_eq!(auth["lease_duration"], (ATTEMPTS_MAX - 1) * 3600, "the user is read again");
    assert_eq!(people.hashes(), 1);
}

#[test]
fn a_password_that_changes_during_a_login_is_checked_again() {
    let people = People::new();
    people.race(&[json!({"password_hash": OTHER})]);
    assert_eq!(code(people.log_in()), ErrorCode::InvalidRequest);
    assert_eq!(people.hashes(), 2);
}

#[test]
fn a_new_password_is_hashed_once() {
    let people = People::new();
    people.race_often();
    people.write(ANNA, &json!({"password": "other"})).unwrap();
    assert_eq!(people.hashes(), 1);
    assert_eq!(code(people.log_in()), ErrorCode::InvalidRequest);
}

#[test]
fn an_explicit_max_ttl_bounds_the_batch_token_of_a_login() {
    let people = People::new();
    people.write(ANNA, &json!({"token_type": "batch", "token_explicit_max_ttl": "1m"})).unwrap();
    let auth = people.log_in().unwrap();
    assert_eq!(json!([auth["token_type"], auth["lease_duration"]]), json!(["batch", 60]));
}

#[test]
fn the_ttls_of_the_mount_apply_to_logins() {
    let people = People::new();
    let tuning = json!({"default_lease_ttl": "1h", "max_lease_ttl": "2h"});
    people.write("sys/auth/userpass/tune", &tuning).unwrap();
    assert_eq!(people.log_in().unwrap()["lease_duration"], 3600);
    people.write(ANNA, &json!({"token_ttl": "5h", "token_max_ttl": "9h"})).unwrap();
    assert_eq!(people.log_in().unwrap()["lease_duration"], 7200);
}

#[test]
fn a_renewal_fails_if_the_user_lost_a_policy_or_was_deleted() {
    let people = People::new();
    people.write(ANNA, &json!({"token_policies": "admin", "token_period": "2h"})).unwrap();
    let auth = people.log_in().unwrap();
    let renew =
        || people.call_as(auth["client_token"].as_str(), "auth/token/renew-self", &json!({}));
    people.write(ANNA, &json!({"token_policies": "admin,more", "token_period": "1h"})).unwrap();
    assert_eq!(renew().unwrap()["lease_duration"], 3600);
    people.write(ANNA, &json!({"token_policies": "more"})).unwrap();
    assert!(renew().unwrap_err().message.contains("policies have changed"));
    finish(people.core.handle(&people.bench.request(Operation::Delete, ANNA, b""))).unwrap();
    assert!(renew().unwrap_err().message.contains("was deleted"));
}

#[test]
fn a_renewal_uses_the_current_ttl_of_the_user() {
    let people = People::new();
    people.write(ANNA, &json!({"token_ttl": "2h"})).unwrap();
    let auth = people.log_in().unwrap();
    let renew = |body| {
        let renewed = people.call_as(auth["client_token"].as_str(), "auth/token/renew-self", &body);
        renewed.unwrap()["lease_duration"].clone()
    };
    people.write(ANNA, &json!({"token_ttl": "1m"})).unwrap();
    assert_eq!([renew(json!({"increment": "1h"})), renew(json!({}))], [3600, 60]);
}

#[test]
fn narrower_bound_cidrs_apply_to_existing_tokens() {
    let people = People::new();
    let auth = people.log_in().unwrap();
    let used = || people.call_as(auth["client_token"].as_str(), "cubbyhole/a", &json!({"a": 1}));
    assert!(used().is_ok());
    people.write(ANNA, &json!({"token_bound_cidrs": "198.51.100.0/24"})).unwrap();
    assert_eq!(code(used()), ErrorCode::PermissionDenied);
}

/// `sys/auth` needs `sudo`, and `sys/mounts` does not.
#[test]
fn sys_mounts_cannot_enable_or_disable_an_auth_method() {
    let people = People::new();
    let enabled = people.write("sys/mounts/auth/more", &json!({"type": "userpass"}));
    assert_eq!(code(enabled), ErrorCode::InvalidRequest);
    let disable = people.bench.request(Operation::Delete, "sys/mounts/auth/userpass", b"");
    assert_eq!(code(finish(people.core.handle(&disable))), ErrorCode::InvalidRequest);
    assert!(people.log_in().is_ok());
}

#[test]
fn a_quota_counts_every_variant_of_its_path() {
    let people = People::new();
    for (path, spellings) in [
        ("auth/userpass/login/Anna", ["auth/userpass/login/anna", "auth/userpass/login/ANNA"]),
        ("sys/policies/acl/default", ["sys/policies/acl/default", "sys/policies/acl/DEFAULT"]),
        ("auth/userpass/users/*", ["auth/userpass/users/anna", "auth/userpass/users/"]),
    ] {
        let quota = json!({"path": path, "rate": 1, "interval": "1h"});
        people.write("sys/quotas/rate-limit/q", &quota).unwrap();
        let allowed =
            |path| people.core.within_quota(path, None, &|| None, &|| true).map(|one| one.allowed);
        assert_eq!(spellings.map(allowed), [Some(true), Some(false)], "{path}");
    }
}
