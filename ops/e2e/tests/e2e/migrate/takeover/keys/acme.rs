//! certbot registers and orders at Vault, and renews at Conclave with the same account.

use std::process::Command;

use conclave_e2e::run;
use conclave_testkit::program;
use serde_json::{Value, json};

use super::{Scenario, get, post, text};
use crate::pki::dns;

pub(super) fn fill(scenario: &mut Scenario) {
    let (vault, directory) = (scenario.vault.clone(), scenario.directory.clone());
    let config = json!({
        "enabled": true, "dns_resolver": dns::start(&directory), "max_ttl": "240h",
        "eab_policy": "always-required", "allowed_roles": "web", "allowed_issuers": "issuing",
        "default_directory_policy": "forbid",
    });
    vault.post("keys-pki/config/acme", config);
    let [used, unused] =
        [(); 2].map(|()| post(&vault, "keys-pki/roles/web/acme/new-eab", json!({})));
    let manual = "certonly -d acme.example.test --manual --preferred-challenges dns";
    run(certbot(scenario, "old", &format!("{manual} {}", registration(&used)))
        .arg("--manual-auth-hook")
        .arg("printf %s $CERTBOT_VALIDATION > _acme-challenge.$CERTBOT_DOMAIN"));

    let accounts = "keys-pki/acme/mgmt/account/keyid";
    let id = get(&vault, &format!("{accounts}?list=true"))["keys"][0].take();
    scenario.same(&format!("{accounts}/{}", text(&id)), &["orders", "eab", "revoked_time"]);
    scenario.same("keys-pki/config/acme", &[]);
    scenario.same("keys-pki/eab?list=true", &[]);

    let first = "old/archive/acme.example.test/cert1.pem";
    let commands = [
        certbot(scenario, "old", "renew --force-renewal --no-random-sleep-on-renew"),
        certbot(scenario, "old", &format!("revoke --cert-path {first} --no-delete-after-revoke")),
        certbot(scenario, "new", &format!("register {}", registration(&unused))),
    ];
    scenario.check_resumed(move |conclave| {
        commands.into_iter().for_each(|mut command| drop(run(&mut command)));
        assert!(directory.join("old/archive/acme.example.test/cert2.pem").exists());
        let account = get(conclave, &format!("{accounts}/{}", text(&id)));
        assert_eq!(account["orders"][0]["status"], "valid");
    });
}

fn certbot(scenario: &Scenario, home: &str, arguments: &str) -> Command {
    let url = format!("{}/v1/keys-pki/roles/web/acme/directory", scenario.vault.address);
    let mut command = scenario.command(program("certbot"));
    command.args(["--config-dir", home, "--work-dir", home, "--logs-dir", home]);
    command.args(["-n", "--server", &url]).args(arguments.split(' '));
    command
}

fn registration(binding: &Value) -> String {
    let (id, key) = (text(&binding["id"]), text(&binding["key"]));
    format!("--agree-tos --register-unsafely-without-email --eab-kid {id} --eab-hmac-key {key}")
}
