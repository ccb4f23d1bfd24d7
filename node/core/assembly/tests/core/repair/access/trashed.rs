//! Roles and users that are in the promoted cluster's trash.

use std::sync::Arc;

use serde_json::json;

use super::{assert_repaired, cluster, log_in, put, unrepaired};
use crate::repair::finding;

#[test]
fn a_role_of_any_kind_returns_from_the_trash_narrowed() {
    let east = cluster()
        .with_engine(Arc::new(conclave_jwt::jwt()))
        .with_engine(Arc::new(conclave_pki::engine()))
        .with_engine(Arc::new(conclave_ssh::engine()));
    put(&east, "sys/auth/jwt", json!({"type": "jwt"}));
    for kind in ["pki", "ssh"] {
        put(&east, &format!("sys/mounts/{kind}"), json!({"type": kind}));
    }
    let jwt = json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "x"});
    let mut kinds = [
        ("auth/approle/role/r", "token_policies", json!({})),
        ("auth/userpass/users/r", "token_policies", json!({"password": "p"})),
        ("auth/jwt/role/r", "token_policies", jwt),
        ("auth/token/roles/r", "allowed_policies", json!({})),
        ("pki/roles/r", "allowed_domains", json!({})),
        (
            "ssh/roles/r",
            "allowed_users",
            json!({"key_type": "ca", "allow_user_certificates": true}),
        ),
    ];
    for (path, field, body) in &mut kinds {
        body[*field] = "a,b".into();
        put(&east, path, body.clone());
    }
    let west = east.fork();
    for (path, field, body) in &mut kinds {
        body[*field] = "a,e".into();
        put(&east, path, body.clone());
        west.delete(path).unwrap();
    }
    assert_repaired(&west.repair_from(&east));
    for (path, field, _) in kinds {
        assert!(west.read(path).is_err(), "{path}");
        put(&west, &format!("sys/trash/restore/{path}"), json!({}));
        let list = west.read(path).unwrap()[field].take();
        assert!(list == json!(["a"]) || list == "a", "{path}: {list}");
    }
    assert!(log_in(&west, "auth/userpass/login/r", &json!({"password": "p"})).is_some());
}

#[test]
fn a_replaced_role_id_ends_and_an_unproven_change_is_reported() {
    let (east, role) = (cluster(), "auth/approle/role/r");
    put(&east, role, json!({"token_policies": "a,b"}));
    let role_id = east.read(&format!("{role}/role-id")).unwrap();
    let west = east.fork();
    put(&east, role, json!({"token_policies": "a", "token_type": "batch"}));
    put(&east, &format!("{role}/role-id"), json!({"role_id": "new"}));
    west.delete(role).unwrap();
    assert_eq!(unrepaired(&west.repair_from(&east)), [role]);
    put(&west, &format!("sys/trash/restore/{role}"), json!({}));
    assert_eq!(west.read(role).unwrap()["token_policies"], json!(["a"]));
    let now = west.read(&format!("{role}/role-id")).unwrap();
    assert!(now != role_id && now["role_id"] != "new", "{now}");
}

#[test]
fn a_user_that_both_deleted_does_not_return_with_its_mount() {
    let (east, password) = (cluster(), json!({"password": "p"}));
    let users = ["auth/userpass/users/both", "auth/userpass/users/west"];
    _ = users.map(|user| put(&east, user, password.clone()));
    let roles = ["auth/approle/role/r", "auth/token/roles/r"];
    _ = roles.map(|role| put(&east, role, json!({})));
    let west = east.fork();
    for role in roles {
        _ = [&east, &west].map(|half| half.delete(role).unwrap());
    }
    east.delete(users[0]).unwrap();
    west.wait_ms(5000);
    log_in(&west, "auth/userpass/login/both", &password).unwrap();
    _ = users.map(|user| west.delete(user).unwrap());
    let report = west.repair_from(&east);
    assert!(unrepaired(&report)[0].starts_with("auth/userpass/users/both (token "), "{report:#}");
    for role in roles {
        assert_eq!(finding(&report, role)["status"], "repaired");
    }
    west.delete("sys/auth/userpass").unwrap();
    put(&west, "sys/trash/restore/auth/userpass", json!({"allow_wider_access": true}));
    assert_eq!(west.keys("auth/userpass/users"), ["west"]);
    put(&west, &format!("sys/trash/restore/{}", users[0]), json!({}));
}
