//! Which changes during an object's absence make its restore need agreement.

use conclave_core::testing::client_token;

use super::*;
use crate::cheap_hashes;

const DENY: &str = r#"path "old/a" { capabilities = ["deny"] }"#;
const READ: &str = r#"path "old/*" { capabilities = ["read"] }"#;
const BEN: &str = "identity/entity/name/ben";

/// Has the secret `old/a`, and `ben` and `cy` as readers of the project `shop`.
fn team() -> Bench {
    let bench = bench();
    let userpass = Arc::new(cheap_hashes::userpass(bench.workers.clone()));
    let bench = bench.with_engine(userpass).with_engine(Arc::new(conclave_auth::AppRole::new()));
    post(&bench, "old/a", json!({"a": 1}));
    post(&bench, "sys/projects/shop", json!({}));
    for name in ["ben", "cy"] {
        post(&bench, &format!("sys/people/{name}/invite"), json!({"roles": "shop:read"}));
    }
    bench.write_policy("no", DENY);
    bench
}

fn delete(bench: &Bench, path: &str) {
    bench.advance_clock_s(1);
    bench.delete(path).unwrap();
    bench.advance_clock_s(1);
}

fn is_refused(bench: &Bench, path: &str) -> bool {
    bench.read(&format!("sys/trash/restore/{path}")).unwrap()["refused"] == true
}

#[test]
fn a_rule_that_was_edited_out_is_missing_until_it_is_written_again() {
    let from =
        |net| READ.replace('}', &format!("\nconditions {{ source_cidrs = [\"{net}\"] }} }}"));
    let (bench, office) = (team(), from("10.0.0.0/8"));
    for (before, after, widens) in [
        (DENY, READ, true),
        (DENY, &DENY.replace("deny", "read"), true),
        (DENY, &format!("{READ}\n{DENY}"), false),
        (&DENY.replace("/a", "/b"), READ, false),
        (&format!("{READ}\n{}", DENY.replace("deny", "update")), READ, true),
        (&office, READ, true),
        (&office, &from("0.0.0.0/0"), true),
        (&office, &format!("{DENY}\n{office}"), false),
    ] {
        bench.write_policy("p", before);
        delete(&bench, "old/a");
        bench.write_policy("p", after);
        assert_eq!(is_refused(&bench, "old/a"), widens, "{before} to {after}");
        bench.write_policy("p", before);
        restore(&bench, "old/a").unwrap();
    }
}

#[test]
fn losing_the_versions_of_a_policy_hides_no_edit() {
    let bench = team();
    delete(&bench, "old/a");
    for _ in 0..60 {
        bench.write_policy("no", READ);
    }
    assert!(is_refused(&bench, "old/a"));
    delete(&bench, "sys/policy/no");
    post(&bench, "sys/trash/purge/sys/policies/acl/no", json!({}));
    assert!(is_refused(&bench, "old/a"));
}

#[test]
fn a_restriction_that_was_taken_off_a_user_or_role_is_missing() {
    let bench = team();
    post(&bench, "sys/auth/apps", json!({"type": "approle"}));
    for object in ["auth/userpass/users/ben", "auth/apps/role/r"] {
        for route in [object.to_owned(), format!("{object}/policies")] {
            post(&bench, object, json!({"token_policies": "a,b,no"}));
            delete(&bench, "old/a");
            post(&bench, &route, json!({"token_policies": "a,no"}));
            assert!(!is_refused(&bench, "old/a"), "{route}");
            post(&bench, &route, json!({"token_policies": "a"}));
            assert!(restore(&bench, "old/a").unwrap_err().message.contains(object));
            post(&bench, "sys/trash/restore/old/a", json!({"allow_wider_access": true}));
        }
    }
}

#[test]
fn a_deleted_project_does_not_return_with_its_namespace() {
    let bench = team();
    post(&bench, "sys/namespaces/n", json!({}));
    post(&bench, "n/sys/projects/shop", json!({}));
    post(&bench, "n/sys/projects/shop/grant", json!({"application": "ci", "role": "shop:read"}));
    delete(&bench, "n/sys/projects/shop");
    delete(&bench, "sys/namespaces/n");
    let restored = restore(&bench, "n").unwrap();
    assert_eq!([&restored["restored"], &restored["missing"]], [&json!([]); 2]);
    assert!(column(&restored["skipped"], "path").contains(&"sys/policies/acl/project.shop.read"));
}

#[test]
fn an_entity_misses_only_what_can_restrict_its_logins_and_tokens() {
    let bench = team();
    delete(&bench, BEN);
    post(&bench, "sys/people/cy/remove", json!({}));
    delete(&bench, "sys/policy/no");
    restore(&bench, BEN).unwrap();

    bench.write_policy("read", READ);
    let body = json!({"password": "password-12345", "token_policies": "read,no"});
    post(&bench, "auth/userpass/users/ben", body);
    let login = bench.post("auth/userpass/login/ben", &json!({"password": "password-12345"}));
    post(&bench, "auth/userpass/users/ben", json!({"token_policies": []}));
    delete(&bench, BEN);
    assert!(is_refused(&bench, BEN));
    post(&bench, "auth/token/revoke", json!({"token": client_token(&parsed(login.unwrap().auth))}));
    restore(&bench, BEN).unwrap();
}

#[test]
fn the_roles_of_a_deleted_project_restricted_writers_but_not_readers() {
    let bench = team();
    delete(&bench, "secret/metadata/shop/prod");
    delete(&bench, "sys/projects/shop");
    for capability in ["list", "update"] {
        token_with(&bench, &[("secret/*", &format!("read {capability}"))]);
        assert_eq!(is_refused(&bench, "secret/shop/prod"), capability == "update");
    }
}
