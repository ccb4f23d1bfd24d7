//! Creating and deleting projects, and granting and revoking their roles.

use conclave_core::testing::{assert_invalid, code, parsed};
use conclave_kernel::{ErrorCode, Operation};
use serde_json::{Value, json};

use super::{GRANT, REVOKE, log_in, person, post, put, reads, start};

#[test]
fn roles_add_up_and_cover_later_environments() {
    let bench = start();
    let ben = person(&bench, "ben", &["shop:write", "shop/dev:read"]);
    let cy = person(&bench, "cy", &["shop/dev:read"]);
    put(&bench, "shop/qa", &json!({"A": "1"}));
    bench.write_policy("project.shop.read", "# edited");
    let added = bench.post("sys/projects/shop", &json!({"environments": "qa"})).unwrap();
    assert!(added.warnings[0].contains("project.shop.read was edited"));
    assert_eq!(parsed(added.data)["environments"], json!(["dev", "qa", "staging", "prod"]));
    assert_eq!(bench.read("secret/data/shop/qa").unwrap()["data"]["A"], "1");
    for name in ["dev", "qa"] {
        let write =
            |token| post(&bench, token, &format!("secret/data/shop/{name}"), &json!({"data": {}}));
        assert!(write(&ben).is_ok() && write(&cy).is_err());
        assert_eq!(reads(&bench, &cy, &format!("shop/{name}")), name == "dev");
    }
    let listed = bench.send_as(&cy, Operation::List, "sys/projects", &Value::Null).unwrap();
    assert_eq!(parsed(listed.data)["keys"], json!(["shop"]));
    assert_eq!(code(bench.get_as(&cy, "sys/projects/shop-2")), ErrorCode::NotFound);
    assert!(parsed(bench.get_as(&cy, "sys/projects/shop").unwrap().data)["members"].is_null());
    let promotion = json!({"person": "ben", "role": "shop:admin"});
    assert_eq!(code(post(&bench, &ben, GRANT, &promotion)), ErrorCode::PermissionDenied);

    assert_invalid(bench.write(REVOKE, &json!({"person": "ben", "role": "shop/prod:write"})));
    assert_invalid(bench.write(REVOKE, &json!({"person": "ben", "roles": "shop/dev:read"})));
    bench.write(REVOKE, &json!({"person": "ben", "role": "shop"})).unwrap();
    assert!(!reads(&bench, &ben, "shop/dev"));
    for name in ["Shop", "shop.dev", "shop*", "+"] {
        assert_invalid(bench.write(&format!("sys/projects/{name}"), &json!({})));
        assert_invalid(bench.write("sys/projects/shop", &json!({"environments": name})));
    }
}

#[test]
fn a_grant_takes_no_write_access_away() {
    let bench = start();
    person(&bench, "ben", &[]);
    bench.write_policy("all", r#"path "secret/*" { capabilities = ["read", "update"] }"#);
    bench.write("identity/entity/name/ben", &json!({"policies": "all"})).unwrap();
    assert_invalid(bench.write(GRANT, &json!({"person": "ben", "role": "shop/dev:read"})));
}

#[test]
fn revoking_an_application_revokes_only_its_tokens() {
    let bench = start();
    let ada = person(&bench, "ada", &["shop:admin"]);
    let send =
        |path, name, role| post(&bench, &ada, path, &json!({"application": name, "role": role}));
    let [ci, other] = ["ci", "ci-2"].map(|name| send(GRANT, name, "shop/dev:read").unwrap());
    let [early, other] = [&ci, &other].map(|grant| log_in(&bench, grant).unwrap());
    assert!(send(GRANT, "ci", "shop/prod:read").unwrap()["secret_id"].is_null());
    let late = log_in(&bench, &ci).unwrap();
    assert!(reads(&bench, &late, "shop/prod"));
    assert_invalid(send(REVOKE, "ci", "shop:write"));
    assert_eq!(send(REVOKE, "ci", "shop/prod:read").unwrap()["revoked_tokens"], 1);
    assert!(!bench.is_valid_token(&late) && bench.is_valid_token(&early));
    send(REVOKE, "ci", "shop/dev:read").unwrap();
    assert!(log_in(&bench, &ci).is_err() && !bench.is_valid_token(&early));
    assert!(reads(&bench, &other, "shop/dev"));
}

#[test]
fn a_later_project_inherits_only_the_secrets() {
    let bench = start();
    let ada = person(&bench, "ada", &["shop:admin", "shop/dev:read"]);
    let ci = bench.write(GRANT, &json!({"application": "ci", "role": "shop:read"})).unwrap();
    let token = log_in(&bench, &ci).unwrap();
    let strays = [
        ("auth/approle/role/stray", "token_policies"),
        ("auth/token/roles/stray", "allowed_policies"),
        ("identity/group/name/stray", "policies"),
    ];
    for (path, field) in strays {
        bench.write(path, &json!({field: "project.shop.prod.read"})).unwrap();
    }
    let deleted = bench.send(&bench.request(Operation::Delete, "sys/projects/shop", b"")).unwrap();
    assert_eq!(deleted.warnings[0].matches("stray").count(), 3);
    assert_eq!(bench.keys("sys/projects"), ["shop-2"]);
    for (path, _) in strays {
        assert_invalid(bench.write("sys/projects/shop", &json!({})));
        bench.delete(path).unwrap();
    }
    let created = bench.write("sys/projects/shop", &json!({})).unwrap();
    assert_eq!(created["kept"], created["environments"]);
    assert!(!reads(&bench, &ada, "shop/dev") && !reads(&bench, &token, "shop/dev"));
    assert!(log_in(&bench, &ci).is_err());

    let early = bench.create_token(&json!({"policies": ["project.web.read"]}));
    assert_invalid(bench.write("sys/projects/web", &json!({})));
    bench.write("sys/projects/web", &json!({"adopt": true})).unwrap();
    assert!(reads(&bench, &early, "web/dev"));
}

#[test]
fn a_grant_keeps_the_changes_that_overtake_it() {
    let bench = start();
    let tokens = [("ada", &["shop:read"][..]), ("ben", &[]), ("cy", &[])]
        .map(|(name, roles)| person(&bench, name, roles));
    let change = |path, name| {
        bench.json_request(Operation::Write, path, &json!({"person": name, "role": "shop:read"}))
    };
    bench.race(vec![change(REVOKE, "ada"), change(GRANT, "ben")]);
    bench.send(&change(GRANT, "cy")).unwrap();
    assert_eq!(tokens.map(|token| reads(&bench, &token, "shop/dev")), [false, true, true]);
}
