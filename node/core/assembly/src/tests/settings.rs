//! System-wide settings from the configuration file.

use std::time::Duration;

use conclave_kernel::request::{Wrap, WrapFormat};
use conclave_kernel::{ErrorCode, Operation, Settings};
use serde_json::{Value, json};

use super::leases::desk;
use super::tokens::text;
use crate::testing::{Bench, code};

const HOUR_S: u64 = 3600;

fn lifetimes(default_hours: u64, max_hours: u64) -> Settings {
    Settings {
        default_lease_ttl: Duration::from_hours(default_hours),
        max_lease_ttl: Duration::from_hours(max_hours),
        ..Settings::default()
    }
}

#[test]
fn tokens_and_mounts_follow_the_system_lifetimes() {
    let bench = Bench::new().with_settings(lifetimes(1, 2));
    let ttl_s = |ttl: &str| {
        let body = json!({"policies": ["default"], "ttl": ttl});
        bench.make(&bench.root(), &body)["lease_duration"].clone()
    };
    assert_eq!([ttl_s("0"), ttl_s("100h")], [HOUR_S, 2 * HOUR_S]);
    let tuning = bench.read("sys/mounts/secret/tune").unwrap();
    assert_eq!([&tuning["default_lease_ttl"], &tuning["max_lease_ttl"]], [HOUR_S, 2 * HOUR_S]);

    let mut request = bench.request(Operation::Read, "sys/mounts", b"");
    request.wrap = Some(Wrap { ttl_ms: 100 * HOUR_S * 1000, format: WrapFormat::Token });
    let wrapped = bench.send(&request).unwrap().wrap_info.unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&wrapped).unwrap()["ttl"], 2 * HOUR_S);

    bench.write("sys/auth/token/tune", &json!({"max_lease_ttl": "5h"})).unwrap();
    assert_eq!(ttl_s("100h"), 5 * HOUR_S, "a mount overrides the system");
}

#[test]
fn a_lowered_maximum_caps_the_renewal_of_an_existing_token() {
    let bench = Bench::new();
    let made = bench.make(&bench.root(), &json!({"policies": ["default"]}));
    let bench = bench.with_settings(lifetimes(0, 2));
    let (path, body) = ("auth/token/renew-self", json!({"increment": "100h"}));
    let renewed =
        bench.as_token(&text(&made), Operation::Write, path, &body).unwrap().auth.unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&renewed).unwrap()["lease_duration"], 2 * HOUR_S);
}

#[test]
fn a_role_creates_root_tokens_only_in_development_mode_and_only_for_root() {
    let bench = Bench::new();
    bench.write("auth/token/roles/any", &json!({"allowed_policies": "root"})).unwrap();
    let policy = json!({"policy": r#"path "auth/token/*" { capabilities = ["update"] }"#});
    bench.write("sys/policies/acl/tokens", &policy).unwrap();
    let path = "auth/token/create/any";
    assert_eq!(code(bench.write(path, &json!({}))), ErrorCode::InvalidRequest);

    let bench = bench.with_settings(Settings { development: true, ..Settings::default() });
    let made = bench.as_token(&bench.root(), Operation::Write, path, &json!({})).unwrap();
    let made: Value = serde_json::from_slice(&made.auth.unwrap()).unwrap();
    assert_eq!(made["policies"], json!(["root"]));
    let user = bench.make(&bench.root(), &json!({"policies": ["tokens"]}));
    let refused = bench.as_token(&text(&user), Operation::Write, path, &json!({}));
    assert_eq!(code(refused), ErrorCode::InvalidRequest);
}

#[test]
fn leases_are_issued_and_renewed_within_the_system_maximum() {
    let bench = desk::with_rows();
    let earlier = bench.borrow(&bench.root(), "secret/keys/36000");
    let bench = bench.with_settings(lifetimes(0, 2));
    let issued = bench.send(&bench.request(Operation::Read, "secret/keys/36000", b"")).unwrap();
    let body = json!({"lease_id": earlier}).to_string();
    let renewed = bench.send(&bench.request(Operation::Write, "sys/leases/renew", body.as_bytes()));
    assert_eq!([issued.lease_duration_s, renewed.unwrap().lease_duration_s], [2 * HOUR_S; 2]);
}
