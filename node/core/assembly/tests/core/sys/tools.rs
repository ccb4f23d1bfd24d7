//! `sys/tools` and `sys/decode-token`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::{ErrorCode, Operation};
use serde_json::{Value, json};

#[test]
fn random_bytes_have_the_requested_length_and_format() {
    let bench = Bench::new();
    let random = |path: &str, body| {
        let data = bench.write(&format!("sys/tools/random{path}"), &body).unwrap();
        data["random_bytes"].as_str().unwrap().to_owned()
    };
    assert_eq!(STANDARD.decode(random("", json!({}))).unwrap().len(), 32);
    assert_eq!(hex::decode(random("", json!({"format": "hex", "bytes": "7"}))).unwrap().len(), 7);
    assert_eq!(random("/16", json!({"format": "hex"})).len(), 32);
    assert_eq!(random("/platform", json!({"format": "hex", "bytes": 5})).len(), 10);
    assert_eq!(random("/all/3", json!({"format": "hex"})).len(), 6);
    assert_ne!(random("", json!({})), random("", json!({})));
    for (path, body) in [
        ("/0", json!({})),
        ("/131073", json!({})),
        ("/x", json!({})),
        ("/-1", json!({})),
        ("/other/3", json!({})),
        ("", json!({"source": "other"})),
        ("", json!({"format": "binary"})),
        ("", json!({"bytes": 0})),
    ] {
        let result = bench.write(&format!("sys/tools/random{path}"), &body);
        assert_eq!(code(result), ErrorCode::InvalidRequest, "{path} {body}");
    }
}

/// The expected digests come from other implementations of FIPS 180-4 and FIPS 202.
#[test]
fn digests_match_reference_values() {
    let bench = Bench::new();
    let sum = |path: &str, body| bench.write(&format!("sys/tools/hash{path}"), &body).unwrap();
    let hello = json!({"input": STANDARD.encode("hello vault")});
    let expected = "55e702c93bd83f5dc1eabdc7e0c268b8a7626b2e8008a7b96023192efd40c2a4";
    assert_eq!(sum("", hello.clone())["sum"], expected);
    assert_eq!(
        sum("/sha2-224", hello.clone())["sum"],
        "e2a3ef7fdcbf9bb6b862ab2bcddc99b2decebca260ba60ae4c8d58e0"
    );
    let nothing = json!({"input": "", "algorithm": "sha3-256", "format": "base64"});
    let expected = "p//G+L8e12ZRwUdWoGHWYvWA/03kO0n6gtgKS4D4Q0o=";
    assert_eq!(sum("", nothing)["sum"], expected);
    for (algorithm, bytes) in
        [("sha2-384", 48), ("sha2-512", 64), ("sha3-224", 28), ("sha3-384", 48), ("sha3-512", 64)]
    {
        let sum = sum(&format!("/{algorithm}"), hello.clone());
        assert_eq!(sum["sum"].as_str().unwrap().len(), 2 * bytes, "{algorithm}");
    }
    for body in [
        json!({}),
        json!({"input": "%"}),
        json!({"input": "", "algorithm": "md5"}),
        json!({"input": "", "format": "x"}),
    ] {
        assert_invalid(bench.write("sys/tools/hash", &body));
    }
}

#[test]
fn decoding_a_root_token_needs_no_token() {
    let bench = Bench::new();
    let decode = |body: Value| {
        bench.send(&bench.request_as(None, Operation::Write, "sys/decode-token", &body))
    };
    let response = decode(json!({"encoded_token": "CRQQSg", "otp": "abcd"})).unwrap();
    assert_eq!(response.data.as_deref(), Some(&br#"{"token":"hvs."}"#[..]));
    for body in [
        json!({}),
        json!({"encoded_token": "CRQQSg", "otp": "abc"}),
        json!({"encoded_token": "!", "otp": "a"}),
        json!({"encoded_token": "/////w", "otp": "abcd"}),
        json!({"encoded_token": "A".repeat(2000), "otp": "abcd"}),
    ] {
        assert_invalid(decode(body));
    }
}
