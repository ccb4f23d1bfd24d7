//! System-wide settings from the configuration file.

use std::time::Duration;

use conclave_core::testing::{Bench, assert_invalid, client_token, parsed};
use conclave_kernel::request::{Wrap, WrapFormat};
use conclave_kernel::{Operation, Settings};
use serde_json::json;

use super::leases::external_system::lease_bench;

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
        bench.token_auth(&bench.root_token, &body)["lease_duration"].clone()
    };
    assert_eq!([ttl_s("0"), ttl_s("100h")], [HOUR_S, 2 * HOUR_S]);
    let tuning = bench.read("sys/mounts/secret/tune").unwrap();
    assert_eq!([&tuning["default_lease_ttl"], &tuning["max_lease_ttl"]], [HOUR_S, 2 * HOUR_S]);

    let mut request = bench.request(Operation::Read, "sys/mounts", b"");
    request.wrap = Some(Wrap { ttl_ms: 100 * HOUR_S * 1000, format: WrapFormat::Token });
    let wrapped = parsed(bench.send(&request).unwrap().wrap_info);
    assert_eq!(wrapped["ttl"], 2 * HOUR_S);

    bench.write("sys/auth/token/tune", &json!({"max_lease_ttl": "5h"})).unwrap();
    assert_eq!(ttl_s("100h"), 5 * HOUR_S, "a mount overrides the system");
}

#[test]
fn a_lowered_maximum_caps_the_renewal_of_an_existing_token() {
    let bench = Bench::new();
    let created = bench.token_auth(&bench.root_token, &json!({"policies": ["default"]}));
    let bench = bench.with_settings(lifetimes(0, 2));
    let (path, body) = ("auth/token/renew-self", json!({"increment": "100h"}));
    let renewed = parsed(bench.post_as(&client_token(&created), path, &body).unwrap().auth);
    assert_eq!(renewed["lease_duration"], 2 * HOUR_S);
}

#[test]
fn a_role_creates_root_tokens_only_in_development_mode_and_only_for_root() {
    let bench = Bench::new();
    bench.write("auth/token/roles/any", &json!({"allowed_policies": "root"})).unwrap();
    bench.write_policy("tokens", r#"path "auth/token/*" { capabilities = ["update"] }"#);
    let path = "auth/token/create/any";
    assert_invalid(bench.write(path, &json!({})));

    let bench = bench.with_settings(Settings { development: true, ..Settings::default() });
    let created = parsed(bench.post(path, &json!({})).unwrap().auth);
    assert_eq!(created["policies"], json!(["root"]));
    let user = bench.create_token(&json!({"policies": ["tokens"]}));
    assert_invalid(bench.post_as(&user, path, &json!({})));
}

#[test]
fn leases_are_issued_and_renewed_within_the_system_maximum() {
    let bench = lease_bench();
    let earlier = bench.issue_lease("secret/keys/36000");
    let bench = bench.with_settings(lifetimes(0, 2));
    let issued = bench.get("secret/keys/36000").unwrap();
    let renewed = bench.post("sys/leases/renew", &json!({"lease_id": earlier}));
    assert_eq!([issued.lease_duration_s, renewed.unwrap().lease_duration_s], [2 * HOUR_S; 2]);
}
