//! The engines that hold keys: transit, PKI, SSH and TOTP.

mod acme;
mod pki;
mod ssh;
mod transit;

use conclave_e2e::Api;
use serde_json::{Value, json};

use super::Scenario;
use crate::migrate::text;

pub(super) fn fill(scenario: &mut Scenario) {
    pki::fill(scenario);
    acme::fill(scenario);
    transit::fill(scenario);
    ssh::fill(scenario);
    totp(scenario);
}

fn totp(scenario: &mut Scenario) {
    let vault = mount(scenario, "totp", json!({}));
    // With one step for a century, a code stays current.
    let period = "876000h";
    let generated = json!({
        "generate": true, "issuer": "Shop", "account_name": "ada", "qr_size": 0, "period": period,
        "algorithm": "SHA256", "digits": 8,
    });
    let provided = json!({"key": "JBSWY3DPEHPK3PXP", "skew": 0, "period": period});
    for (name, request) in [("ada@example.test", generated), ("provider", provided)] {
        vault.post(&format!("keys-totp/keys/{name}"), request);
        scenario.same(&format!("keys-totp/keys/{name}"), &[]);
        let path = format!("keys-totp/code/{name}");
        let code = get(&vault, &path)["code"].take();
        scenario.check(move |conclave| {
            assert_eq!(get(conclave, &path)["code"], code);
            assert_eq!(post(conclave, &path, json!({"code": code}))["valid"], true);
        });
    }
}

/// Mounts an engine at `keys-KIND`, and returns Vault's client.
fn mount(scenario: &Scenario, kind: &str, config: Value) -> Api {
    let request = json!({"type": kind, "config": config});
    scenario.vault.post(&format!("sys/mounts/keys-{kind}"), request);
    scenario.vault.clone()
}

#[track_caller]
fn get(api: &Api, path: &str) -> Value {
    api.get(path)["data"].take()
}

#[track_caller]
fn post(api: &Api, path: &str, body: Value) -> Value {
    api.post(path, body)["data"].take()
}

fn revoke_lease(conclave: &Api, response: &Value) {
    conclave.post("sys/leases/revoke", json!({"lease_id": response["lease_id"], "sync": true}));
}
