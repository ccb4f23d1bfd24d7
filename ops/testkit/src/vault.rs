//! A real Vault, to compare with and to migrate from.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::{Api, Node, Service, free_ports, program, run};

/// Starts `vault server -dev` with its home and log in `directory`. Returns it and a root client.
///
/// # Panics
/// If it does not start.
pub fn start_vault(directory: &Path, root_token: &str) -> (Service, Api) {
    // It also listens on the next port, for its cluster.
    let port = free_ports(2).expect("two ports are free");
    let mut command = Command::new(program("vault"));
    command.env_clear().env("HOME", directory).current_dir(directory);
    command.args(["server", "-dev", "-dev-no-store-token"]);
    command.arg(format!("-dev-root-token-id={root_token}"));
    command.arg(format!("-dev-listen-address=127.0.0.1:{port}"));
    let service = Service::start(&mut command, port, &directory.join("vault.log"));
    let api = Api::new(&format!("http://127.0.0.1:{port}"), root_token, None);
    // It listens before it has unsealed, created the token, and mounted and upgraded the engine.
    api.retrying(&[400, 403, 404, 500, 503]).get("secret/config");
    (service, api)
}

/// Starts, initializes and unseals a Vault with Raft storage in `directory`, and with `patch`
/// applied to its configuration. Returns it and its three unseal or recovery shares, of which two
/// are required.
///
/// # Panics
/// If it does not start.
pub fn start_raft_vault(directory: &Path, patch: &Value) -> (Node, Vec<String>) {
    let start = || {
        let (mut node, data) =
            (Node::new(&program("vault"), directory, "vault")?, directory.join("data"));
        std::fs::create_dir(&data)?;
        node.configure(&json!({
            "api_addr": node.api.address,
            "cluster_addr": format!("https://{}", node.cluster_address),
            "disable_mlock": true,
            "storage": {"raft": {"path": data, "performance_multiplier": "1"}},
        }))?;
        node.configure(patch)?;
        node.spawn(node.command().env_clear().env("HOME", directory))?;
        std::io::Result::Ok(node)
    };
    let mut node = start().expect("Vault starts");
    let shares = if patch["seal"].is_null() {
        let shares = node.init(json!({"secret_shares": 3, "secret_threshold": 2}));
        node.unseal(&shares);
        shares
    } else {
        node.init(json!({"recovery_shares": 3, "recovery_threshold": 2}))
    };
    node.wait_until_active();
    (node, shares)
}

/// Saves a Raft snapshot of the server behind `api`.
///
/// # Panics
/// If that fails.
pub fn save_snapshot(api: &Api, file: &Path) {
    let mut command = Command::new(program("vault"));
    command.env_clear().env("HOME", file.parent().unwrap_or(file));
    command.env("VAULT_ADDR", &api.address).env("VAULT_TOKEN", api.token());
    command.env("VAULT_CLIENT_TIMEOUT", "600");
    run(command.args(["operator", "raft", "snapshot", "save"]).arg(file));
}
