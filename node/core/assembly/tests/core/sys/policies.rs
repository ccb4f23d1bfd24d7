//! ACL policies.

use std::sync::atomic::Ordering;

use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::{ErrorCode, Operation, Token};
use conclave_mount::format_time;
use serde_json::{Value, json};

const READ_X: &str = "path \"secret/data/x\" { capabilities = [\"read\"] }";

#[test]
fn a_policy_may_have_a_name_with_slashes() {
    let bench = Bench::new();
    bench.write("secret/data/x", &json!({"data": {"a": 1}})).unwrap();
    for name in ["team/reader", "team/a/b", "team"] {
        bench.write(&format!("sys/policies/acl/{name}"), &json!({"policy": READ_X})).unwrap();
    }
    let expected = json!(["default", "root", "team", "team/a/b", "team/reader"]);
    assert_eq!(bench.list("sys/policies/acl").unwrap()["keys"], expected);
    assert_eq!(bench.read("sys/policy/team/reader").unwrap()["rules"], READ_X);
    let body = json!({"policies": ["team/reader"], "id": "mine"});
    bench.write("auth/token/create", &body).unwrap();
    let mut request = bench.request(Operation::Read, "secret/data/x", b"");
    request.token = Some(Token::new("mine".into()));
    assert!(bench.send(&request).is_ok());
    bench.delete("sys/policies/acl/team/reader").unwrap();
    assert_eq!(code(bench.send(&request)), ErrorCode::PermissionDenied);
    assert!(bench.read("sys/policies/acl/team").is_ok(), "the others stay");
    let deep = format!("sys/policies/acl/{}", vec!["a"; 17].join("/"));
    assert_invalid(bench.write(&deep, &json!({"policy": READ_X})));
}

/// CVE-2025-5999.
#[test]
fn a_token_cannot_have_an_invalid_policy_name() {
    let bench = Bench::new();
    for name in ["a//b", "/", "../x", "a\u{200b}b", "root\0", &"x".repeat(4000)] {
        let created = bench.write("auth/token/create", &json!({"policies": [name]}));
        assert_eq!(code(created), ErrorCode::InvalidRequest, "{name:?}");
    }
    bench.write("auth/token/create", &json!({"policies": "team/reader, other"})).unwrap();
}

#[test]
fn a_patch_changes_only_the_given_fields_of_an_existing_policy() {
    let bench = Bench::new();
    let path = "sys/policies/acl/p";
    let patch = |body| bench.call(Operation::Patch, path, &body);
    assert_eq!(code(patch(json!({"policy": READ_X}))), ErrorCode::NotFound);
    bench.write(path, &json!({"policy": READ_X})).unwrap();
    patch(json!({"ttl": "1h"})).unwrap();
    let shown = bench.read(path).unwrap();
    assert_eq!((&shown["policy"], &shown["version"]), (&json!(READ_X), &json!(2)));
    assert_eq!(shown["expiration"], "2018-03-22T03:24:26.945Z");
    let other = READ_X.replace("read", "list");
    patch(json!({"policy": other})).unwrap();
    let shown = bench.read(path).unwrap();
    assert_eq!(shown["policy"], other);
    assert!(shown["expiration"].is_string(), "the expiration is kept");
    patch(json!({"expiration": null})).unwrap();
    assert!(bench.read(path).unwrap()["expiration"].is_null(), "null clears the field");
    patch(json!({"expiration": null, "ttl": "1h"})).unwrap();
    assert!(bench.read(path).unwrap()["expiration"].is_string());
    bench.write(path, &json!({"policy": READ_X})).unwrap();
    assert!(bench.read(path).unwrap()["expiration"].is_null(), "a write replaces all fields");
    assert_invalid(patch(json!({"policy": "path {"})));
}

#[test]
fn a_policy_expires_after_its_ttl() {
    let bench = Bench::new();
    bench.write("secret/data/x", &json!({"data": {"a": 1}})).unwrap();
    bench.write("sys/policies/acl/p", &json!({"policy": READ_X, "ttl": "10s"})).unwrap();
    bench.write("auth/token/create", &json!({"policies": ["p"], "id": "mine"})).unwrap();
    let mut request = bench.request(Operation::Read, "secret/data/x", b"");
    request.token = Some(Token::new("mine".into()));
    assert!(bench.send(&request).is_ok());
    bench.advance_clock_ms(10_000);
    assert_eq!(code(bench.send(&request)), ErrorCode::PermissionDenied);
    let read = bench.get("sys/policies/acl/p");
    assert_eq!(code(read), ErrorCode::NotFound);
    for body in [
        json!({"policy": READ_X, "expiration": "2018-01-01T00:00:00Z"}),
        json!({"policy": READ_X, "expiration": "soon"}),
        json!({"policy": READ_X, "ttl": 0}),
        json!({"policy": READ_X, "ttl": 5, "expiration": "2040-01-01T00:00:00Z"}),
    ] {
        assert_invalid(bench.write("sys/policies/acl/p", &body));
    }
}

#[test]
fn policy_writes_support_check_and_set() {
    let bench = Bench::new();
    let write = |mut body: Value| {
        body["policy"] = json!(READ_X);
        bench.write("sys/policies/acl/p", &body)
    };
    assert_eq!(code(write(json!({"cas": 0}))), ErrorCode::CasMismatch);
    assert_eq!(code(write(json!({"cas_required": true}))), ErrorCode::CasMismatch);
    write(json!({"cas": -1, "cas_required": true})).unwrap();
    assert_eq!(code(write(json!({"cas": -1}))), ErrorCode::CasMismatch);
    let error = write(json!({})).unwrap_err();
    assert_eq!(error.message, "check-and-set parameter required for this call");
    let error = write(json!({"cas": 2})).unwrap_err();
    assert_eq!(error.message, "check-and-set parameter did not match the current version");
    write(json!({"cas": "1"})).unwrap();
    write(json!({})).unwrap();
    assert_invalid(write(json!({"cas": "x"})));
}

#[test]
fn every_policy_is_listed_with_its_text() {
    let bench = Bench::new();
    bench.write("sys/policies/acl/a/b", &json!({"policy": READ_X})).unwrap();
    let all = bench.list("sys/policies/detailed/acl").unwrap();
    assert_eq!(all["keys"], json!(["a/b", "default", "root"]));
    let info = &all["key_info"]["a/b"];
    assert_eq!((&info["policy"], &info["version"]), (&json!(READ_X), &json!(1)));
    assert_eq!(all["key_info"]["root"]["policy"], "");
}

#[test]
fn a_policy_expires_at_the_wall_time_that_was_sent() {
    let bench = Bench::new();
    bench.world.wall_behind_ms.store(3_600_000, Ordering::Relaxed);
    let expiration = format_time(bench.kernel().wall_ms() + 60_000);
    let policy = "path \"a\" { capabilities = [\"read\"] }";
    let path = "sys/policies/acl/brief";
    bench.write(path, &json!({"policy": policy, "expiration": expiration})).unwrap();
    assert_eq!(bench.read(path).unwrap()["expiration"], expiration);
    bench.wait_ms(60_000);
    assert_eq!(code(bench.read(path)), ErrorCode::NotFound);
}
