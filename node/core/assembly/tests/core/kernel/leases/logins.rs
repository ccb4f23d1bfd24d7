//! Revocation of login tokens: by disabling their auth method, and by path prefix.

use conclave_core::testing::{Bench, LoginBench, assert_invalid, client_token};
use conclave_kernel::testing::finish;
use conclave_kernel::{Operation, Token};
use serde_json::json;

use super::external_system::lease_bench;

const ALL: &str = r#"path "*" { capabilities = ["create", "read", "update", "list", "sudo"] }"#;

/// A bench that issues leases and has the policy `all`.
fn bench() -> LoginBench {
    let bench = LoginBench::on(lease_bench());
    bench.write_policy("all", ALL);
    bench
}

/// Logs in, and returns a token that may do everything.
fn admin_token(bench: &LoginBench, mount: &str, name: &str) -> String {
    client_token(&bench.log_in_at(mount, name, &json!({"policies": "all"})).unwrap())
}

fn revoke_prefix(bench: &Bench, prefix: &str) {
    bench.write(&format!("sys/leases/revoke-prefix/{prefix}"), &json!({})).unwrap();
}

/// One log entry revokes the tokens, their children and their leases.
#[test]
fn disabling_an_auth_method_revokes_its_tokens() {
    let bench = bench();
    let (anna, other) = (admin_token(&bench, "gate", "anna"), admin_token(&bench, "side", "anna"));
    let child = bench.create_child(&anna, &json!({"ttl": "1h"}));
    let [lease, child_lease, kept] =
        [&anna, &child, &other].map(|token| bench.issue_lease_as(token, "secret/keys/600"));
    let shown = bench.write("auth/token/lookup", &json!({"token": anna})).unwrap();
    assert_eq!((&shown["orphan"], &shown["path"]), (&json!(true), &json!("auth/gate/login/anna")));
    let before = bench.ledger.revision();
    bench.delete("sys/auth/gate").unwrap();
    assert_eq!(bench.ledger.revision(), before + 1);
    for core in [&bench.core, &bench.peer()] {
        let is_valid = |token: &str| {
            let mut own = bench.request(Operation::Read, "auth/token/lookup-self", b"");
            own.token = Some(Token::new(token.to_owned()));
            finish(core.execute(&own)).is_ok()
        };
        assert!(!is_valid(&anna) && !is_valid(&child) && is_valid(&other));
    }
    assert!(!bench.has_lease(&lease) && !bench.has_lease(&child_lease) && bench.has_lease(&kept));
    bench.tend();
    let left = bench.list("sys/leases/lookup/secret/keys/600");
    let name = kept.rsplit_once('/').unwrap().1;
    assert_eq!(left.unwrap(), json!({"keys": [name]}), "the other leases are deleted");
}

/// The rows are deleted in many small log entries, and a new leader continues the sweep.
#[test]
fn tokens_of_a_disabled_method_leave_no_row_behind() {
    let rows_after = |logins: usize| {
        let bench = bench();
        for _ in 0..logins {
            let token = admin_token(&bench, "gate", "anna");
            bench.post_as(&token, "cubbyhole/a", &json!({"x": 1})).unwrap();
        }
        bench.delete("sys/auth/gate").unwrap();
        bench.maintain(1);
        let next = bench.peer();
        (0..40).for_each(|_| finish(next.maintain()).unwrap());
        bench.ledger.row_count()
    };
    assert_eq!(rows_after(300), rows_after(1));
}

#[test]
fn tokens_are_revoked_by_the_prefix_of_their_creation_path() {
    let bench = bench();
    let is_valid = |tokens: &[&String]| {
        tokens.iter().map(|token| bench.is_valid_token(token)).collect::<Vec<_>>()
    };
    let (anna, bob, other) = (
        admin_token(&bench, "gate", "anna"),
        admin_token(&bench, "gate", "bob"),
        admin_token(&bench, "side", "anna"),
    );
    revoke_prefix(&bench, "auth/gate/login/anna");
    assert_eq!(is_valid(&[&anna, &bob, &other]), [false, true, true]);

    // After a remount, only the new path matches the tokens.
    bench.write("sys/remount", &json!({"from": "auth/gate", "to": "auth/moved"})).unwrap();
    assert!(bench.is_valid_token(&bob));
    revoke_prefix(&bench, "auth/gate/login/bob");
    assert!(bench.is_valid_token(&bob));
    revoke_prefix(&bench, "auth/moved/login/bob");
    assert!(!bench.is_valid_token(&bob));

    // Revoking a whole mount takes effect with its log entry, and spares later logins.
    let (anna, child) =
        (admin_token(&bench, "moved", "anna"), bench.token_auth(&other, &json!({"ttl": "1h"})));
    let body = json!({"sync": false});
    bench.write("sys/leases/revoke-prefix/auth/moved", &body).unwrap();
    let again = admin_token(&bench, "moved", "anna");
    assert_eq!(is_valid(&[&anna, &again, &other]), [false, true, true]);

    // Child tokens match `auth/token/create`. A root token is not a lease.
    bench.wait_ms(1);
    revoke_prefix(&bench, "auth/token/create");
    assert_eq!(is_valid(&[&client_token(&child), &again, &bench.root_token]), [false, true, true]);
    bench.write("sys/leases/revoke-force/auth", &json!({})).unwrap();
    assert_eq!(is_valid(&[&again, &other, &bench.root_token]), [false, false, true]);
}

