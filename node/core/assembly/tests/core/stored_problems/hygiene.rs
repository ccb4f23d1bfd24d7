//! CAs, old secrets and tokens.

use conclave_core::testing::{Bench, parsed};
use serde_json::{Value, json};

use super::{Listed, NONE, add_old_secrets, bench, listed};

const DAY_S: u64 = 24 * 60 * 60;

fn create_root(bench: &Bench, mount: &str, ttl: &str) -> Value {
    let (namespace, name) = mount.split_at(mount.rfind('/').map_or(0, |slash| slash + 1));
    let settings = json!({"type": "pki", "config": {"max_lease_ttl": "1000d"}});
    bench.write(&format!("{namespace}sys/mounts/{name}"), &settings).unwrap();
    let root = json!({"common_name": "Root", "key_type": "ec", "ttl": ttl});
    bench.write(&format!("{mount}/root/generate/internal"), &root).unwrap()
}

#[test]
fn an_issuer_is_listed_from_a_month_before_its_expiry_until_it_is_retired() {
    let bench = bench();
    let root = create_root(&bench, "team/pki", "40d");
    let issuer = format!("pki/issuer/{}", root["issuer_id"].as_str().unwrap());
    let role = json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"});
    bench.write("team/pki/roles/web", &role).unwrap();
    bench.write("team/pki/issue/web", &json!({"common_name": "web"})).unwrap();
    assert_eq!(listed(&bench, ""), NONE);
    bench.advance_clock_s(38 * DAY_S);
    assert_eq!(listed(&bench, ""), [format!("issuer_expiring team/:{issuer}")]);
    assert_eq!(listed(&bench, "team/dev/"), NONE);
    bench.advance_clock_s(3 * DAY_S);
    assert_eq!(listed(&bench, "team/"), [format!("issuer_expired team/:{issuer}")]);
    let since_ms = Listed::of(&bench, "").get("issuer_expired").since_ms;
    assert_eq!(since_ms, root["expiration"].as_u64().map(|seconds| seconds * 1000));

    bench.write(&format!("team/{issuer}"), &json!({"usage": "crl-signing"})).unwrap();
    assert_eq!(listed(&bench, ""), NONE);
}

#[test]
fn an_issuer_without_a_key_is_listed_only_in_the_chain_of_one_that_issues() {
    let bench = bench();
    let root = create_root(&bench, "other/root", "40d");
    bench.write("team/sys/mounts/pki", &json!({"type": "pki"})).unwrap();
    let import = |pem: &Value| {
        bench.write("team/pki/issuers/import/cert", &json!({"pem_bundle": pem})).unwrap()
    };
    import(&root["certificate"]);
    bench.advance_clock_s(20 * DAY_S);
    assert_eq!(listed(&bench, "team/"), NONE);

    let request = json!({"common_name": "Intermediate", "key_type": "ec"});
    let request = bench.write("team/pki/intermediate/generate/internal", &request).unwrap();
    let request = json!({"csr": request["csr"], "common_name": "Intermediate", "ttl": "10d"});
    import(&bench.write("other/root/root/sign-intermediate", &request).unwrap()["certificate"]);
    assert_eq!(listed(&bench, "team/").len(), 2);
}

#[test]
fn old_secrets_are_counted_by_mount_and_unused_ones_are_not_listed() {
    let bench = bench();
    bench.write("secret/data/unread", &json!({"data": {"password": "old"}})).unwrap();
    bench.advance_clock_s(200 * DAY_S);
    add_old_secrets(&bench, "team/", "kv", 2);
    assert_eq!(listed(&bench, ""), ["old_secret team/:kv/"]);
    assert_eq!(listed(&bench, "other/"), NONE);
    for (name, left) in [("0", 2), ("1", 1)] {
        let detail = Listed::of(&bench, "team/").get("old_secret").detail.clone();
        assert_eq!(detail, format!("secrets that do not meet their max_age: {left}"));
        bench
            .write(&format!("team/kv/data/{name}"), &json!({"data": {"password": "new"}}))
            .unwrap();
    }
    let commits = bench.commits();
    assert_eq!(listed(&bench, ""), NONE);
    assert_eq!(bench.commits(), commits);
}

#[test]
fn the_token_of_a_deleted_user_is_listed_until_it_is_revoked() {
    let bench = bench();
    let password = json!({"password": "correct horse battery"});
    bench.write("team/sys/auth/userpass", &json!({"type": "userpass"})).unwrap();
    bench.write("team/auth/userpass/users/ada", &password).unwrap();
    let auth = parsed(bench.post("team/auth/userpass/login/ada", &password).unwrap().auth);
    assert_eq!(listed(&bench, ""), NONE);
    bench.delete("team/auth/userpass/users/ada").unwrap();
    let accessor = auth["accessor"].as_str().unwrap();
    assert_eq!(listed(&bench, ""), [format!("outliving_token team/:{accessor}")]);
    assert_eq!(listed(&bench, "other/"), NONE);
    bench.write("team/auth/token/revoke-accessor", &json!({"accessor": accessor})).unwrap();
    assert_eq!(listed(&bench, ""), NONE);
}

#[test]
fn only_root_tokens_without_an_end_are_listed_and_few_by_name() {
    let bench = bench();
    let count = || Listed::of(&bench, "").setup().iter().filter(|id| **id == "root_token").count();
    bench.create_token(&json!({"ttl": "1h"}));
    assert_eq!(count(), 1);
    (0..9).for_each(|_| drop(bench.create_token(&json!({}))));
    assert_eq!(count(), 6);
    assert!(Listed::of(&bench, "").get("root_token").detail.ends_with("lists: 5"));
}
