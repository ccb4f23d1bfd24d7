//! Revocation of login tokens: by disabling their auth method, and by path prefix.

use conclave_kernel::testing::finish;
use conclave_kernel::{Operation, Token};
use serde_json::{Value, json};

use super::{Town, refused, token};
use crate::testing::Bench;
use crate::tests::leases::desk;
use crate::tests::tokens::text;

const ALL: &str = r#"path "*" { capabilities = ["create", "read", "update", "list", "sudo"] }"#;

impl Town {
    /// A bench that issues leases and has the policy `all`.
    fn that_lends() -> Self {
        let town = Self::on(desk::with_rows());
        town.rules("all", ALL);
        town
    }

    /// Logs in, and returns a token that may do everything.
    fn enter(&self, mount: &str, name: &str) -> String {
        token(&self.log_in_at(mount, name, &json!({"policies": "all"})).unwrap())
    }

    fn revoke(&self, below: &str) {
        self.write(&format!("sys/leases/revoke-prefix/{below}"), &json!({})).unwrap();
    }
}

/// One log entry revokes the tokens, their children and their leases.
#[test]
fn disabling_an_auth_method_revokes_its_tokens() {
    let town = Town::that_lends();
    let bench = &town.bench;
    let (anna, other) = (town.enter("gate", "anna"), town.enter("side", "anna"));
    let child = text(&bench.make(&anna, &json!({"ttl": "1h"})));
    let [lent, passed_on, kept] =
        [&anna, &child, &other].map(|token| bench.borrow(token, "secret/keys/600"));
    let shown = bench.write("auth/token/lookup", &json!({"token": anna})).unwrap();
    assert_eq!((&shown["orphan"], &shown["path"]), (&json!(true), &json!("auth/gate/login/anna")));
    let before = bench.ledger.revision();
    town.delete("sys/auth/gate");
    assert_eq!(bench.ledger.revision(), before + 1);
    for core in [&bench.core, &bench.rival()] {
        let lives = |token: &str| {
            let mut own = bench.request(Operation::Read, "auth/token/lookup-self", b"");
            own.token = Some(Token::new(token.to_owned()));
            finish(core.handle(&own)).is_ok()
        };
        assert!(!lives(&anna) && !lives(&child) && lives(&other));
    }
    assert!(!bench.is_lent(&lent) && !bench.is_lent(&passed_on) && bench.is_lent(&kept));
    bench.tend();
    let left = bench.call(Operation::List, "sys/leases/lookup/secret/keys/600", &Value::Null);
    let name = kept.rsplit_once('/').unwrap().1;
    assert_eq!(left.unwrap(), json!({"keys": [name]}), "the other leases are deleted");
}

/// The rows are deleted in many small log entries, and a new leader continues the sweep.
#[test]
fn tokens_of_a_disabled_method_leave_no_row_behind() {
    let rows_after = |logins: usize| {
        let town = Town::that_lends();
        for _ in 0..logins {
            let token = town.enter("gate", "anna");
            let kept =
                town.bench.as_token(&token, Operation::Write, "cubbyhole/a", &json!({"x": 1}));
            kept.unwrap();
        }
        town.delete("sys/auth/gate");
        finish(town.bench.core.maintain()).unwrap();
        let next = town.bench.rival();
        (0..40).for_each(|_| finish(next.maintain()).unwrap());
        town.bench.ledger.row_count()
    };
    assert_eq!(rows_after(300), rows_after(1));
}

#[test]
fn tokens_are_revoked_by_the_prefix_of_their_creation_path() {
    let town = Town::that_lends();
    let bench = &town.bench;
    let lives =
        |tokens: &[&String]| tokens.iter().map(|token| bench.lives(token)).collect::<Vec<_>>();
    let (anna, bob, other) =
        (town.enter("gate", "anna"), town.enter("gate", "bob"), town.enter("side", "anna"));
    town.revoke("auth/gate/login/anna");
    assert_eq!(lives(&[&anna, &bob, &other]), [false, true, true]);

    // After a remount, only the new path matches the tokens.
    town.write("sys/remount", &json!({"from": "auth/gate", "to": "auth/moved"})).unwrap();
    assert!(bench.lives(&bob));
    town.revoke("auth/gate/login/bob");
    assert!(bench.lives(&bob));
    town.revoke("auth/moved/login/bob");
    assert!(!bench.lives(&bob));

    // Revoking a whole mount takes effect with its log entry, and spares later logins.
    let (anna, child) = (town.enter("moved", "anna"), bench.make(&other, &json!({"ttl": "1h"})));
    let body = json!({"sync": false});
    town.write("sys/leases/revoke-prefix/auth/moved", &body).unwrap();
    let again = town.enter("moved", "anna");
    assert_eq!(lives(&[&anna, &again, &other]), [false, true, true]);

    // Child tokens match `auth/token/create`. A root token is not a lease.
    bench.wait(1);
    town.revoke("auth/token/create");
    assert_eq!(lives(&[&text(&child), &again, &bench.root_token]), [false, true, true]);
    town.write("sys/leases/revoke-force/auth", &json!({})).unwrap();
    assert_eq!(lives(&[&again, &other, &bench.root_token]), [false, false, true]);
}

