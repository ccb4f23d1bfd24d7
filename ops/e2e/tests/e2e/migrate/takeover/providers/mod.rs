//! The engines and auth methods that act on other systems.

mod aws;
mod database;
mod ldap;
mod settings;

use conclave_e2e::Api;
use serde_json::{Value, json};

use super::Scenario;

pub(super) fn fill(scenario: &mut Scenario) {
    aws::fill(scenario);
    database::fill(scenario);
    ldap::fill(scenario);
    settings::fill(scenario);
}

/// Enables an engine, or an auth method if `path` starts with `auth/`.
fn enable(scenario: &Scenario, path: &str, kind: &str) {
    let table = if path.starts_with("auth/") { "sys" } else { "sys/mounts" };
    scenario.vault.post(&format!("{table}/{path}"), json!({"type": kind}));
}

/// Writes settings to Vault, and expects the same from Conclave.
#[track_caller]
fn configure(scenario: &mut Scenario, path: &str, settings: Value) {
    scenario.vault.post(path, settings);
    // Conclave's times have milliseconds, not nanoseconds.
    scenario.same(path, &["last_vault_rotation", "last_bind_password_rotation"]);
}

#[track_caller]
fn renew(conclave: &Api, issued: &Value, seconds: u64) {
    let request = json!({"lease_id": issued["lease_id"], "increment": seconds});
    assert_eq!(conclave.post("sys/leases/renew", request)["lease_duration"], seconds);
}

#[track_caller]
fn revoke(conclave: &Api, issued: &Value) {
    conclave.post("sys/leases/revoke", json!({"lease_id": issued["lease_id"], "sync": true}));
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}
