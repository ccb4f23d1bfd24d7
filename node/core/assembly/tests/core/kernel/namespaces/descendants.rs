//! A request about a descendant namespace is authorized as it would be inside that namespace.

use conclave_core::testing::{Bench, code, parsed};
use conclave_kernel::{ErrorCode, Operation};
use serde_json::{Value, json};

use super::{EVERYTHING, Tenant, two_tenants};

/// Stores a policy in the first release's format, which does not cover namespaces created later.
fn write_policy(bench: &Bench, name: &str, text: &str) {
    bench.write_old_policy("", name, text);
}

fn create_namespaces(bench: &Bench, paths: &[&str]) {
    for path in paths {
        bench.write(&format!("sys/namespaces/{path}"), &json!({})).unwrap();
    }
}

/// A caller from the root namespace with these policies.
fn root_caller<'a>(bench: &'a Bench, policies: &[&str]) -> Tenant<'a> {
    let (token, _) = Tenant::root(bench, "").make_token(policies);
    Tenant { bench, namespace: "", token }
}

#[test]
fn a_lock_covers_descendants_until_it_is_released() {
    let bench = Bench::new();
    create_namespaces(&bench, &["a", "a/b", "a/b/c"]);
    let post = |path: &str| bench.write(&format!("sys/namespaces/{path}"), &json!({}));
    post("api-lock/lock/a/b/c").unwrap();
    post("api-lock/lock/a").unwrap();
    for (operation, path, body) in [
        (Operation::Write, "a/new", json!({})),
        (Operation::Write, "a/b/new", json!({})),
        (Operation::Read, "a/b", Value::Null),
        (Operation::Patch, "a/b", json!({})),
        (Operation::Delete, "a/b/c", Value::Null),
        (Operation::Write, "a/b/seal", json!({})),
        (Operation::Write, "api-lock/lock/a/b", json!({})),
    ] {
        let refused = bench.call(operation, &format!("sys/namespaces/{path}"), &body);
        assert_eq!(code(refused), ErrorCode::Sealed, "{path}");
    }
    assert_eq!(bench.read("sys/namespaces/a").unwrap()["locked"], true);
    post("api-lock/unlock/a/b/c").unwrap();
    post("api-lock/unlock/a").unwrap();
    post("a/b/c/new").unwrap();
}

