//! Namespaces: their isolation, their life cycle, and access from a parent.

mod descendants;
mod many;
mod seals;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_barrier::ledger::LedgerError;
use conclave_core::testing::{Bench, assert_invalid, code, parsed, parsed_or_null};
use conclave_kernel::testing::finish;
use conclave_kernel::{Error, ErrorCode, Operation, Request, Response, Token};
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, Strategy, prop_assert_eq, proptest};
use proptest::sample::subsequence;
use serde_json::{Value, json};

const EVERYTHING: &str =
    r#"path "*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }"#;

/// A caller that sends its requests to one namespace.
struct Tenant<'a> {
    bench: &'a Bench,
    namespace: &'a str,
    token: String,
}

impl<'a> Tenant<'a> {
    /// The cluster's root token, used in a namespace.
    fn root(bench: &'a Bench, namespace: &'a str) -> Self {
        Self { bench, namespace, token: bench.root_token.clone() }
    }

    fn request(&self, operation: Operation, path: &str, body: &Value) -> Request {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut request = self.bench.request(operation, path, body.as_bytes());
        request.namespace = self.namespace.to_owned();
        request.token = Some(Token::new(self.token.clone()));
        request
    }

    fn send(&self, operation: Operation, path: &str, body: &Value) -> Result<Response, Error> {
        self.bench.send(&self.request(operation, path, body))
    }

    fn write(&self, path: &str, body: &Value) -> Result<Value, Error> {
        Ok(parsed_or_null(self.send(Operation::Write, path, body)?.data))
    }

    fn read(&self, path: &str) -> Result<Value, Error> {
        Ok(parsed(self.send(Operation::Read, path, &Value::Null)?.data))
    }

    /// Creates an orphan token in this namespace. Returns the token and its accessor.
    fn make_token(&self, policies: &[&str]) -> (String, String) {
        let body = json!({ "policies": policies, "no_parent": true });
        let created = self.send(Operation::Write, "auth/token/create", &body).unwrap();
        let auth = parsed(created.auth);
        let text = |field: &str| auth[field].as_str().unwrap().to_owned();
        (text("client_token"), text("accessor"))
    }

    fn with(&self, namespace: &'a str, token: &str) -> Self {
        Self { bench: self.bench, namespace, token: token.to_owned() }
    }
}

/// Namespaces `a` and `b`, each with a KV mount and a policy that allows everything.
fn two_tenants() -> Bench {
    let bench = Bench::new();
    for namespace in ["a", "b"] {
        bench.write(&format!("sys/namespaces/{namespace}"), &json!({})).unwrap();
        let tenant = Tenant::root(&bench, namespace);
        tenant.write("sys/mounts/kv", &json!({"type": "kv"})).unwrap();
        tenant.write("sys/policies/acl/all", &json!({"policy": EVERYTHING})).unwrap();
        tenant.write("kv/x", &json!({"of": namespace})).unwrap();
    }
    bench
}

#[test]
fn each_tenant_has_its_own_mounts_and_secrets() {
    let bench = two_tenants();
    for namespace in ["a", "b"] {
        let tenant = Tenant::root(&bench, namespace);
        assert_eq!(tenant.read("kv/x").unwrap()["of"], namespace);
        let by_path = bench.read(&format!("{namespace}/kv/x")).unwrap();
        assert_eq!(by_path["of"], namespace, "a header and a prefix are the same");
        let mounts = tenant.read("sys/mounts").unwrap();
        assert!(mounts.get("secret/").is_none() && mounts.get("kv/").is_some());
    }
    assert_eq!(code(bench.read("kv/x")), ErrorCode::NotFound);
    assert_eq!(code(Tenant::root(&bench, "c").read("kv/x")), ErrorCode::NotFound);
    assert_invalid(Tenant::root(&bench, "a/..").read("kv/x"));
    let listed = bench.list("sys/namespaces").unwrap();
    assert_eq!(listed["keys"], json!(["a/", "b/"]));
}

