//! Password policies.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::password_policy::TEXT_BYTES_MAX;
use conclave_kernel::{ErrorCode, Operation};
use serde_json::json;

const TEXT: &str = "length = 12\nrule \"charset\" {\n  charset = \"abcdefghijkl\"\n}\n";

#[test]
fn a_policy_is_written_read_used_and_deleted() {
    let bench = Bench::new();
    let path = "sys/policies/password/p";
    let call = |operation, path| bench.call(operation, path, &json!({}));
    assert_eq!(code(call(Operation::List, "sys/policies/password")), ErrorCode::NotFound);
    bench.write(path, &json!({"policy": STANDARD.encode(TEXT)})).unwrap();
    assert_eq!(bench.read(path).unwrap(), json!({"policy": TEXT}));
    let names = call(Operation::List, "sys/policies/password").unwrap();
    assert_eq!(names, json!({"keys": ["p"]}));
    let generate = || bench.read("sys/policies/password/p/generate").unwrap();
    let password = generate()["password"].as_str().unwrap().to_owned();
    assert!(password.len() == 12 && password.chars().all(|c| ('a'..='l').contains(&c)));
    assert_ne!(generate()["password"], password);
    call(Operation::Delete, path).unwrap();
    for path in [path, "sys/policies/password/p/generate"] {
        assert_eq!(code(call(Operation::Read, path)), ErrorCode::NotFound);
    }
}

#[test]
fn a_bad_policy_is_not_stored() {
    let bench = Bench::new();
    let long = "#".repeat(TEXT_BYTES_MAX + 1);
    for policy in [json!(""), json!("length = 8"), json!("{"), json!(5), json!(null), json!(long)] {
        assert_invalid(bench.write("sys/policies/password/p", &json!({"policy": policy})));
    }
    let read = bench.call(Operation::Read, "sys/policies/password/p", &json!({}));
    assert_eq!(code(read), ErrorCode::NotFound);
}

#[test]
fn only_the_platform_is_an_entropy_source() {
    let (bench, path) = (Bench::new(), "sys/policies/password/p");
    assert_invalid(bench.write(path, &json!({"policy": TEXT, "entropy_source": "seal"})));
    let body = json!({"policy": TEXT, "entropy_source": "platform"});
    bench.write(path, &body).unwrap();
    assert_eq!(bench.read(path).unwrap(), body);
}

#[test]
fn a_name_may_have_slashes_and_a_final_period() {
    let bench = Bench::new();
    let names = ["a", "a.", "a/b"];
    for path in names.map(|name| format!("sys/policies/password/{name}")) {
        bench.write(&path, &json!({"policy": TEXT})).unwrap();
        assert_eq!(bench.read(&path).unwrap()["policy"], TEXT);
        assert!(bench.read(&format!("{path}/generate")).unwrap()["password"].is_string());
    }
    let unreadable = bench.write("sys/policies/password/a/generate", &json!({"policy": TEXT}));
    assert_eq!(code(unreadable), ErrorCode::UnsupportedOperation);
    assert_eq!(bench.keys("sys/policies/password"), names);
}
