//! A token keeps the restrictions of the tokens that created it.

use conclave_core::testing::{
    Bench, CONTROL_GROUP, LoginBench, assert_invalid, client_token, code, entity_id, parsed,
};
use conclave_kernel::{Error, ErrorCode, Operation, Response, Token};
use serde_json::{Value, json};

const WIDE: &str = r#"
path "secret/*" { capabilities = ["read"] }
path "team/secret/*" { capabilities = ["read"] }
path "auth/token/create*" { capabilities = ["update"] }
path "team/auth/token/create" { capabilities = ["update", "sudo"] }"#;

const OFFICE: &str = r#"capabilities = ["read"]
conditions { source_cidrs = ["192.0.2.0/24"] }"#;

/// Creates the policies `wide` and `guard`, and the secrets that they cover.
fn bench() -> LoginBench {
    let bench = LoginBench::new();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    let kv = json!({"type": "kv", "options": {"version": "2"}});
    bench.write("team/sys/mounts/secret", &kv).unwrap();
    bench.write("team/sys/policies/acl/wide", &json!({"policy": WIDE})).unwrap();
    for path in ["secret/data", "team/secret/data"] {
        for name in ["open", "office", "approved", "denied"] {
            bench.write(&format!("{path}/{name}"), &json!({"data": {}})).unwrap();
        }
    }
    bench.write_policy("wide", WIDE);
    let guard = ["secret/data", "team/secret/data"].map(|path| {
        format!(
            "path \"{path}/office\" {{ {OFFICE} }}\n\
             path \"{path}/approved\" {{ capabilities = [\"read\"]\n{CONTROL_GROUP} }}\n\
             path \"{path}/denied\" {{ capabilities = [\"deny\"] }}\n"
        )
    });
    bench.write_policy("guard", &guard.concat());
    bench
}

fn derive_token(bench: &Bench, parent: &Value, path: &str, body: &Value) -> Value {
    parsed(bench.post_as(&client_token(parent), path, body).unwrap().auth)
}

fn read_from(bench: &Bench, address: &str, auth: &Value, path: &str) -> Result<Response, Error> {
    let mut request = bench.request(Operation::Read, path, b"");
    request.token = Some(Token::new(client_token(auth)));
    request.client = address.parse().ok();
    bench.send(&request)
}

/// The secrets below `path` that a token can read from outside the office network.
fn readable(bench: &Bench, auth: &Value, path: &str) -> Vec<&'static str> {
    let is_readable =
        |name: &&str| match read_from(bench, "198.51.100.1", auth, &format!("{path}/{name}")) {
            Ok(response) => response.data.is_some(),
            Err(error) => {
                assert_eq!(error.code, ErrorCode::PermissionDenied, "{name}");
                false
            }
        };
    ["open", "office", "approved", "denied"].into_iter().filter(is_readable).collect()
}

#[test]
fn every_derived_token_keeps_the_conditions_and_approvals() {
    let bench = bench();
    bench.write("auth/token/roles/plain", &json!({"orphan": true})).unwrap();
    let role = json!({"allowed_policies": "wide", "allowed_entity_aliases": "*"});
    bench.write("auth/token/roles/wide", &role).unwrap();
    let user = bench.log_in("u", &json!({"policies": "wide,guard"}));
    let wide = json!({"policies": "wide"});
    let child = derive_token(&bench, &user, "auth/token/create", &wide);
    let orphan = derive_token(&bench, &user, "auth/token/create-orphan", &wide);
    // A role that lists policies, or sudo, lets the caller grant what its own policies deny.
    let (subset, entitled) = (&["open"][..], &["open", "denied"][..]);
    for (parent, path, body, expected) in [
        (&user, "auth/token/create", &wide, subset),
        (&user, "auth/token/create", &json!({"policies": "wide", "type": "batch"}), subset),
        (&user, "auth/token/create-orphan", &wide, subset),
        (&user, "auth/token/create/plain", &wide, subset),
        (&child, "auth/token/create", &json!({}), subset),
        (&child, "auth/token/create-orphan", &json!({"type": "batch"}), subset),
        (&orphan, "auth/token/create-orphan", &json!({}), subset),
        (&user, "auth/token/create/wide", &json!({}), entitled),
        (&child, "auth/token/create/wide", &json!({"entity_alias": "other"}), entitled),
        (&user, "team/auth/token/create", &wide, entitled),
    ] {
        let derived = derive_token(&bench, parent, path, body);
        let data = if path.starts_with("team/") { "team/secret/data" } else { "secret/data" };
        assert_eq!(readable(&bench, &derived, data), expected, "{path} {body}");
        assert_eq!(readable(&bench, &derived, "team/secret/data"), expected, "{path} {body}");
        let in_office = read_from(&bench, "192.0.2.7", &derived, &format!("{data}/office"));
        assert!(in_office.unwrap().data.is_some(), "{path} {body}");
    }
    bench.post_as(&client_token(&child), "auth/token/renew-self", &json!({})).unwrap();
    assert_eq!(readable(&bench, &child, "secret/data"), subset);
}