#[test]
fn the_lease_id_of_a_token_as_a_prefix_revokes_no_other_login() {
    for verb in ["revoke-prefix", "revoke-force"] {
        let bench = bench();
        let anna = admin_token(&bench, "gate", "anna");
        let child = bench.create_child(&anna, &json!({"ttl": "1h"}));
        let lease = bench.issue_lease_as(&anna, "secret/keys/600");
        let names = bench.keys("sys/leases/lookup/auth/gate/login/anna");
        let again = admin_token(&bench, "gate", "anna");
        let path = format!("sys/leases/{verb}/auth/gate/login/anna/{}", names[0]);
        bench.write(&path, &json!({})).unwrap();
        assert!(
            !bench.is_valid_token(&anna)
                && !bench.is_valid_token(&child)
                && !bench.has_lease(&lease),
            "{verb}"
        );
        assert!(bench.is_valid_token(&again), "{verb}");
    }
}

/// As in Vault.
#[test]
fn a_login_token_is_listed_as_a_lease() {
    let bench = bench();
    let (anna, bob) = (admin_token(&bench, "gate", "anna"), admin_token(&bench, "gate", "bob"));
    let child = bench.create_child(&anna, &json!({"ttl": "1h"}));
    let below = |path: &str| bench.keys(&format!("sys/leases/lookup/{path}"));
    assert_eq!(bench.keys("sys/leases/lookup"), ["auth/"]);
    assert_eq!(below("auth"), ["gate/", "token/"]);
    assert_eq!(below("auth/gate/login"), ["anna/", "bob/"]);
    let names = below("auth/gate/login/anna");
    let [name] = names.as_slice() else { panic!("expected one lease: {names:?}") };

    let named = |path: &str| json!({"lease_id": format!("{path}/{name}")});
    let lease = named("auth/gate/login/anna");
    let shown = bench.write("sys/leases/lookup", &lease).unwrap();
    let own = bench.write("auth/token/lookup", &json!({"token": anna})).unwrap();
    for field in ["issue_time", "expire_time", "renewable", "ttl"] {
        assert!(!shown[field].is_null() && shown[field] == own[field], "{field}");
    }
    assert_invalid(bench.write("sys/leases/renew", &lease));
    let elsewhere = named("auth/gate/login/bob");
    assert_invalid(bench.write("sys/leases/lookup", &elsewhere));
    assert_invalid(bench.write("sys/leases/revoke", &elsewhere));
    assert!(bench.is_valid_token(&anna), "no lease has that ID");

    bench.write("sys/remount", &json!({"from": "auth/gate", "to": "auth/moved"})).unwrap();
    bench.write("sys/leases/revoke", &named("auth/moved/login/anna")).unwrap();
    assert_eq!(
        [&anna, &child, &bob].map(|token| bench.is_valid_token(token)),
        [false, false, true]
    );
    assert_eq!(below("auth"), ["moved/"]);
}

#[test]
fn the_next_leader_finishes_a_prefix_revocation() {
    let bench = bench();
    let tokens: Vec<_> = (0..200).map(|_| admin_token(&bench, "gate", "anna")).collect();
    let bob = admin_token(&bench, "gate", "bob");
    let order = json!({"sync": false});
    bench.write("sys/leases/revoke-prefix/auth/gate/login/anna", &order).unwrap();
    (0..10).for_each(|_| finish(bench.peer().maintain()).unwrap());
    let next = bench.peer();
    (0..20).for_each(|_| finish(next.maintain()).unwrap());
    assert!(tokens.iter().all(|token| !bench.is_valid_token(token)) && bench.is_valid_token(&bob));
}
