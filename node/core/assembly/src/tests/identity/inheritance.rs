//! A token keeps the restrictions of the tokens that created it.

use conclave_kernel::{Error, ErrorCode, Operation, Response, Token};
use serde_json::{Value, json};

use super::{Town, entity, token};
use crate::testing::code;

const WIDE: &str = r#"
path "secret/*" { capabilities = ["read"] }
path "team/secret/*" { capabilities = ["read"] }
path "auth/token/create*" { capabilities = ["update"] }
path "team/auth/token/create" { capabilities = ["update", "sudo"] }"#;

const OFFICE: &str = r#"capabilities = ["read"]
conditions { source_cidrs = ["192.0.2.0/24"] }"#;

pub(super) const APPROVAL: &str = r#"control_group = { factor "leads" { identity {
group_names = ["leads"]
approvals = 1 } } }"#;

/// Creates the policies `wide` and `guard`, and the secrets that they cover.
fn town() -> Town {
    let town = Town::new();
    town.write("sys/namespaces/team", &json!({})).unwrap();
    let kv = json!({"type": "kv", "options": {"version": "2"}});
    town.write("team/sys/mounts/secret", &kv).unwrap();
    town.write("team/sys/policies/acl/wide", &json!({"policy": WIDE})).unwrap();
    for path in ["secret/data", "team/secret/data"] {
        for name in ["open", "office", "approved", "denied"] {
            town.write(&format!("{path}/{name}"), &json!({"data": {}})).unwrap();
        }
    }
    town.rules("wide", WIDE);
    let guard = ["secret/data", "team/secret/data"].map(|path| {
        format!(
            "path \"{path}/office\" {{ {OFFICE} }}\n\
             path \"{path}/approved\" {{ capabilities = [\"read\"]\n{APPROVAL} }}\n\
             path \"{path}/denied\" {{ capabilities = [\"deny\"] }}\n"
        )
    });
    town.rules("guard", &guard.concat());
    town
}

impl Town {
    fn post_as(&self, auth: &Value, path: &str, body: &Value) -> Result<Response, Error> {
        self.bench.as_token(&token(auth), Operation::Write, path, body)
    }

    fn derive(&self, parent: &Value, path: &str, body: &Value) -> Value {
        serde_json::from_slice(&self.post_as(parent, path, body).unwrap().auth.unwrap()).unwrap()
    }

    fn read_from(&self, address: &str, auth: &Value, path: &str) -> Result<Response, Error> {
        let mut request = self.bench.request(Operation::Read, path, b"");
        request.token = Some(Token::new(token(auth)));
        request.client = address.parse().ok();
        self.bench.send(&request)
    }

    /// The secrets below `path` that a token can read from outside the office network.
    fn readable(&self, auth: &Value, path: &str) -> Vec<&'static str> {
        let gets =
            |name: &&str| match self.read_from("198.51.100.1", auth, &format!("{path}/{name}")) {
                Ok(response) => response.data.is_some(),
                Err(error) => {
                    assert_eq!(error.code, ErrorCode::PermissionDenied, "{name}");
                    false
                }
            };
        ["open", "office", "approved", "denied"].into_iter().filter(gets).collect()
    }
}

#[test]
fn every_derived_token_keeps_the_conditions_and_approvals() {
    let town = town();
    town.write("auth/token/roles/plain", &json!({"orphan": true})).unwrap();
    let role = json!({"allowed_policies": "wide", "allowed_entity_aliases": "*"});
    town.write("auth/token/roles/wide", &role).unwrap();
    let user = town.log_in("u", &json!({"policies": "wide,guard"}));
    let wide = json!({"policies": "wide"});
    let child = town.derive(&user, "auth/token/create", &wide);
    let orphan = town.derive(&user, "auth/token/create-orphan", &wide);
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
        let derived = town.derive(parent, path, body);
        let data = if path.starts_with("team/") { "team/secret/data" } else { "secret/data" };
        assert_eq!(town.readable(&derived, data), expected, "{path} {body}");
        assert_eq!(town.readable(&derived, "team/secret/data"), expected, "{path} {body}");
        let in_office = town.read_from("192.0.2.7", &derived, &format!("{data}/office"));
        assert!(in_office.unwrap().data.is_some(), "{path} {body}");
    }
    town.post_as(&child, "auth/token/renew-self", &json!({})).unwrap();
    assert_eq!(town.readable(&child, "secret/data"), subset);
}

