//! Terraform's Vault provider manages Conclave with the configuration in this directory.

mod coverage;
mod services;

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use conclave_e2e::{Api, Cluster, run};
use conclave_testkit::{program, tools_directory};
use serde_json::{Value, json};
use tempfile::TempDir;

use services::Services;

#[test]
fn terraform_applies_plans_no_changes_restores_deleted_objects_and_destroys() -> Result<()> {
    crate::repeat_on_failure(life_cycle)
}

fn life_cycle() -> Result<()> {
    let mut terraform = Terraform::init()?;
    let services = Services::start(terraform.directory.path())?;
    let environment = [services.environment().as_slice(), &LOOPBACK_ONLY].concat();
    let cluster = Cluster::start_in(&environment, 1, &["--plain-http"], "report_enterprise = true");
    let api = cluster.api();
    terraform.connect(&api, &services.variables())?;
    let built_in = mounts(&api);

    terraform.run("apply -auto-approve")?;
    // The exit code is 2 if anything would change.
    terraform.run("plan -detailed-exitcode")?;
    check_name_constraints(&api, terraform.directory.path())?;

    for path in terraform.objects()? {
        api.ok("DELETE", &path, Value::Null);
        ensure!(!exists(&api, &path), "{path} was not deleted");
    }
    terraform.restore(&api)?;

    for mount in mounts(&api) {
        if !built_in.contains(&mount) && !KEPT_MOUNTS.contains(&mount.as_str()) {
            api.ok("DELETE", &mount, Value::Null);
        }
    }
    terraform.restore(&api)?;

    let objects = terraform.objects()?;
    terraform.run("destroy -auto-approve")?;
    for path in objects {
        ensure!(!exists(&api, &path), "{path} was not destroyed");
    }
    assert_eq!(mounts(&api), built_in);
    Ok(())
}

/// An initialized copy of the configuration.
struct Terraform {
    directory: TempDir,
    environment: Vec<(&'static str, String)>,
}

impl Terraform {
    fn init() -> Result<Self> {
        program("terraform-provider-vault");
        let plugins = tools_directory().join("terraform-provider-vault/plugins").canonicalize()?;
        let terraform = Self { directory: tempfile::tempdir()?, environment: Vec::new() };
        for (name, text) in sources()? {
            std::fs::write(terraform.directory.path().join(name), text)?;
        }
        std::os::unix::fs::symlink(plugins, terraform.directory.path().join("plugins"))?;
        terraform.run("init -plugin-dir=plugins")?;
        Ok(terraform)
    }

    fn connect(&mut self, api: &Api, services: &Value) -> Result<()> {
        self.environment =
            vec![("VAULT_ADDR", api.address.clone()), ("VAULT_TOKEN", api.token().to_owned())];
        let file = self.directory.path().join("terraform.tfvars.json");
        Ok(std::fs::write(file, json!({"services": services}).to_string())?)
    }

    /// Applies the configuration again, and checks that every object is back.
    fn restore(&self, api: &Api) -> Result<()> {
        self.run("apply -auto-approve")?;
        for path in self.objects()? {
            ensure!(exists(api, &path), "{path} was not restored");
        }
        Ok(())
    }

    /// The API paths in the configuration's outputs.
    fn objects(&self) -> Result<Vec<String>> {
        let state = std::fs::read(self.directory.path().join("terraform.tfstate"))?;
        let state: Value = serde_json::from_slice(&state)?;
        let mut paths = Vec::new();
        for output in state["outputs"].as_object().context("no outputs")?.values() {
            paths.extend(serde_json::from_value::<Vec<String>>(output["value"].clone())?);
        }
        Ok(paths)
    }

    fn run(&self, arguments: &str) -> Result<String> {
        let output = Command::new(program("terraform"))
            .args(arguments.split(' '))
            .arg("-no-color")
            .current_dir(&self.directory)
            .env_clear()
            .env("HOME", self.directory.path())
            .envs([("CHECKPOINT_DISABLE", "1"), ("TF_INPUT", "0")])
            .envs(LOOPBACK_ONLY)
            .envs(self.environment.clone())
            .output()?;
        let (stdout, stderr) =
            (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
        ensure!(output.status.success(), "terraform {arguments}:\n{stdout}{stderr}");
        Ok(stdout)
    }
}

/// The name and text of each `.tf` file.
fn sources() -> Result<Vec<(std::ffi::OsString, String)>> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/differential/terraform");
    let mut sources = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|extension| extension == "tf") {
            sources.push((entry.file_name(), std::fs::read_to_string(entry.path())?));
        }
    }
    Ok(sources)
}

/// No plan shows a constraint that the provider left out, so OpenSSL reads the certificates.
fn check_name_constraints(api: &Api, directory: &Path) -> Result<()> {
    let root = "Permitted: DNS:example.com IP:10.0.0.0/255.0.0.0 email:example.com \
                URI:.example.com Excluded: DNS:lab.example.com DNS:test.example.com \
                IP:10.9.0.0/255.255.0.0 email:guest@example.com URI:.lab.example.com";
    for (mount, constraints) in [("pki", root), ("issuing", "Excluded: DNS:admin.example.com")] {
        let issuer = api.get(&format!("{mount}/issuer/default"));
        let certificate = issuer["data"]["certificate"].as_str().context("no certificate")?;
        std::fs::write(directory.join("ca.pem"), certificate)?;
        let arguments = "x509 -in ca.pem -noout -ext keyUsage,nameConstraints".split(' ');
        let text = run(Command::new(program("openssl")).args(arguments).current_dir(directory));
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        ensure!(text.contains(constraints) && text.contains("Digital Signature"), "{text}");
    }
    Ok(())
}

/// The paths that disable each secrets engine and auth method.
fn mounts(api: &Api) -> Vec<String> {
    let of_table = |table| {
        let mounts = api.get(table)["data"].as_object().cloned().unwrap_or_default();
        mounts.into_iter().map(move |(path, _)| format!("{table}/{}", path.trim_end_matches('/')))
    };
    ["sys/mounts", "sys/auth"].into_iter().flat_map(of_table).collect()
}

fn exists(api: &Api, path: &str) -> bool {
    api.request("GET", path, Value::Null).0 == 200
}

/// The provider fails on the 404 of a path below these, whichever server sends it.
const KEPT_MOUNTS: [&str; 5] =
    ["sys/auth/aws", "sys/auth/github", "sys/mounts/azure", "sys/mounts/gcp", "sys/mounts/issuing"];

/// A request for a cloud's real address fails at a closed port.
const LOOPBACK_ONLY: [(&str, &str); 2] =
    [("HTTPS_PROXY", "http://127.0.0.1:1"), ("NO_PROXY", "127.0.0.1")];
