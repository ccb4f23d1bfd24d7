//! Programs that use Vault, and that nobody changes or restarts.

use std::fs;

use conclave_e2e::run;
use conclave_testkit::{Service, free_port, program, tools_directory, wait_until};
use serde_json::json;

use super::Scenario;
use crate::migrate::text;

/// `vault agent` keeps its token, and renders a secret that is written after the takeover.
pub(super) fn fill_agent(scenario: &mut Scenario) {
    let (vault, directory, port) =
        (scenario.vault.clone(), scenario.directory.clone(), free_port());
    vault.post("sys/mounts/agent-kv", json!({"type": "kv-v2"}));
    // A new KV mount refuses requests for a moment.
    vault
        .retrying(&[400])
        .post("agent-kv/data/app", json!({"data": {"password": "canary-before"}}));
    let policy = r#"path "agent-kv/data/app" { capabilities = ["read"] }"#;
    vault.post("sys/policies/acl/agent", json!({"policy": policy}));
    vault.post("sys/auth/agent", json!({"type": "approle"}));
    let role = json!({"role_id": "agent", "token_policies": "agent", "secret_id_num_uses": 1});
    vault.post("auth/agent/role/app", role);
    let secret_id = vault.post("auth/agent/role/app/secret-id", json!({}));
    for (name, content) in [
        ("role-id", "agent"),
        ("secret-id", text(&secret_id["data"]["secret_id"])),
        ("agent.hcl", &include_str!("agent.hcl").replace("PORT", &port.to_string())),
    ] {
        fs::write(directory.join(name), content).expect("writable");
    }

    let mut command = scenario.command(program("vault"));
    command.args(["agent", "-config=agent.hcl"]).env_remove("VAULT_TOKEN");
    let agent = Service::start(&mut command, port, &directory.join("agent.log"));
    let wait_for_password = move |password: &str| {
        let rendered = || fs::read_to_string(directory.join("password"));
        wait_until("the agent to render", || rendered().is_ok_and(|text| text == password));
    };
    wait_for_password("canary-before");
    scenario.check_resumed(move |conclave| {
        conclave.post("agent-kv/data/app", json!({"data": {"password": "canary-after"}}));
        wait_for_password("canary-after");
        drop(agent);
    });
}

/// Terraform's state, which it wrote against Vault, matches Conclave.
pub(super) fn fill_terraform(scenario: &mut Scenario) {
    program("terraform-provider-vault");
    let plugins = tools_directory().join("terraform-provider-vault/plugins");
    let plugins = plugins.canonicalize().expect("the provider is installed");
    std::os::unix::fs::symlink(plugins, scenario.directory.join("plugins")).expect("writable");
    fs::write(scenario.directory.join("main.tf"), include_str!("main.tf")).expect("writable");
    let terraform = |arguments: &str| {
        let mut command = scenario.command(program("terraform"));
        command.args(arguments.split(' ')).arg("-no-color");
        command
    };
    run(&mut terraform("init -plugin-dir=plugins"));
    run(&mut terraform("apply -auto-approve"));
    // The exit code is 2 if anything would change.
    let mut plan = terraform("plan -detailed-exitcode");
    scenario.check(move |_| drop(run(&mut plan)));
}