#[test]
fn a_child_cannot_escape_a_narrower_rule() {
    let town = town();
    let create = r#"path "auth/token/create" { capabilities = ["update"] }"#;
    town.rules("writer", &format!(r#"path "secret/*" {{ capabilities = ["update"] }} {create}"#));
    let user = town.log_in("u", &json!({"policies": "writer,narrow"}));
    let children = ["service", "batch"].map(|kind| {
        town.derive(&user, "auth/token/create", &json!({"policies": "writer", "type": kind}))
    });
    for (rule, is_allowed) in [
        (r#"capabilities = ["update"]"#, true),
        ("capabilities = []", false),
        (r#"capabilities = ["read"]"#, false),
        ("capabilities = [\"update\"]\nmin_wrapping_ttl = \"1s\"", false),
        ("capabilities = [\"update\"]\ndenied_parameters = { \"data\" = [] }", false),
    ] {
        town.rules("narrow", &format!(r#"path "secret/data/open" {{ {rule} }}"#));
        for child in &children {
            let written = town.post_as(child, "secret/data/open", &json!({"data": {}}));
            assert_eq!(written.is_ok(), is_allowed, "{rule}");
            town.post_as(child, "secret/data/office", &json!({"data": {}})).unwrap();
        }
    }
    town.rules("narrow", r#"path "secret/data/open" { capabilities = ["read"] }"#);
    let request = json!({"token": token(&children[0]), "path": "secret/data/open"});
    assert_eq!(town.write("sys/capabilities", &request).unwrap()["capabilities"], json!(["deny"]));
}

#[test]
fn an_inherited_approval_can_be_obtained_only_by_the_same_entity() {
    let town = town();
    town.rules("approver", r#"path "sys/control-group/*" { capabilities = ["update"] }"#);
    let lead = town.log_in("lead", &json!({"policies": "approver"}));
    town.make("identity/group", &json!({"name": "leads", "member_entity_ids": entity(&lead)}));
    let user = town.log_in("u", &json!({"policies": "wide,guard"}));
    let child = town.derive(&user, "auth/token/create", &json!({"policies": "wide"}));
    let held = town.read_from("", &child, "secret/data/approved").unwrap().wrap_info.unwrap();
    let held: Value = serde_json::from_slice(&held).unwrap();
    let approval = json!({"accessor": held["accessor"]});
    town.post_as(&lead, "sys/control-group/authorize", &approval).unwrap();
    let unwrapped = town.post_as(&child, "sys/wrapping/unwrap", &json!({"token": held["token"]}));
    assert!(unwrapped.unwrap().data.is_some());

    // Under another entity, the requester could approve the request.
    town.write("auth/token/roles/r", &json!({"allowed_entity_aliases": "*"})).unwrap();
    let other = town.derive(&user, "auth/token/create/r", &json!({"entity_alias": "other"}));
    let refusal = town.read_from("", &other, "secret/data/approved");
    assert_eq!(code(refusal), ErrorCode::PermissionDenied);
}

#[test]
fn an_orphan_keeps_the_restrictions_of_a_deleted_entity() {
    let town = town();
    let user = town.log_in("u", &json!({"policies": "wide"}));
    let path = format!("identity/entity/id/{}", entity(&user));
    town.write(&path, &json!({"policies": "guard"})).unwrap();
    let orphan = town.derive(&user, "auth/token/create-orphan", &json!({}));
    assert_eq!(town.readable(&orphan, "secret/data"), ["open"]);
    town.delete(&path);
    assert_eq!(town.readable(&orphan, "secret/data"), ["open"]);
}

#[test]
fn inherited_rules_follow_policy_changes_and_grant_nothing() {
    let town = town();
    town.rules("later", r#"path "sys/mounts" { capabilities = ["read"] }"#);
    let user = town.log_in("u", &json!({"policies": "wide,later"}));
    let child = town.derive(&user, "auth/token/create", &json!({"policies": "wide"}));
    assert!(town.reads(&child, "open"));
    let rules =
        format!(r#"path "secret/data/open" {{ {OFFICE} }} path "sys/mounts" {{ {OFFICE} }}"#);
    town.rules("later", &rules);
    assert!(!town.reads(&child, "open"));
    town.read_from("192.0.2.7", &user, "sys/mounts").unwrap();
    assert_eq!(
        code(town.read_from("192.0.2.7", &child, "sys/mounts")),
        ErrorCode::PermissionDenied
    );
}

#[test]
fn conditions_are_not_inherited_while_an_older_member_would_ignore_them() {
    let town = town();
    let guarded = town.log_in("u", &json!({"policies": "wide,guard"}));
    let plain = town.log_in("v", &json!({"policies": "wide"}));
    *town.bench.node.feature_level.lock().unwrap() = Some(2);
    let refusal = town.post_as(&guarded, "auth/token/create", &json!({"policies": "wide"}));
    assert_eq!(code(refusal), ErrorCode::InvalidRequest);
    town.derive(&guarded, "auth/token/create", &json!({}));
    town.derive(&plain, "auth/token/create-orphan", &json!({}));
}