#[test]
fn a_child_cannot_escape_a_narrower_rule() {
    let bench = bench();
    let create = r#"path "auth/token/create" { capabilities = ["update"] }"#;
    bench.write_policy(
        "writer",
        &format!(r#"path "secret/*" {{ capabilities = ["update"] }} {create}"#),
    );
    let user = bench.log_in("u", &json!({"policies": "writer,narrow"}));
    let children = ["service", "batch"].map(|kind| {
        derive_token(
            &bench,
            &user,
            "auth/token/create",
            &json!({"policies": "writer", "type": kind}),
        )
    });
    for (rule, is_allowed) in [
        (r#"capabilities = ["update"]"#, true),
        ("capabilities = []", false),
        (r#"capabilities = ["read"]"#, false),
        ("capabilities = [\"update\"]\nmin_wrapping_ttl = \"1s\"", false),
        ("capabilities = [\"update\"]\ndenied_parameters = { \"data\" = [] }", false),
    ] {
        bench.write_policy("narrow", &format!(r#"path "secret/data/open" {{ {rule} }}"#));
        for child in &children {
            let written =
                bench.post_as(&client_token(child), "secret/data/open", &json!({"data": {}}));
            assert_eq!(written.is_ok(), is_allowed, "{rule}");
            bench
                .post_as(&client_token(child), "secret/data/office", &json!({"data": {}}))
                .unwrap();
        }
    }
    bench.write_policy("narrow", r#"path "secret/data/open" { capabilities = ["read"] }"#);
    let request = json!({"token": client_token(&children[0]), "path": "secret/data/open"});
    assert_eq!(bench.write("sys/capabilities", &request).unwrap()["capabilities"], json!(["deny"]));
}

#[test]
fn an_inherited_approval_can_be_obtained_only_by_the_same_entity() {
    let bench = bench();
    bench.write_policy("approver", r#"path "sys/control-group/*" { capabilities = ["update"] }"#);
    let lead = bench.log_in("lead", &json!({"policies": "approver"}));
    bench
        .create("identity/group", &json!({"name": "leads", "member_entity_ids": entity_id(&lead)}));
    let user = bench.log_in("u", &json!({"policies": "wide,guard"}));
    let child = derive_token(&bench, &user, "auth/token/create", &json!({"policies": "wide"}));
    let held = parsed(read_from(&bench, "", &child, "secret/data/approved").unwrap().wrap_info);
    let approval = json!({"accessor": held["accessor"]});
    bench.post_as(&client_token(&lead), "sys/control-group/authorize", &approval).unwrap();
    let unwrapped = bench.post_as(
        &client_token(&child),
        "sys/wrapping/unwrap",
        &json!({"token": held["token"]}),
    );
    assert!(unwrapped.unwrap().data.is_some());

    // Under another entity, the requester could approve the request.
    bench.write("auth/token/roles/r", &json!({"allowed_entity_aliases": "*"})).unwrap();
    let other =
        derive_token(&bench, &user, "auth/token/create/r", &json!({"entity_alias": "other"}));
    let refusal = read_from(&bench, "", &other, "secret/data/approved");
    assert_eq!(code(refusal), ErrorCode::PermissionDenied);
}

#[test]
fn an_orphan_keeps_the_restrictions_of_a_deleted_entity() {
    let bench = bench();
    let user = bench.log_in("u", &json!({"policies": "wide"}));
    let path = format!("identity/entity/id/{}", entity_id(&user));
    bench.write(&path, &json!({"policies": "guard"})).unwrap();
    let orphan = derive_token(&bench, &user, "auth/token/create-orphan", &json!({}));
    assert_eq!(readable(&bench, &orphan, "secret/data"), ["open"]);
    bench.delete(&path).unwrap();
    assert_eq!(readable(&bench, &orphan, "secret/data"), ["open"]);
}

#[test]
fn inherited_rules_follow_policy_changes_and_grant_nothing() {
    let bench = bench();
    bench.write_policy("later", r#"path "sys/mounts" { capabilities = ["read"] }"#);
    let user = bench.log_in("u", &json!({"policies": "wide,later"}));
    let child = derive_token(&bench, &user, "auth/token/create", &json!({"policies": "wide"}));
    assert!(bench.can_read(&child, "open"));
    let rules =
        format!(r#"path "secret/data/open" {{ {OFFICE} }} path "sys/mounts" {{ {OFFICE} }}"#);
    bench.write_policy("later", &rules);
    assert!(!bench.can_read(&child, "open"));
    read_from(&bench, "192.0.2.7", &user, "sys/mounts").unwrap();
    assert_eq!(
        code(read_from(&bench, "192.0.2.7", &child, "sys/mounts")),
        ErrorCode::PermissionDenied
    );
}

#[test]
fn conditions_are_not_inherited_while_an_older_member_would_ignore_them() {
    let bench = bench();
    let guarded = bench.log_in("u", &json!({"policies": "wide,guard"}));
    let plain = bench.log_in("v", &json!({"policies": "wide"}));
    bench.set_feature_level(2);
    let refusal =
        bench.post_as(&client_token(&guarded), "auth/token/create", &json!({"policies": "wide"}));
    assert_invalid(refusal);
    derive_token(&bench, &guarded, "auth/token/create", &json!({}));
    derive_token(&bench, &plain, "auth/token/create-orphan", &json!({}));
}