#[test]
fn locking_a_nested_namespace_requires_the_right_in_its_parent() {
    let bench = Bench::new();
    write_policy(&bench, "older", EVERYTHING);
    create_namespaces(&bench, &["a", "a/b"]);
    write_policy(&bench, "all", EVERYTHING);
    write_policy(&bench, "guard", r#"path "a/*" { capabilities = ["deny"] }"#);
    let refused = [root_caller(&bench, &["all", "guard"]), root_caller(&bench, &["older"])];
    let mut body = json!({});
    for verb in ["lock", "unlock"] {
        let path = format!("sys/namespaces/api-lock/{verb}/a/b");
        for caller in &refused {
            assert_eq!(code(caller.write(&path, &body)), ErrorCode::PermissionDenied, "{verb}");
        }
        body = root_caller(&bench, &["all"]).write(&path, &body).unwrap();
    }
}

#[test]
fn explanations_and_capabilities_agree_with_the_decision() {
    let bench = Bench::new();
    let rules = r#"path "team/*" { capabilities = ["read"] }"#;
    write_policy(&bench, "older", rules);
    create_namespaces(&bench, &["team"]);
    write_policy(&bench, "newer", rules);
    let path = "team/sys/mounts";
    for (policy, is_allowed, capability) in [("older", false, "deny"), ("newer", true, "read")] {
        let caller = root_caller(&bench, &[policy]);
        assert_eq!(caller.read(path).is_ok(), is_allowed, "{policy}");
        let of_token = json!({"token": caller.token, "path": path});
        for body in [&of_token, &json!({"policies": [policy], "path": path})] {
            let data = bench.write("sys/policies/explain", body).unwrap();
            assert_eq!((&data["allowed"], &data["path"]), (&json!(is_allowed), &json!(path)));
        }
        let own = caller.write("sys/capabilities-self", &json!({"path": path}));
        for result in [own, bench.write("sys/capabilities", &of_token)] {
            assert_eq!(result.unwrap()[path], json!([capability]), "{policy}");
        }
    }
}

#[test]
fn descendants_of_a_locked_namespace_are_not_listed() {
    let bench = Bench::new();
    create_namespaces(&bench, &["a", "a/b", "a/b/c", "d", "d/e"]);
    let post = |path: &str| bench.write(&format!("sys/namespaces/api-lock/{path}"), &json!({}));
    let listed = || {
        let scanned = bench.call(Operation::Scan, "sys/namespaces", &Value::Null).unwrap();
        assert_eq!(bench.read("sys/internal/ui/namespaces").unwrap()["keys"], scanned["keys"]);
        scanned["keys"].clone()
    };
    post("lock/a/b").unwrap();
    post("lock/a").unwrap();
    assert_eq!(listed(), json!(["a/", "d/", "d/e/"]));
    post("unlock/a").unwrap();
    assert_eq!(listed(), json!(["a/", "a/b/", "d/", "d/e/"]));
}

#[test]
fn a_scan_omits_namespaces_whose_own_path_is_denied() {
    let bench = Bench::new();
    let guard = r#"path "a/*" { capabilities = ["deny"] }
        path "d/e/sys/namespaces/f" { capabilities = ["deny"] }"#;
    write_policy(&bench, "guard", guard);
    create_namespaces(&bench, &["a", "a/b", "a/b/c", "d", "d/e", "d/e/f"]);
    write_policy(&bench, "all", r#"path "*" { capabilities = ["read", "list", "scan"] }"#);
    let scan = |caller: &Tenant<'_>| -> Value {
        let response = caller.send(Operation::Scan, "sys/namespaces", &Value::Null).unwrap();
        parsed(response.data)
    };
    let all = scan(&root_caller(&bench, &["all"]));
    assert_eq!(all["keys"], json!(["a/", "a/b/", "a/b/c/", "d/", "d/e/", "d/e/f/"]));
    let caller = root_caller(&bench, &["all", "guard"]);
    let scanned = scan(&caller);
    assert_eq!(scanned["keys"], json!(["a/", "d/", "d/e/"]));
    for path in ["a", "a/b", "a/b/c", "d", "d/e", "d/e/f"] {
        let is_shown = scanned["key_info"].get(format!("{path}/")).is_some();
        assert_eq!(caller.read(&format!("sys/namespaces/{path}")).is_ok(), is_shown, "{path}");
    }
    assert_eq!(scan(&caller.with("d", &caller.token))["keys"], json!(["e/"]));
}

#[test]
fn the_ui_lists_no_namespace_that_is_newer_than_the_policy() {
    let bench = Bench::new();
    write_policy(&bench, "first", EVERYTHING);
    create_namespaces(&bench, &["b"]);
    write_policy(&bench, "second", EVERYTHING);
    create_namespaces(&bench, &["a", "b/c", "b/d"]);
    write_policy(&bench, "third", r#"path "b/c/sys/mounts" { capabilities = ["read"] }"#);
    let list = |caller: &Tenant<'_>| caller.read("sys/internal/ui/namespaces").unwrap();
    assert_eq!(list(&root_caller(&bench, &["first"]))["keys"], json!([]));
    assert_eq!(list(&root_caller(&bench, &["second"]))["keys"], json!(["b/"]));
    let caller = root_caller(&bench, &["first", "second", "third"]);
    assert_eq!(list(&caller)["keys"], json!(["b/", "b/c/"]));
    assert_eq!(list(&caller.with("b", &caller.token))["keys"], json!(["c/"]));
    for (namespace, is_allowed) in [("a", false), ("b", true), ("b/c", true), ("b/d", false)] {
        let read = caller.read(&format!("{namespace}/sys/mounts"));
        assert_eq!(read.is_ok(), is_allowed, "{namespace}");
    }
}

/// `default` is rewritten too, so that no policy is older than `a` and `b`.
#[test]
fn the_ui_lists_namespaces_that_are_older_than_every_policy() {
    let bench = Bench::new();
    create_namespaces(&bench, &["a", "b"]);
    write_policy(&bench, "default", r#"path "sys/mounts" { capabilities = ["read"] }"#);
    let rules = r#"path "a/*" { capabilities = ["read"] }
        path "c/*" { capabilities = ["read"] }"#;
    write_policy(&bench, "some", rules);
    create_namespaces(&bench, &["c"]);
    let response = root_caller(&bench, &["some"]).read("sys/internal/ui/namespaces").unwrap();
    assert_eq!(response["keys"], json!(["a/"]));
    assert_eq!(
        bench.read("sys/internal/ui/namespaces").unwrap()["keys"],
        json!(["a/", "b/", "c/"])
    );
}

/// The token belongs to `a`, so its rules are relative to that namespace.
#[test]
fn the_resultant_acl_has_no_rights_in_a_namespace_that_is_newer_than_the_policy() {
    let bench = Bench::new();
    create_namespaces(&bench, &["a"]);
    let a = Tenant::root(&bench, "a");
    let write = |name: &str, paths: &[&str], capability: &str| {
        let rule = |path: &&str| format!("path {path:?} {{ capabilities = [{capability:?}] }}\n");
        let policy: String = paths.iter().map(rule).collect();
        bench.write_old_policy("a/", name, &policy);
    };
    write("older", &["kv/*", "team/*", "team/kv/*"], "update");
    create_namespaces(&bench, &["a/team"]);
    write("newer", &["team/kv/*"], "read");
    let (token, _) = a.make_token(&["older", "newer"]);
    let response = a.with("a", &token).read("sys/internal/ui/resultant-acl").unwrap();
    for (path, capability) in [("kv/", "update"), ("team/", "deny"), ("team/kv/", "read")] {
        assert_eq!(response["glob_paths"][path]["capabilities"], json!([capability]), "{path}");
    }
    let own = &response["exact_paths"]["auth/token/renew-self"];
    assert_eq!(own["capabilities"], json!(["update"]), "`default` is older than its namespace");
}

#[test]
fn the_ui_refuses_to_evaluate_many_rules_of_different_ages() {
    let bench = Bench::new();
    let names: Vec<_> = (0..9).map(|number| format!("n{number}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    for name in &names {
        let rule = |number| format!("path \"{name}/{number}\" {{ capabilities = [\"read\"] }}\n");
        write_policy(&bench, name, &(0..1_000).map(rule).collect::<String>());
        create_namespaces(&bench, &[name]);
    }
    let list = |names| root_caller(&bench, names).read("sys/internal/ui/namespaces");
    assert_eq!(list(&names[..3]).unwrap()["keys"], json!([]));
    let refused = list(&names).unwrap_err();
    assert_eq!(refused.code, ErrorCode::TooLarge);
    assert!(refused.message.contains("too many rules"), "{}", refused.message);
}

#[test]
fn the_mount_of_a_path_is_found_in_the_namespace_that_the_path_names() {
    let bench = two_tenants();
    let mount_of =
        |caller: &Tenant<'_>, path| caller.read(&format!("sys/internal/ui/mounts/{path}"));
    let (root, in_a) = (Tenant::root(&bench, ""), Tenant::root(&bench, "a"));
    let of_a = root.with("", &in_a.make_token(&["all"]).0);
    write_policy(&bench, "reader", r#"path "a/kv/x" { capabilities = ["read"] }"#);
    let reader = root_caller(&bench, &["reader"]);
    for caller in [&root, &of_a, &reader] {
        let response = mount_of(caller, "a/kv/x").unwrap();
        assert_eq!((&response["path"], &response["type"]), (&json!("a/kv/"), &json!("kv")));
    }
    assert_eq!(mount_of(&root, "a/auth/token/x").unwrap()["path"], "a/auth/token/");
    assert_eq!(mount_of(&in_a, "kv/x").unwrap()["path"], "kv/");

    write_policy(&bench, "older", EVERYTHING);
    create_namespaces(&bench, &["c"]);
    Tenant::root(&bench, "c").write("sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    let older = root_caller(&bench, &["older"]);
    for (caller, path) in [
        (&root, "a"),
        (&root, "a/secret/x"),
        (&in_a, "b/kv/x"),
        (&of_a, "b/kv/x"),
        (&reader, "b/kv/x"),
        (&older, "c/kv/x"),
    ] {
        assert_eq!(code(mount_of(caller, path)), ErrorCode::PermissionDenied, "{path}");
    }
    bench.write("sys/namespaces/api-lock/lock/a", &json!({})).unwrap();
    assert_eq!(code(mount_of(&root, "a/kv/x")), ErrorCode::Sealed);
}

#[test]
fn a_template_that_exceeds_the_path_limit_in_lower_case_still_compiles() {
    let bench = two_tenants();
    // Each `İ` has two bytes, and three in lower case.
    let path = format!("a/sys/policies/acl/{}{{{{identity.entity.id}}}}", "İ".repeat(1500));
    write_policy(&bench, "long", &format!("{EVERYTHING}\npath {path:?} {{ policy = \"deny\" }}"));
    assert_eq!(root_caller(&bench, &["long"]).read("a/kv/x").unwrap()["of"], "a");
}
