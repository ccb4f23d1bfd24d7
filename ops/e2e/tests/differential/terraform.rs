//! Terraform's Vault provider manages Conclave with the resources in `main.tf`.

use std::process::Command;

use anyhow::ensure;
use conclave_testkit::{program, tools_directory};

use crate::server::Server;

#[test]
fn terraform_applies_plans_no_changes_and_destroys() -> anyhow::Result<()> {
    let terraform = program("terraform");
    program("terraform-provider-vault");
    let plugins = tools_directory().join("terraform-provider-vault/plugins").canonicalize()?;
    let (server, directory) = (Server::conclave()?, tempfile::tempdir()?);
    let api = &server.node.api;
    std::fs::write(directory.path().join("main.tf"), include_str!("main.tf"))?;
    let run = |arguments: &[&str]| {
        let output = Command::new(&terraform)
            .args(arguments)
            .args(["-no-color", "-input=false"])
            .current_dir(directory.path())
            .env_clear()
            .env("HOME", directory.path())
            .env("CHECKPOINT_DISABLE", "1")
            .env("VAULT_ADDR", &api.address)
            .env("VAULT_TOKEN", api.token())
            .output()?;
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        ensure!(output.status.success(), "terraform {arguments:?}:\n{text}");
        Ok(())
    };
    let status_of = |path| api.request("GET", path, serde_json::Value::Null).0;
    let created = ["apps/data/shop/database", "auth/approle/role/shop", "sys/policies/acl/shop"];

    run(&["init", &format!("-plugin-dir={}", plugins.display())])?;
    run(&["apply", "-auto-approve"])?;
    for path in created {
        ensure!(status_of(path) == 200, "{path} was not created");
    }
    // The exit code is 2 if anything would change.
    run(&["plan", "-detailed-exitcode"])?;
    run(&["destroy", "-auto-approve"])?;
    for path in created {
        ensure!(status_of(path) == 404, "{path} was not destroyed");
    }
    Ok(())
}