#[test]
fn the_lease_id_of_a_token_as_a_prefix_revokes_no_other_login() {
    for verb in ["revoke-prefix", "revoke-force"] {
        let town = Town::that_lends();
        let (bench, anna) = (&town.bench, town.enter("gate", "anna"));
        let child = text(&bench.make(&anna, &json!({"ttl": "1h"})));
        let lent = bench.borrow(&anna, "secret/keys/600");
        let names = town.list("sys/leases/lookup/auth/gate/login/anna");
        let again = town.enter("gate", "anna");
        let path = format!("sys/leases/{verb}/auth/gate/login/anna/{}", names[0]);
        town.write(&path, &json!({})).unwrap();
        assert!(!bench.lives(&anna) && !bench.lives(&child) && !bench.is_lent(&lent), "{verb}");
        assert!(bench.lives(&again), "{verb}");
    }
}

/// As in Vault.
#[test]
fn a_login_token_is_listed_as_a_lease() {
    let town = Town::that_lends();
    let bench = &town.bench;
    let (anna, bob) = (town.enter("gate", "anna"), town.enter("gate", "bob"));
    let child = text(&bench.make(&anna, &json!({"ttl": "1h"})));
    let below = |path: &str| town.list(&format!("sys/leases/lookup/{path}"));
    assert_eq!(town.list("sys/leases/lookup"), ["auth/"]);
    assert_eq!(below("auth"), ["gate/", "token/"]);
    assert_eq!(below("auth/gate/login"), ["anna/", "bob/"]);
    let names = below("auth/gate/login/anna");
    let [name] = names.as_slice() else { panic!("expected one lease: {names:?}") };

    let named = |path: &str| json!({"lease_id": format!("{path}/{name}")});
    let lease = named("auth/gate/login/anna");
    let shown = town.write("sys/leases/lookup", &lease).unwrap();
    let own = town.write("auth/token/lookup", &json!({"token": anna})).unwrap();
    for field in ["issue_time", "expire_time", "renewable", "ttl"] {
        assert!(!shown[field].is_null() && shown[field] == own[field], "{field}");
    }
    refused(town.write("sys/leases/renew", &lease));
    let elsewhere = named("auth/gate/login/bob");
    refused(town.write("sys/leases/lookup", &elsewhere));
    refused(town.write("sys/leases/revoke", &elsewhere));
    assert!(bench.lives(&anna), "no lease has that ID");

    town.write("sys/remount", &json!({"from": "auth/gate", "to": "auth/moved"})).unwrap();
    town.write("sys/leases/revoke", &named("auth/moved/login/anna")).unwrap();
    assert_eq!([&anna, &child, &bob].map(|token| bench.lives(token)), [false, false, true]);
    assert_eq!(below("auth"), ["moved/"]);
}

#[test]
fn the_next_leader_finishes_a_prefix_revocation() {
    let town = Town::that_lends();
    let tokens: Vec<_> = (0..200).map(|_| town.enter("gate", "anna")).collect();
    let bob = town.enter("gate", "bob");
    let order = json!({"sync": false});
    town.write("sys/leases/revoke-prefix/auth/gate/login/anna", &order).unwrap();
    let next: &Bench = &town.bench;
    (0..10).for_each(|_| finish(next.rival().maintain()).unwrap());
    let next = next.rival();
    (0..20).for_each(|_| finish(next.maintain()).unwrap());
    assert!(tokens.iter().all(|token| !town.bench.lives(token)) && town.bench.lives(&bob));
}

#[test]
fn a_token_has_at_most_32_ancestors() {
    let bench = Bench::new();
    let make = |token: &str| {
        let body = json!({"policies": ["root"]});
        bench.as_token(token, Operation::Write, "auth/token/create", &body)
    };
    let mut last = bench.root_token.clone();
    for _ in 0..32 {
        last = text(&serde_json::from_slice(&make(&last).unwrap().auth.unwrap()).unwrap());
    }
    let refused = make(&last).unwrap_err();
    assert!(refused.message.contains("32 ancestors"), "{}", refused.message);
}
