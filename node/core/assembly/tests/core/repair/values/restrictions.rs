//! A restore that would widen access, because a restriction is missing.

use std::sync::Arc;

use conclave_core::testing::client_token;
use conclave_mount::testing::Inline;

use super::*;
use crate::cheap_hashes;

const USER: &str = "auth/userpass/users/ada";
const READER: &str = r#"path "secret/*" { capabilities = ["read"] }"#;
/// It also grants, so the repair does not create it.
const LIMITED: &str = r#"path "secret/data/payroll" { capabilities = ["deny"] }
                         path "other/*" { capabilities = ["read"] }"#;

fn split() -> (Bench, Bench) {
    let east = Bench::new().with_engine(Arc::new(cheap_hashes::userpass(Arc::new(Inline))));
    post(&east, "sys/auth/userpass", json!({"type": "userpass"}));
    post(&east, "sys/config/trash", json!({"retention": "7d"}));
    east.write_policy("reader", READER);
    east.write_policy("shared", r#"path "secret/data/legal" { capabilities = ["deny"] }"#);
    let west = east.fork();
    for half in [&east, &west] {
        half.wait_ms(1000);
    }
    (east, west)
}

fn write_secret(bench: &Bench, name: &str) {
    post(bench, &format!("secret/data/{name}"), json!({"data": {"v": 1}}));
}

#[track_caller]
fn assert_misses(bench: &Bench, path: &str, missing: &str) {
    let error = bench.write(&route("restore", path), &json!({"overwrite": true})).unwrap_err();
    assert!(error.message.contains("widen") && error.message.contains(missing), "{error:?}");
    assert!(paths(bench).contains(&path.to_owned()));
}

fn log_in(bench: &Bench, mount: &str) -> Result<String, Error> {
    let login = bench.post(&format!("{mount}/login/ada"), &json!({"password": "p"}))?;
    Ok(client_token(&parsed(login.auth)))
}

#[test]
fn what_a_lost_policy_restricted_waits_for_it() {
    let (east, west) = split();
    east.write_policy("limited", LIMITED);
    post(&east, USER, json!({"password": "p", "token_policies": "reader,limited"}));
    post(&east, "auth/token/roles/ci", json!({"allowed_policies": "reader,limited"}));
    write_secret(&east, "payroll");
    write_secret(&east, "menu");
    west.repair_from(&east);
    let restricted = [USER, "auth/token/roles/ci", "secret/payroll"];
    for path in restricted {
        assert_misses(&west, path, "sys/policies/acl/limited (still a lost value)");
    }
    west.read(USER).unwrap_err();
    for path in ["secret/menu", "sys/policies/acl/limited"].into_iter().chain(restricted) {
        restore(&west, path).unwrap();
    }
    west.get_as(&log_in(&west, "auth/userpass").unwrap(), "secret/data/payroll").unwrap_err();
}

#[test]
fn a_user_waits_for_the_entity_group_and_alias_that_restricted_it() {
    let (east, west) = split();
    post(&east, USER, json!({"password": "p", "token_policies": "reader"}));
    post(&east, "auth/userpass/users/bob", json!({"password": "p", "token_policies": "reader"}));
    let id = east.create("identity/entity", &json!({"name": "ada"}));
    let accessor = east.auth_accessor("userpass");
    let alias = json!({"name": "ada", "canonical_id": id, "mount_accessor": accessor});
    let alias =
        format!("identity/entity-alias/id/{}", east.create("identity/entity-alias", &alias));
    let group = "identity/group/name/contractors";
    post(&east, group, json!({"policies": "shared", "member_entity_ids": [id]}));
    write_secret(&west, "legal");
    west.repair_from(&east);
    restore(&west, "auth/userpass/users/bob").unwrap();
    assert_misses(&west, USER, group);
    restore(&west, "identity/entity/name/ada").unwrap();
    assert_misses(&west, &alias, group);
    restore(&west, group).unwrap();
    assert_misses(&west, USER, &alias);
    restore(&west, &alias).unwrap();
    restore(&west, USER).unwrap();
    let denied = west.get_as(&log_in(&west, "auth/userpass").unwrap(), "secret/data/legal");
    assert_eq!(denied.unwrap_err().code, ErrorCode::PermissionDenied);
}

#[test]
fn a_restriction_that_was_deleted_or_purged_here_needs_an_agreement() {
    let (east, west) = split();
    east.write_policy("limited", LIMITED);
    write_secret(&east, "payroll");
    write_secret(&east, "legal");
    west.delete("sys/policies/acl/shared").unwrap();
    west.repair_from(&east);
    post(&west, &route("purge", "sys/policies/acl/limited"), json!({}));
    assert_misses(&west, "secret/payroll", "sys/policies/acl/limited (purged");
    assert_misses(&west, "secret/legal", "sys/policies/acl/shared (still in the trash");

    let rule = |path| format!("path {path:?} {{ capabilities = [\"create\", \"update\"] }}\n");
    let own = rule("secret/*") + &rule("sys/lost-writes/*");
    west.write_policy("restorer", &own);
    let token = west.create_token(&json!({"policies": ["restorer"]}));
    let body = json!({"allow_wider_access": true});
    let agree = || west.post_as(&token, &route("restore", "secret/legal"), &body);
    assert_eq!(agree().unwrap_err().code, ErrorCode::PermissionDenied);
    west.write_policy("restorer", &(own + &rule("sys/trash/allow-logins/*")));
    assert!(agree().unwrap().warnings.concat().contains("restrictions that are missing"));
    west.read("secret/data/legal").unwrap();
}

#[test]
fn a_mount_is_refused_and_an_auth_method_returns_with_closed_logins() {
    let (east, west) = split();
    east.write_policy("limited", &LIMITED.replace("secret/data", "shop"));
    post(&east, "sys/mounts/shop", json!({"type": "kv"}));
    post(&east, "sys/auth/staff", json!({"type": "userpass"}));
    post(&east, "auth/staff/users/ada", json!({"password": "p", "token_policies": "limited"}));
    west.repair_from(&east);
    assert_misses(&west, "shop", "sys/policies/acl/limited");
    restore(&west, "auth/staff").unwrap();
    assert!(log_in(&west, "auth/staff").unwrap_err().message.contains("logins are closed"));
    restore(&west, "sys/policies/acl/limited").unwrap();
    restore(&west, "shop").unwrap();
    post(&west, "sys/trash/allow-logins/auth/staff", json!({}));
    log_in(&west, "auth/staff").unwrap();
}
