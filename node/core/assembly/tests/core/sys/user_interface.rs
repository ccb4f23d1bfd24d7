//! The routes below `sys/internal`, which user interfaces and clients use.

use conclave_core::testing::{Bench, assert_invalid, code, parsed};
use conclave_kernel::{ErrorCode, Operation, Token};
use conclave_sys_api::API_VERSION;
use serde_json::json;

#[test]
fn the_resultant_acl_shows_the_callers_rules() {
    let bench = Bench::new();
    let root = bench.read("sys/internal/ui/resultant-acl").unwrap();
    assert_eq!(root, json!({"root": true, "glob_paths": {}, "exact_paths": {}}));
    let rules = "path \"a/*\" { capabilities = [\"read\", \"list\"] }\n\
                     path \"a/b\" { capabilities = [\"deny\"] }\n\
                     path \"a/+/c\" { capabilities = [\"sudo\", \"read\"] }\n\
                     path \"b\" { capabilities = [\"update\"]\n\
                     denied_parameters = { x = [1] }\n required_parameters = [\"y\"] }";
    bench.write_policy("p", rules);
    bench.create_token(&json!({"policies": ["p"], "id": "mine"}));
    let mut request = bench.request(Operation::Read, "sys/internal/ui/resultant-acl", b"");
    request.token = Some(Token::new("mine".into()));
    let shown = parsed(bench.send(&request).unwrap().data);
    assert_eq!(shown["root"], false);
    assert_eq!(shown["glob_paths"]["a/"]["capabilities"], json!(["list", "read"]));
    assert_eq!(shown["exact_paths"]["a/b"]["capabilities"], json!(["deny"]));
    assert_eq!(shown["exact_paths"]["a/+/c"]["capabilities"], json!(["read", "sudo"]));
    let constrained = json!({
        "capabilities": ["update"], "denied_parameters": {"x": [1]}, "required_parameters": ["y"],
    });
    assert_eq!(shown["exact_paths"]["b"], constrained);
    request.token = None;
    assert_eq!(code(bench.send(&request)), ErrorCode::PermissionDenied);
}

#[test]
fn feature_flags_are_public_and_the_version_needs_a_token() {
    let bench = Bench::new();
    let mut flags = bench.request(Operation::Read, "sys/internal/ui/feature-flags", b"");
    flags.token = None;
    let response = bench.send(&flags).unwrap();
    assert_eq!(response.data.as_deref(), Some(&br#"{"feature_flags":[]}"#[..]));
    assert_eq!(bench.read("sys/internal/ui/version").unwrap()["version"], API_VERSION);
    let mut version = bench.request(Operation::Read, "sys/internal/ui/version", b"");
    version.token = None;
    assert_eq!(code(bench.send(&version)), ErrorCode::PermissionDenied);
}

#[test]
fn only_valid_tokens_are_counted() {
    let bench = Bench::new();
    let count = || {
        let counted = bench.read("sys/internal/counters/tokens").unwrap();
        counted["counters"]["service_tokens"]["total"].as_u64().unwrap()
    };
    assert_eq!(count(), 1);
    bench.write("auth/token/create", &json!({"ttl": "10s"})).unwrap();
    bench.write("auth/token/create", &json!({})).unwrap();
    assert_eq!(count(), 3);
    bench.advance_clock_ms(10_000);
    assert_eq!(count(), 2);
}

#[test]
fn the_preflight_check_returns_the_kv_version() {
    let bench = Bench::new();
    for path in ["secret", "secret/app", "secret/data/app"] {
        let mount = bench.read(&format!("sys/internal/ui/mounts/{path}")).unwrap();
        assert_eq!(mount["path"], "secret/");
        assert_eq!(mount["type"], "kv");
        assert_eq!(mount["options"], json!({"version": "2"}));
        assert_eq!(mount["uuid"].as_str().unwrap().len(), 36);
    }
    for path in ["other", "secrets/app"] {
        let error = bench.read(&format!("sys/internal/ui/mounts/{path}")).unwrap_err();
        assert_eq!(error.code, ErrorCode::PermissionDenied);
        assert_eq!(
            error.message,
            format!(
                "preflight capability check returned 403, please ensure client's policies grant \
                 access to path \"{path}/\""
            )
        );
    }
}

/// A login page sends this request without a token.
#[test]
fn visible_mounts_are_listed_without_a_policy_for_the_route() {
    let bench = Bench::new();
    let read = |path: &str, token: Option<Token>| {
        let mut request = bench.request(Operation::Read, path, b"");
        request.token = token;
        bench.send(&request).map(|response| parsed(response.data))
    };
    let all = "sys/internal/ui/mounts";
    assert_eq!(read(all, None).unwrap(), json!({"auth": {}, "secret": {}}));
    bench.write("sys/mounts/open", &json!({"type": "kv", "description": "hello"})).unwrap();
    bench.write("sys/mounts/open/tune", &json!({"listing_visibility": "unauth"})).unwrap();
    let open = json!({"open/": {"description": "hello", "options": null, "type": "kv"}});
    assert_eq!(read(all, None).unwrap(), json!({"auth": {}, "secret": open}));
    assert_eq!(code(read("sys/internal/ui/mounts/open", None)), ErrorCode::PermissionDenied);
    assert_eq!(code(read(all, Some(Token::new("hvs.no".into())))), ErrorCode::PermissionDenied);

    bench.write_policy("p", r#"path "secret/data/x" { capabilities = ["read"] }"#);
    let reader = bench.create_token(&json!({"policies": ["p"], "no_default_policy": true}));
    let token = || Some(Token::new(reader.clone()));
    assert_eq!(read("sys/internal/ui/mounts/secret/x", token()).unwrap()["path"], "secret/");
    let seen = read(all, token()).unwrap()["secret"].clone();
    assert_eq!(seen.as_object().unwrap().keys().collect::<Vec<_>>(), ["open/", "secret/"]);
}

#[test]
fn mounts_are_listed_and_read() {
    let bench = Bench::new();
    let all = bench.read("sys/mounts").unwrap();
    assert_eq!(all["secret/"]["type"], "kv");
    assert_eq!(bench.read("sys/mounts/secret").unwrap(), all["secret/"]);
    let mut effective = all["secret/"].clone();
    for ttl in ["default_lease_ttl", "max_lease_ttl"] {
        effective["config"][ttl] = json!(768 * 3600);
    }
    assert_eq!(bench.read("sys/internal/ui/mounts").unwrap()["secret"]["secret/"], effective);
    assert_invalid(bench.read("sys/mounts/other"));
}
