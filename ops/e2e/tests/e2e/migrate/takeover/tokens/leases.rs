//! Leases and their tokens. One-time SSH passwords stand for any leased secret.

use conclave_e2e::Api;
use serde_json::{Value, json};

use super::{Scenario, child, text};

pub(super) fn fill(scenario: &mut Scenario) {
    let vault = scenario.vault.clone();
    for (mount, ttl) in [("tokens-ssh", "1h"), ("tokens-ssh-brief", "5s")] {
        let config = json!({"default_lease_ttl": ttl});
        vault.post(&format!("sys/mounts/{mount}"), json!({"type": "ssh", "config": config}));
        let role = json!({"key_type": "otp", "default_user": "app", "cidr_list": "192.0.2.0/24"});
        vault.post(&format!("{mount}/roles/web"), role);
    }
    let parent = child(&vault, json!({}));
    let of_child = issue(&child(&parent, json!({})), "tokens-ssh");
    let of_batch = issue(&child(&parent, json!({"type": "batch"})), "tokens-ssh");
    let [revoked, kept] = [0; 2].map(|_| issue(&vault, "tokens-ssh"));
    let expiry = vault.post("sys/leases/lookup", id(&kept))["data"]["expire_time"].take();
    scenario.check_resumed(move |conclave| {
        let lookup = conclave.post("sys/leases/lookup", id(&kept));
        assert_eq!(text(&lookup["data"]["expire_time"])[..19], text(&expiry)[..19]);
        conclave.post("sys/leases/revoke", id(&revoked));
        for lease in [&of_child, &of_batch] {
            conclave.post("sys/leases/lookup", id(lease));
        }
        parent.post("auth/token/revoke-self", json!({}));
        let name = text(&kept["lease_id"]).replace("tokens-ssh/creds/web/", "");
        let list = "sys/leases/lookup/tokens-ssh/creds/web?list=true";
        conclave.retrying(&[503]).wait_for(list, |list| list["data"]["keys"] == json!([name]));
        for (lease, status) in [(&revoked, 400), (&of_child, 400), (&of_batch, 400), (&kept, 200)] {
            let otp = json!({"otp": lease["data"]["key"]});
            conclave.expect(status, "POST", "tokens-ssh/verify", otp);
        }
    });
    scenario.before_snapshot(|scenario| {
        let brief = issue(&scenario.vault, "tokens-ssh-brief");
        scenario.check_resumed(move |conclave| {
            conclave
                .retrying(&[503])
                .wait_for_status("sys/leases/lookup/tokens-ssh-brief/creds/web?list=true", 404);
            let otp = json!({"otp": brief["data"]["key"]});
            conclave.expect(400, "POST", "tokens-ssh-brief/verify", otp);
        });
    });
}

fn issue(client: &Api, mount: &str) -> Value {
    client.post(&format!("{mount}/creds/web"), json!({"ip": "192.0.2.1"}))
}

fn id(lease: &Value) -> Value {
    json!({"lease_id": lease["lease_id"]})
}
