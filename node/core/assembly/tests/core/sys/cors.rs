//! The CORS configuration.

use conclave_core::testing::{Bench, assert_invalid};
use conclave_kernel::ErrorCode;
use conclave_sys_api::{ORIGINS_MAX, STANDARD_HEADERS};
use serde_json::json;

const PATH: &str = "sys/config/cors";

#[test]
fn rules_are_written_read_applied_and_removed() {
    let bench = Bench::new();
    assert_eq!(bench.read(PATH).unwrap(), json!({"enabled": false}));
    assert!(!bench.core.cors().are_enabled() && !bench.core.cors().allows("https://a"));
    let rules = json!({
        "allowed_origins": "https://a, https://b",
        "allowed_headers": ["X-Own", "x-vault-token"],
    });
    bench.write(PATH, &rules).unwrap();
    let shown = bench.read(PATH).unwrap();
    assert_eq!(shown["enabled"], true);
    assert_eq!(shown["allowed_origins"], json!(["https://a", "https://b"]));
    let headers = shown["allowed_headers"].as_array().unwrap();
    assert_eq!(
        headers[9..],
        ["X-Vault-Token", "X-Own", "x-vault-token"],
        "Vault's, then as written"
    );
    let rules = bench.core.cors();
    assert!(rules.allows("https://a") && rules.allows("https://b"));
    for other in ["https://c", "https://a.example", "null", "", "*"] {
        assert!(!rules.allows(other), "{other}");
    }
    assert_eq!(rules.allowed_headers().len(), STANDARD_HEADERS.len() + 1, "no duplicates");
    assert!(bench.peer().cors().allows("https://a"), "every node has them");
    bench.delete(PATH).unwrap();
    assert!(!bench.core.cors().are_enabled() && !bench.peer().cors().allows("https://a"));
    assert_eq!(bench.read(PATH).unwrap(), json!({"enabled": false}));
}

#[test]
fn the_wildcard_origin_allows_all_until_cors_is_disabled() {
    let bench = Bench::new();
    bench.write(PATH, &json!({"allowed_origins": "*"})).unwrap();
    assert!(bench.core.cors().allows("https://anything.example"));
    bench.write(PATH, &json!({"enable": false})).unwrap();
    assert!(!bench.core.cors().allows("https://anything.example"));
}

#[test]
fn invalid_rules_are_refused() {
    let bench = Bench::new();
    for (body, message) in [
        (json!({}), "at least one origin"),
        (json!({"allowed_origins": []}), "at least one origin"),
        (json!({"allowed_origins": ["*", "https://a"]}), "must be the only value"),
        (json!({"allowed_origins": ["https://a\r\nx: y"]}), "in the form https://"),
        (json!({"allowed_origins": ["x".repeat(513)]}), "in the form https://"),
        (json!({"allowed_origins": "*", "allowed_headers": ["a b"]}), "letters, digits"),
        (json!({"allowed_origins": "*", "allowed_headers": ["a\r\nb"]}), "letters, digits"),
        (json!({"allowed_origins": {"a": 1}}), ""),
    ] {
        let error = bench.write(PATH, &body).unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidRequest, "{body}");
        assert!(error.message.contains(message), "{body}: {}", error.message);
    }
    let many: Vec<_> = (0..=ORIGINS_MAX).map(|n| format!("https://{n}")).collect();
    let result = bench.write(PATH, &json!({"allowed_origins": many}));
    assert_invalid(result);
    assert!(!bench.core.cors().are_enabled());
}
