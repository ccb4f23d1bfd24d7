//! A real Vault, to compare with and to migrate from.

use std::path::Path;
use std::process::Command;

use crate::{Api, Service, free_port, program};

/// Starts `vault server -dev` with its home and log in `directory`. Returns it and a root client.
///
/// # Panics
/// If it does not start.
pub fn start_vault(directory: &Path, root_token: &str) -> (Service, Api) {
    let port = free_port();
    let mut command = Command::new(program("vault"));
    command.env_clear().env("HOME", directory).current_dir(directory);
    command.args(["server", "-dev", "-dev-no-store-token"]);
    command.arg(format!("-dev-root-token-id={root_token}"));
    command.arg(format!("-dev-listen-address=127.0.0.1:{port}"));
    let service = Service::start(&mut command, port, &directory.join("vault.log"));
    let api = Api::new(&format!("http://127.0.0.1:{port}"), root_token, None);
    api.wait_for_status("secret/config", 200);
    (service, api)
}
