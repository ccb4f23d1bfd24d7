//! Logins, groups and renewals.

use conclave_mount::{EngineError, ErrorCode, Login, Operation};
use conclave_provider::testing::assert_fails;
use conclave_testkit::Slapd;
use serde_json::{Value, json};

use super::{Mount, mount, start};

pub(super) async fn log_in(mount: &mut Mount, user: &str) -> Result<Login, EngineError> {
    let body = json!({"password": Slapd::PASSWORD});
    Ok(*mount.respond(Operation::Write, &format!("login/{user}"), &body).await?.login.unwrap())
}

async fn configured(slapd: &Slapd, changes: &Value) -> Mount {
    let mut mount = mount(crate::auth(), slapd).await;
    mount.write("config", changes).await.unwrap();
    mount
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn names_are_literal_and_failures_look_alike_in_every_mode() {
    let (_files, slapd, mut engine) = start(crate::engine()).await;
    let dn = format!("dn: cn=app,{}\nchangetype: modify\n", Slapd::USERS);
    let lock = dn + "replace: pwdEndTime\npwdEndTime: 20000101000000Z";
    engine.write("role/r", &json!({"creation_ldif": lock, "deletion_ldif": lock})).await.unwrap();
    engine.read("creds/r").await.unwrap();
    for mode in [
        json!({"deny_null_bind": false}),
        json!({"upndomain": "example.org"}),
        json!({"binddn": "", "discoverdn": true, "anonymous_group_search": true}),
        json!({"binddn": ""}),
        json!({"binddn": "", "username_as_alias": true}),
    ] {
        let mut mount = configured(&slapd, &mode).await;
        assert_eq!(log_in(&mut mount, "ALICE").await.unwrap().groups, ["Engineers", "ops"]);
        let odd = log_in(&mut mount, Slapd::ODD_USER).await.unwrap();
        assert_eq!((&*odd.alias, odd.groups), (Slapd::ODD_USER, vec!["R&D, (all)".to_owned()]));
        let wrong = mount.write("login/bob", &json!({"password": "wrong"})).await.unwrap_err();
        assert_eq!(wrong.code, ErrorCode::PermissionDenied);
        for user in ["nobody", "app", "al*", "*)(cn=bob", r"\62ob", "bob\0", "bob ", "ｂob"] {
            let error = log_in(&mut mount, user).await.expect_err(user);
            assert_eq!((error.code, &error.message), (wrong.code, &wrong.message), "{user} {mode}");
        }
        let empty = [json!(""), json!(null), json!("  ")].map(|value| json!({"password": value}));
        for body in empty.iter().chain([&json!({})]) {
            assert_fails(mount.write("login/bob", body).await, "missing password");
        }
    }
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn filters_select_users_and_groups() {
    let (_files, slapd, mut mount) = start(crate::auth()).await;
    for (level, has_groups) in [(5, false), (6, true)] {
        mount.feature_level = level;
        mount.write("config", &json!({"groupfilter": ""})).await.unwrap();
        mount.feature_level = 6;
        mount.write("config", &json!({"token_ttl": 60})).await.unwrap();
        assert_eq!(!log_in(&mut mount, "alice").await.unwrap().groups.is_empty(), has_groups);
    }
    mount.write("config", &json!({"groupfilter": "((cn=*))"})).await.unwrap();
    assert_fails(log_in(&mut mount, "bob").await, "size limit");
    mount.write("config", &json!({"max_page_size": 1, "groupattr": "entryDN"})).await.unwrap();
    assert_eq!(log_in(&mut mount, "bob").await.unwrap().groups, ["Engineers", "R&D, (all)", "ops"]);

    let userfilter = "(&({{.UserAttr}}={{.Username}})(!(cn=bob)))";
    for (mode, prefix) in [
        (json!({"binddn": ""}), ""),
        (json!({"upndomain": "example.org", "enable_samaccountname_login": true}), "sam-"),
    ] {
        let mut mount = configured(&slapd, &mode).await;
        mount.write("config", &json!({"userfilter": userfilter})).await.unwrap();
        assert_eq!(log_in(&mut mount, &format!("{prefix}alice")).await.unwrap().alias, "alice");
        assert_fails(log_in(&mut mount, &format!("{prefix}bob")).await, "invalid username");
    }
    let mut ambiguous = configured(&slapd, &json!({"userfilter": "(cn={{.Username}}*)"})).await;
    assert_fails(log_in(&mut ambiguous, "shared").await, "invalid username");
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn a_renewal_repeats_the_login() {
    let (_files, slapd, mut engine) = start(crate::engine()).await;
    let mut mount = configured(&slapd, &json!({"token_policies": "a"})).await;
    mount.write("groups/Engineers", &json!({"policies": "b"})).await.unwrap();
    mount.write("groups/local", &json!({"policies": ["c"]})).await.unwrap();
    mount.write("users/Alice", &json!({"policies": "d", "groups": "Local,x"})).await.unwrap();
    assert_eq!(mount.read("users/alice").await.unwrap()["groups"], "local,x");
    mount.write("groups/r/d", &json!({})).await.unwrap();
    let listed = mount.call(Operation::List, "groups/", &Value::Null).await.unwrap();
    assert_eq!(listed["keys"], json!(["engineers", "local", "r/d"]));
    let login = log_in(&mut mount, "alice").await.unwrap();
    assert_eq!(login.policies, ["a", "b", "c", "d"]);
    mount.write("users/alice", &json!({})).await.unwrap();
    assert_eq!(mount.renew_login(&login).await.unwrap().fields.policies, ["a", "b"]);
    engine.write("library/s", &json!({"service_account_names": "alice"})).await.unwrap();
    assert_fails(mount.renew_login(&login).await, "invalid username or password");
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn a_second_name_does_not_select_the_alias() {
    let (_files, slapd, mut engine) = start(crate::engine()).await;
    let dn = format!("dn: cn=bob,{}\nchangetype: modify\n", Slapd::USERS);
    let edit = dn + "replace: cn\ncn: alice\ncn: bob";
    engine.write("role/r", &json!({"creation_ldif": edit, "deletion_ldif": edit})).await.unwrap();
    engine.read("creds/r").await.unwrap();
    let mut mount = mount(crate::auth(), &slapd).await;
    assert_fails(log_in(&mut mount, "bob").await, "another entry also has");
    mount.write("config", &json!({"username_as_alias": true})).await.unwrap();
    assert_eq!(log_in(&mut mount, "bob").await.unwrap().alias, "bob");
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn a_user_with_two_addresses_has_one_alias() {
    let (_files, slapd, mut engine) = start(crate::engine()).await;
    let dn = format!("dn: cn=alice,{}\nchangetype: modify\n", Slapd::USERS);
    let edit = dn + "replace: mail\nmail: z*(a)@example.org\nmail: alice@example.org";
    engine.write("role/r", &json!({"creation_ldif": edit, "deletion_ldif": edit})).await.unwrap();
    engine.read("creds/r").await.unwrap();
    for mode in [json!({}), json!({"binddn": "", "discoverdn": true})] {
        let mut mount = configured(&slapd, &mode).await;
        mount.write("config", &json!({"userattr": "mail"})).await.unwrap();
        for address in ["alice@example.org", "z*(a)@example.org"] {
            let login = log_in(&mut mount, address).await.unwrap();
            assert_eq!((&*login.alias, &*login.groups[0]), ("z*(a)@example.org", "Engineers"));
        }
    }
}
