//! Authenticators keep working, and an unsupported method refuses its logins.

use conclave_e2e::Api;
use serde_json::{Value, json};

use super::{Scenario, enable_userpass, log_in, password};
use crate::migrate::text;

pub(super) fn fill(scenario: &mut Scenario) {
    let vault = scenario.vault.clone();
    enable_userpass(&vault, "identity-mfa", false);
    let [ada, bob] = ["ada", "bob"].map(|name| log_in(&vault, "identity-mfa", name));
    let method = |kind: &str, body| {
        let created = vault.post(&format!("identity/mfa/method/{kind}"), body);
        text(&created["data"]["method_id"]).to_owned()
    };
    let totp = json!({"method_name": "phone", "issuer": "ex", "algorithm": "SHA256", "digits": 8});
    let totp = method("totp", totp);
    let duo =
        json!({"secret_key": "canary", "integration_key": "i", "api_hostname": "duo.invalid"});
    let duo = method("duo", duo);
    for (name, method, user) in [("identity-totp", &totp, &ada), ("identity-duo", &duo, &bob)] {
        let body = json!({"mfa_method_ids": [method], "identity_entity_ids": [user["entity_id"]]});
        let path = format!("identity/mfa/login-enforcement/{name}");
        vault.post(&path, body);
        scenario.same(&path, &[]);
    }
    scenario.same(&format!("identity/mfa/method/totp/{totp}"), &[]);
    scenario.expect_finding(&format!("identity/mfa/method/{duo}"), "only TOTP");
    scenario.expect_finding("identity/mfa/login-enforcement/identity-duo", "refused");
    let enrollment = json!({"method_id": totp, "entity_id": ada["entity_id"]});
    let url =
        vault.post("identity/mfa/method/totp/admin-generate", enrollment)["data"]["url"].take();

    scenario.check(move |conclave| {
        // A TOTP engine stands in for the user's phone.
        conclave.post("sys/mounts/identity-phone", json!({"type": "totp"}));
        conclave.post("identity-phone/keys/ada", json!({"url": url}));
        let code = conclave.get("identity-phone/code/ada")["data"]["code"].take();
        assert_eq!(validate(conclave, "ada", json!({&totp: ["00000000"]})), 403);
        assert_eq!(validate(conclave, "ada", json!({&totp: [code]})), 200);
        assert_eq!(validate(conclave, "bob", json!({&duo: [code]})), 403);
    });
}

/// Logs in, and returns the status of the second step.
fn validate(conclave: &Api, name: &str, codes: Value) -> u16 {
    let anonymous = conclave.with_token("");
    let login = anonymous.post(&format!("auth/identity-mfa/login/{name}"), password());
    let id = text(&login["auth"]["mfa_requirement"]["mfa_request_id"]);
    let body = json!({"mfa_request_id": id, "mfa_payload": codes});
    anonymous.request("POST", "sys/mfa/validate", body).0
}
