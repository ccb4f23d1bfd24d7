//! Hosts trust the CA's public key, and users hold one-time passwords.

use conclave_e2e::Api;
use serde_json::{Value, json};

use super::{Scenario, mount, post, revoke_lease};

pub(super) fn fill(scenario: &mut Scenario) {
    let vault = mount(scenario, "ssh", json!({}));
    let role = json!({
        "key_type": "ca", "allow_user_certificates": true, "allowed_users": "ada,deploy",
        "default_user": "deploy", "default_extensions": {"permit-pty": ""}, "ttl": "10m",
        "allowed_user_key_lengths": {"ec": [256, 384]}, "not_before_duration": "1m",
    });
    let otp =
        json!({"key_type": "otp", "default_user": "ada", "cidr_list": "10.0.0.0/8", "port": 2222});
    for (path, body) in [
        ("config/ca", json!({"key_type": "rsa", "key_bits": 2048})),
        ("roles/users", role),
        ("roles/otp", otp),
        ("config/zeroaddress", json!({"roles": "otp"})),
    ] {
        vault.post(&format!("keys-ssh/{path}"), body);
        scenario.same(&format!("keys-ssh/{path}"), &[]);
    }
    scenario.check(|conclave| {
        let issued = post(conclave, "keys-ssh/issue/users", json!({"key_type": "ec"}));
        assert!(issued["signed_key"].is_string());
    });

    let [spent, unused, revoked] =
        [(); 3].map(|()| vault.post("keys-ssh/creds/otp", json!({"ip": "192.0.2.1"})));
    assert_eq!(verify(&vault, &spent).0, 200);
    scenario.check(move |conclave| {
        let expected = json!({"username": "ada", "ip": "192.0.2.1", "role_name": "otp"});
        assert_eq!(verify(conclave, &unused).1["data"], expected);
        assert_eq!([verify(conclave, &unused).0, verify(conclave, &spent).0], [400, 400]);
    });
    scenario.check_resumed(move |conclave| {
        revoke_lease(conclave, &revoked);
        assert_eq!(verify(conclave, &revoked).0, 400);
    });
}

fn verify(api: &Api, password: &Value) -> (u16, Value) {
    api.with_token("").request("POST", "keys-ssh/verify", json!({"otp": password["data"]["key"]}))
}
