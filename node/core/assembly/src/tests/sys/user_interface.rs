//! The routes below `sys/internal`, which user interfaces and clients use.

use conclave_kernel::{ErrorCode, Operation, Token};
use conclave_sys_api::API_VERSION;
use serde_json::json;

use crate::testing::{Bench, code, parsed};

#[test]
fn the_resultant_acl_shows_the_callers_rules() {
    let bench = Bench::new();
    let root = bench.read("sys/internal/ui/resultant-acl").unwrap();
    assert_eq!(root, json!({"root": true, "glob_paths": {}, "exact_paths": {}}));
    let rules = "path \"a/*\" { capabilities = [\"read\", \"list\"] }\n\
                     path \"a/b\" { capabilities = [\"deny\"] }\n\
                     path \"a/+/c\" { capabilities = [\"sudo\", \"read\"] }";
    bench.write_policy("p", rules);
    bench.create_token(&json!({"policies": ["p"], "id": "mine"}));
    let mut request = bench.request(Operation::Read, "sys/internal/ui/resultant-acl", b"");
    request.token = Some(Token::new("mine".into()));
    let shown = parsed(bench.send(&request).unwrap().data);
    assert_eq!(shown["root"], false);
    assert_eq!(shown["glob_paths"]["a/"]["capabilities"], json!(["list", "read"]));
    assert_eq!(shown["exact_paths"]["a/b"]["capabilities"], json!(["deny"]));
    assert_eq!(shown["exact_paths"]["a/+/c"]["capabilities"], json!(["read", "sudo"]));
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