#[test]
fn a_token_is_valid_only_in_its_namespace_and_its_descendants() {
    let bench = two_tenants();
    let a = Tenant::root(&bench, "a");
    a.write("sys/namespaces/below", &json!({})).unwrap();
    a.write("sys/policies/acl/all", &json!({"policy": EVERYTHING})).unwrap();
    let (token, _) = a.make_token(&["all"]);
    assert_eq!(a.with("a", &token).read("kv/x").unwrap()["of"], "a");
    a.with("a/below", &token).write("sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    a.with("a", &token).write("below/kv/y", &json!({"deep": 1})).unwrap();
    assert_eq!(a.with("a/below", &token).read("kv/y").unwrap()["deep"], 1);
    let own = a.with("a/below", &token).read("auth/token/lookup-self").unwrap();
    assert_eq!(own["namespace_path"], "a/", "the token's own namespace");
    assert_eq!(bench.read("auth/token/lookup-self").unwrap()["namespace_path"], Value::Null);
    for elsewhere in ["", "b"] {
        assert_eq!(code(a.with(elsewhere, &token).read("sys/mounts")), ErrorCode::PermissionDenied);
    }
    let own = |namespace| a.with(namespace, &token).read("auth/token/lookup-self");
    assert_eq!(code(own("b")), ErrorCode::PermissionDenied);
    assert_eq!(own("").unwrap()["namespace_path"], "a/", "a request that names no namespace");
}

#[test]
fn a_policy_covers_namespaces_created_later() {
    let bench = Bench::new();
    bench.write_policy("all", EVERYTHING);
    let root = Tenant::root(&bench, "");
    let admin = root.with("", &root.make_token(&["all"]).0);
    admin.write("sys/namespaces/team", &json!({})).unwrap();
    admin.write("team/sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    assert_eq!(admin.read("sys/internal/ui/namespaces").unwrap()["keys"], json!(["team/"]));
}

#[test]
fn a_token_manages_itself_from_a_child_namespace() {
    let bench = two_tenants();
    let deny = r#"path "b/auth/token/*" { capabilities = ["deny"] }"#;
    bench.write_policy("not-in-b", deny);
    let root = Tenant::root(&bench, "");
    let (token, accessor) = root.make_token(&["default", "not-in-b"]);
    let (in_a, in_b) = (root.with("a", &token), root.with("b", &token));
    assert_eq!(in_a.read("auth/token/lookup-self").unwrap()["accessor"], accessor);
    in_a.write("auth/token/renew-self", &json!({})).unwrap();
    let own = in_a.write("sys/capabilities-self", &json!({"path": "cubbyhole/x"})).unwrap();
    assert_eq!(own["capabilities"], json!(["deny"]), "it gains no other rights there");
    assert_eq!(code(in_a.read("kv/x")), ErrorCode::PermissionDenied);
    assert_eq!(code(in_b.read("auth/token/lookup-self")), ErrorCode::PermissionDenied);
    in_a.write("auth/token/revoke-self", &json!({})).unwrap();
    let revoked = root.with("", &token).read("auth/token/lookup-self").unwrap_err();
    assert_eq!(revoked.message, "permission denied: invalid token");
}

#[test]
fn a_policy_stored_by_the_first_release_does_not_widen_until_it_is_rewritten() {
    let bench = Bench::new();
    let rules = json!({"policy": r#"path "team/*" { capabilities = ["read"] }"#});
    bench.write_old_policy("", "p", rules["policy"].as_str().unwrap());
    let root = Tenant::root(&bench, "");
    let (token, _) = root.make_token(&["p"]);
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    let team = Tenant::root(&bench, "team");
    team.write("sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    team.write("kv/x", &json!({"a": 1})).unwrap();
    for namespace in ["", "team"] {
        let path = if namespace.is_empty() { "team/kv/x" } else { "kv/x" };
        assert_eq!(code(team.with(namespace, &token).read(path)), ErrorCode::PermissionDenied);
    }
    bench.write("sys/policies/acl/p", &rules).unwrap();
    assert_eq!(team.with("", &token).read("team/kv/x").unwrap()["a"], 1, "it was rewritten");
    assert_eq!(team.with("team", &token).read("kv/x").unwrap()["a"], 1);
    let write = team.with("team", &token).write("kv/x", &json!({"a": 2}));
    assert_eq!(code(write), ErrorCode::PermissionDenied);
}

/// Old policies grant nothing in newer namespaces (CVE-2020-10661), but still restrict.
#[test]
fn restrictions_of_an_old_policy_apply_in_namespaces_created_later() {
    let bench = Bench::new();
    let write = |name: &str, path: &str, capability: &str| {
        let policy = format!("path {path:?} {{ capabilities = [{capability:?}] }}");
        bench.write_old_policy("", name, &policy);
    };
    write("guard", "team/kv/top", "deny");
    write("narrow", "team/kv/drop", "create");
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    write("wide", "team/*", "read");
    let team = Tenant::root(&bench, "team");
    team.write("sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    let (token, _) = Tenant::root(&bench, "").make_token(&["guard", "narrow", "wide"]);
    assert_eq!(code(team.with("team", &token).read("kv/other")), ErrorCode::NotFound);
    for path in ["kv/top", "kv/drop"] {
        assert_eq!(code(team.with("team", &token).read(path)), ErrorCode::PermissionDenied);
    }
}

#[test]
fn managing_a_nested_namespace_requires_the_right_in_its_parent() {
    let bench = Bench::new();
    bench.write("sys/namespaces/a", &json!({})).unwrap();
    let root = Tenant::root(&bench, "");
    for (in_parent, is_made) in [("deny", false), ("update", true)] {
        let policy = format!(
            "path \"sys/namespaces/*\" {{ capabilities = [\"update\"] }}\n\
             path \"a/*\" {{ capabilities = [{in_parent:?}] }}"
        );
        bench.write_policy("p", &policy);
        let (token, _) = root.make_token(&["p"]);
        assert_eq!(root.with("", &token).write("sys/namespaces/a/b", &json!({})).is_ok(), is_made);
    }
}

/// The child namespace has its own `default` policy, which the caller does not hold.
#[test]
fn creating_a_token_in_a_child_namespace_requires_sudo() {
    let bench = Bench::new();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    let root = Tenant::root(&bench, "");
    for (capabilities, is_made) in [(json!(["update"]), false), (json!(["update", "sudo"]), true)] {
        let policy = format!("path \"team/auth/token/*\" {{ capabilities = {capabilities} }}");
        bench.write_policy("p", &policy);
        let (token, _) = root.make_token(&["p"]);
        for path in ["auth/token/create", "auth/token/create-orphan"] {
            assert_eq!(
                root.with("team", &token).write(path, &json!({})).is_ok(),
                is_made,
                "{path}"
            );
        }
    }
}

/// CVE-2026-40264 and CVE-2026-14886.
#[test]
fn accessors_and_ids_of_another_namespace_have_no_effect() {
    let bench = two_tenants();
    let (a, b) = (Tenant::root(&bench, "a"), Tenant::root(&bench, "b"));
    let (token, accessor) = b.make_token(&["all"]);
    for path in ["lookup-accessor", "renew-accessor", "revoke-accessor"] {
        let result = a.write(&format!("auth/token/{path}"), &json!({"accessor": accessor}));
        assert_eq!(code(result), ErrorCode::InvalidRequest, "{path}");
    }
    a.write("auth/token/revoke", &json!({"token": token})).unwrap();
    assert!(b.with("b", &token).read("kv/x").is_ok(), "the token is still valid");
    let entity = b.write("identity/entity", &json!({"name": "anna"})).unwrap();
    let id = entity["id"].as_str().unwrap();
    assert_eq!(code(a.read(&format!("identity/entity/id/{id}"))), ErrorCode::NotFound);
    let _ = a.write("identity/entity/batch-delete", &json!({"entity_ids": [id]}));
    let _ = a.send(Operation::Delete, &format!("identity/entity/id/{id}"), &Value::Null);
    assert_eq!(b.read(&format!("identity/entity/id/{id}")).unwrap()["name"], "anna");
}

/// CVE-2026-105820.
#[test]
fn a_policy_name_cannot_traverse_to_another_namespace() {
    let bench = two_tenants();
    let a = Tenant::root(&bench, "a");
    for name in ["../admin", "b/../all", "..%2fall", "/all", "b//all", "."] {
        for (path, field) in [
            ("auth/token/create", "policies"),
            ("auth/token/roles/r", "allowed_policies"),
            ("auth/token/roles/r", "disallowed_policies"),
            ("identity/entity", "policies"),
            ("identity/group", "policies"),
        ] {
            let refused = code(a.write(path, &json!({ field: [name] })));
            assert_eq!(refused, ErrorCode::InvalidRequest, "{name} as {field} of {path}");
        }
    }
}

/// CVE-2026-115366.
#[test]
fn cluster_wide_routes_are_refused_in_child_namespaces() {
    let bench = two_tenants();
    let (token, _) = Tenant::root(&bench, "a").make_token(&["root"]);
    let root_of_a = Tenant { bench: &bench, namespace: "a", token };
    for path in [
        "sys/audit/file",
        "sys/config/cors",
        "sys/quotas/rate-limit/q",
        "sys/rotate",
        "sys/seal",
        "sys/step-down",
        "sys/storage/raft/remove-peer",
    ] {
        assert_eq!(code(root_of_a.write(path, &json!({}))), ErrorCode::InvalidRequest, "{path}");
        assert_eq!(
            code(root_of_a.with("", &root_of_a.token).write(path, &json!({}))),
            ErrorCode::PermissionDenied
        );
    }
    assert!(bench.node.actions.lock().unwrap().is_empty());
}

/// CVE-2023-3775.
#[test]
fn policies_of_the_same_name_apply_only_in_their_own_namespaces() {
    let bench = two_tenants();
    let (a, b) = (Tenant::root(&bench, "a"), Tenant::root(&bench, "b"));
    let (of_a, of_b) = (a.make_token(&["p"]).0, b.make_token(&["p"]).0);
    let allowed = |tenant: &Tenant<'_>, token: &str| {
        tenant.with(tenant.namespace, token).read("kv/x").is_ok()
    };
    let rules = json!({"policy": r#"path "kv/*" { capabilities = ["read"] }"#});
    let denies = json!({"policy": r#"path "kv/*" { capabilities = ["deny"] }"#});
    assert!(!allowed(&a, &of_a) && !allowed(&b, &of_b));
    a.write("sys/policies/acl/p", &rules).unwrap();
    assert!(allowed(&a, &of_a) && !allowed(&b, &of_b));
    b.write("sys/policies/acl/p", &rules).unwrap();
    a.write("sys/policies/acl/p", &denies).unwrap();
    assert!(!allowed(&a, &of_a) && allowed(&b, &of_b));
}

/// A policy on a tenant's own paths, or on paths with the prefix of its sibling `b`.
fn any_policy() -> impl Strategy<Value = Value> {
    let path = r"(b/|\+/)?(\*|kv/\*|kv/x|kv/y|\+/x|sys/\*)";
    let rights = subsequence(vec!["create", "read", "update", "list", "sudo", "deny"], 1..4);
    let rule = (path, rights)
        .prop_map(|(path, rights)| format!("path {path:?} {{ capabilities = {rights:?} }}\n"));
    vec(rule, 1..4).prop_map(|rules| json!({"policy": rules.concat()}))
}

/// The errors of a token's requests in `b`. No request affects the outcome of another.
fn decisions_in_b(bench: &Bench, token: &str) -> [Option<ErrorCode>; 6] {
    let caller = Tenant { bench, namespace: "b", token: token.to_owned() };
    [
        (Operation::Read, "kv/x", Value::Null),
        (Operation::Read, "kv/y", Value::Null),
        (Operation::List, "kv", Value::Null),
        (Operation::Write, "kv/x", json!({"of": "b"})),
        (Operation::Read, "sys/mounts", Value::Null),
        (Operation::Read, "auth/token/lookup-self", Value::Null),
    ]
    .map(|(operation, path, body)| caller.send(operation, path, &body).err().map(|e| e.code))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// CVE-2023-3775. Both tokens have the policies `p` and `q`, and `b` never defines `q`.
    #[test]
    fn no_policy_changes_a_decision_in_a_sibling_namespace(
        own in any_policy(),
        changes in vec(("p|q|default", any_policy()), 1..5),
    ) {
        let bench = two_tenants();
        let (a, b) = (Tenant::root(&bench, "a"), Tenant::root(&bench, "b"));
        b.write("sys/policies/acl/p", &own).unwrap();
        let [of_a, of_b] = [&a, &b].map(|tenant| tenant.make_token(&["p", "q"]).0);
        let before = decisions_in_b(&bench, &of_b);
        for (name, policy) in changes {
            a.write(&format!("sys/policies/acl/{name}"), &policy).unwrap();
            // Makes the node compile the policies of `a`.
            let _ = a.with("a", &of_a).read("kv/x");
            prop_assert_eq!(decisions_in_b(&bench, &of_b), before);
            prop_assert_eq!(decisions_in_b(&bench, &of_a), [Some(ErrorCode::PermissionDenied); 6]);
        }
        a.send(Operation::Delete, "sys/policies/acl/p", &Value::Null).unwrap();
        prop_assert_eq!(decisions_in_b(&bench, &of_b), before);
    }
}

/// A verifier that trusts the whole cluster needs the claim to distinguish tenants.
#[test]
fn identities_and_identity_tokens_include_their_namespace() {
    let bench = two_tenants();
    let id = bench.read("sys/namespaces/a").unwrap()["id"].clone();
    let a = Tenant::root(&bench, "a");
    a.write("auth/token/roles/ci", &json!({"allowed_entity_aliases": ["anna"]})).unwrap();
    let body = json!({"entity_alias": "anna", "policies": ["all"]});
    let created = a.send(Operation::Write, "auth/token/create/ci", &body).unwrap();
    let auth = parsed(created.auth);
    let entity_id = auth["entity_id"].as_str().unwrap();
    let entity = a.read(&format!("identity/entity/id/{entity_id}")).unwrap();
    assert_eq!((&entity["namespace_id"], &entity["aliases"][0]["namespace_id"]), (&id, &id));
    let group = a.write("identity/group", &json!({"name": "ops"})).unwrap();
    let group = a.read(&format!("identity/group/id/{}", group["id"].as_str().unwrap())).unwrap();
    assert_eq!(group["namespace_id"], id);

    let key = json!({"algorithm": "EdDSA", "allowed_client_ids": "*"});
    a.write("identity/oidc/key/k", &key).unwrap();
    a.write("identity/oidc/role/r", &json!({"key": "k"})).unwrap();
    let anna = a.with("a", auth["client_token"].as_str().unwrap());
    let response = anna.read("identity/oidc/token/r").unwrap();
    let claims = response["token"].as_str().unwrap().split('.').nth(1).unwrap();
    let claims: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).unwrap()).unwrap();
    assert_eq!(claims["namespace"], id);
}

#[test]
fn the_ui_lists_the_namespaces_that_the_caller_can_access() {
    let bench = two_tenants();
    let rules = json!({"policy": r#"path "a/kv/*" { capabilities = ["read"] }"#});
    bench.write_old_policy("", "p", rules["policy"].as_str().unwrap());
    let root = Tenant::root(&bench, "");
    let (token, _) = root.make_token(&["p"]);
    let path = "sys/internal/ui/namespaces";
    assert_eq!(root.read(path).unwrap()["keys"], json!(["a/", "b/"]));
    assert_eq!(root.with("", &token).read(path).unwrap()["keys"], json!(["a/"]));
    let mut request = root.request(Operation::Read, path, &Value::Null);
    request.token = None;
    let response = parsed(bench.send(&request).unwrap().data);
    assert_eq!(response, json!({"keys": []}));
}

/// CVE-2023-3774.
#[test]
fn a_failed_commit_leaves_no_partial_namespace_or_mount() {
    let bench = two_tenants();
    let seal = json!({"seal": r#"seal "shamir" { shares = 3 threshold = 2 }"#});
    let kv = json!({"type": "kv"});
    for (path, body) in [
        ("sys/namespaces/c", &json!({})),
        ("sys/namespaces/d", &seal),
        ("a/sys/namespaces/below", &json!({})),
        ("sys/mounts/kv", &kv),
        ("a/sys/mounts/more", &kv),
    ] {
        let rows = bench.ledger.row_count();
        for (fault, expected) in [
            (LedgerError::NotLeader, ErrorCode::NoLeader),
            (LedgerError::Unavailable, ErrorCode::Unavailable),
            (LedgerError::DiskFull, ErrorCode::DiskFull),
        ] {
            bench.fail_next_commit(fault);
            assert_eq!(code(bench.write(path, body)), expected, "{path}");
            assert_eq!(bench.ledger.row_count(), rows, "{path}");
            assert!(bench.read(path).is_err(), "{path}");
        }
        let commits = bench.commits();
        bench.write(path, body).unwrap();
        bench.read(path).unwrap();
        let entries = bench.commits() - commits;
        assert_eq!(entries, 1, "{path} is created by one log entry");
    }
    bench.lose_next_reply();
    assert_eq!(code(bench.write("sys/namespaces/e", &json!({}))), ErrorCode::OutcomeUnknown);
    for namespace in ["c", "d", "a/below", "e"] {
        Tenant::root(&bench, namespace).write("sys/mounts/kv", &kv).unwrap();
    }
}

#[test]
fn a_locked_namespace_refuses_requests_until_it_is_unlocked() {
    let bench = two_tenants();
    let a = Tenant::root(&bench, "a");
    let (token, _) = a.make_token(&["all"]);
    let locked = bench.write("sys/namespaces/api-lock/lock/a", &json!({})).unwrap();
    let tenant = a.with("a", &token);
    let refused = tenant.read("kv/x").unwrap_err();
    assert_eq!(refused.code, ErrorCode::Sealed);
    assert!(refused.message.contains(r#""a/" must be unlocked"#), "{}", refused.message);
    assert!(Tenant::root(&bench, "b").read("kv/x").is_ok());
    let unlock =
        |key: &str| tenant.write("sys/namespaces/api-lock/unlock", &json!({ "unlock_key": key }));
    assert_invalid(unlock("wrong"));
    unlock(locked["unlock_key"].as_str().unwrap()).unwrap();
    assert!(tenant.read("kv/x").is_ok());
}

/// CVE-2026-42186.
#[test]
fn a_deleted_namespace_leaves_no_rows() {
    let bench = two_tenants();
    let a = Tenant::root(&bench, "a");
    let (token, _) = a.make_token(&["all"]);
    for number in 0..600 {
        a.write(&format!("kv/many/{number}"), &json!({"n": number})).unwrap();
    }
    let id = bench.read("sys/namespaces/a").unwrap()["id"].as_str().unwrap().to_owned();
    let id = hex::decode(id).unwrap();
    assert!(bench.ledger.count_below(&id) > 600);
    bench.delete("sys/namespaces/a").unwrap();
    assert_eq!(code(a.read("kv/x")), ErrorCode::NotFound, "immediately");
    assert_eq!(code(a.with("a", &token).read("kv/x")), ErrorCode::PermissionDenied);
    // Each round runs on a new leader.
    for _ in 0..8 {
        finish(bench.peer().maintain()).unwrap();
    }
    assert_eq!(bench.ledger.count_below(&id), 0);
    assert_eq!(Tenant::root(&bench, "b").read("kv/x").unwrap()["of"], "b");
    bench.write("sys/namespaces/a", &json!({})).unwrap();
    assert!(a.read("sys/mounts").unwrap().get("kv/").is_none(), "the new namespace is empty");
    assert_eq!(code(a.with("a", &token).read("sys/mounts")), ErrorCode::PermissionDenied);
}

#[test]
fn a_namespace_needs_an_unused_name_and_an_existing_parent() {
    let bench = two_tenants();
    for (path, part) in [
        ("sys/namespaces/secret", "already in use"),
        ("sys/namespaces/sys", "reserved"),
        ("sys/namespaces/root", "reserved"),
        ("sys/namespaces/no/such", "create the parent first"),
    ] {
        let error = bench.write(path, &json!({})).unwrap_err();
        assert!(error.message.contains(part), "{path}: {}", error.message);
    }
    let mount = bench.write("sys/mounts/a", &json!({"type": "kv"})).unwrap_err();
    assert!(mount.message.contains("already in use"), "{}", mount.message);
    bench.write("sys/namespaces/a/b", &json!({"custom_metadata": {"k": "v"}})).unwrap();
    let shown = Tenant::root(&bench, "a").read("sys/namespaces/b").unwrap();
    assert_eq!((&shown["path"], &shown["custom_metadata"]["k"]), (&json!("a/b/"), &json!("v")));
    let taken = bench.delete("sys/namespaces/a").unwrap_err();
    assert!(taken.message.contains("a/b/"), "{}", taken.message);
}

#[test]
fn a_deny_rule_with_capitals_applies_in_a_child_namespace() {
    let bench = Bench::new();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    Tenant::root(&bench, "team")
        .write("sys/policies/acl/admin", &json!({"policy": EVERYTHING}))
        .unwrap();
    for (denied, is_read) in [
        ("team/sys/policies/acl/Admin", false),
        ("+/sys/policies/acl/Ad*", false),
        ("team/sys/policies/acl/Other", true),
    ] {
        let rules = format!("{EVERYTHING}\npath \"{denied}\" {{ capabilities = [\"deny\"] }}")
            .replacen('*', "+/*", 1);
        bench.write_policy("above", &rules);
        let (token, _) = Tenant::root(&bench, "").make_token(&["above"]);
        let read =
            Tenant { bench: &bench, namespace: "team", token }.read("sys/policies/acl/Admin");
        assert_eq!(read.is_ok(), is_read, "{denied}");
    }
}

#[test]
fn a_token_is_renewed_with_the_limits_of_its_own_namespace() {
    let bench = Bench::new();
    bench.write("sys/namespaces/team", &json!({})).unwrap();
    bench.write("sys/auth/token/tune", &json!({"max_lease_ttl": "1h"})).unwrap();
    bench
        .write("sys/policies/acl/above", &json!({"policy": EVERYTHING.replace('*', "team/*")}))
        .unwrap();
    let (token, _) = Tenant::root(&bench, "").make_token(&["above"]);
    let below = Tenant { bench: &bench, namespace: "team", token };
    let renewed =
        below.send(Operation::Write, "auth/token/renew-self", &json!({"increment": "9h"}));
    let auth = parsed(renewed.unwrap().auth);
    assert_eq!(auth["lease_duration"], 3600);
}
