//! Logins during the split, and what they leave behind.

use conclave_core::testing::Bench;
use serde_json::{Value, json};

use super::{assert_repaired, cluster, log_in, put, unrepaired};

const LOGIN: &str = "auth/approle/login";

fn role(bench: &Bench, name: &str) -> Value {
    put(bench, &format!("auth/approle/role/{name}"), json!({"role_id": name}));
    let issued = put(bench, &format!("auth/approle/role/{name}/secret-id"), json!({}));
    json!({"role_id": name, "secret_id": issued["secret_id"]})
}

#[test]
fn an_entity_of_only_the_old_half_stays_disabled() {
    let east = cluster();
    let logins = ["seen", "unseen"].map(|name| role(&east, name));
    let west = east.fork();
    _ = logins.each_ref().map(|it| log_in(&east, LOGIN, it).unwrap());
    for id in east.keys("identity/entity/id") {
        put(&east, &format!("identity/entity/id/{id}"), json!({"disabled": true}));
    }
    let token = log_in(&west, LOGIN, &logins[0]).unwrap();
    assert_repaired(&west.repair_from(&east));
    assert_eq!(logins.map(|it| log_in(&west, LOGIN, &it)), [None, None]);
    assert!(west.get_as(&token, "auth/token/lookup-self").is_err());
}

#[test]
fn what_a_revoked_credential_obtained_is_listed() {
    let east = cluster();
    let logins = ["destroyed", "deleted", "kept"].map(|name| role(&east, name));
    let use_all = |bench: &Bench| logins.each_ref().map(|it| log_in(bench, LOGIN, it).unwrap());
    use_all(&east);
    let parent = east.create_token(&json!({"ttl": "1h"}));
    let west = east.fork();
    put(&east, "auth/approle/role/destroyed/secret-id/destroy", logins[0].clone());
    east.delete("auth/approle/role/deleted").unwrap();
    put(&east, "auth/token/revoke", json!({"token": parent}));
    west.core.history().start();
    west.wait_ms(5000);
    use_all(&west);
    let child = west.create_child(&parent, &json!({"ttl": "1h"}));
    west.create_child(&child, &json!({"ttl": "1h", "no_parent": true}));
    let report = west.repair_from(&east);
    assert_eq!(unrepaired(&report).len(), 3, "{report:#}");
    assert_eq!(report.to_string().matches("obtained 1 credential here").count(), 3, "{report:#}");
}

#[test]
fn writing_the_same_password_is_no_change() {
    let (east, first) = (cluster(), json!({"password": "first"}));
    let [same, changed] = ["auth/userpass/users/same", "auth/userpass/users/changed"];
    _ = [same, changed].map(|it| put(&east, it, first.clone()));
    let west = east.fork();
    put(&east, &format!("{same}/password"), first.clone());
    put(&east, changed, json!({"password": "second"}));
    put(&west, changed, first.clone());
    assert_eq!(unrepaired(&west.repair_from(&east)), [changed]);
    let works = |it: &str| log_in(&west, &it.replace("users", "login"), &first).is_some();
    assert_eq!([same, changed].map(works), [true, false]);
}

#[test]
fn a_replaced_password_does_not_return_from_the_trash() {
    let (east, first) = (cluster(), json!({"password": "first"}));
    let users = ["auth/userpass/users/same", "auth/userpass/users/changed"];
    _ = users.map(|it| put(&east, it, first.clone()));
    let west = east.fork();
    put(&east, users[0], json!({"token_ttl": "1h"}));
    put(&east, users[1], json!({"password": "second"}));
    _ = users.map(|it| west.delete(it).unwrap());
    west.repair_from(&east);
    _ = users.map(|it| put(&west, &format!("sys/trash/restore/{it}"), json!({})));
    let works = |it: &str| log_in(&west, &it.replace("users", "login"), &first).is_some();
    assert_eq!(users.map(works), [true, false]);
}
