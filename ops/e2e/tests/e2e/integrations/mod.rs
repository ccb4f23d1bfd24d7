//! Runs the examples in `ops/integrations`.

mod automation;
mod isolated;
mod pipelines;
mod signing;
mod undo;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use conclave_e2e::{Cluster, repository, run};
use conclave_testkit::tools_directory;
use serde_json::json;

/// A cluster with the secret, policy and AppRole that `docs/use/integrations.md` sets up.
fn start() -> Cluster {
    with_example(Cluster::shared())
}

fn with_example(cluster: Cluster) -> Cluster {
    let (api, policy) = (cluster.api(), r#"path "secret/data/deploy" { capabilities = ["read"] }"#);
    api.post("secret/data/deploy", json!({"data": {"password": PASSWORD, "tls_key": "a key"}}));
    api.post("sys/policies/acl/deploy", json!({"policy": policy}));
    api.post("sys/auth/approle", json!({"type": "approle"}));
    api.post("auth/approle/role/deploy", json!({"token_policies": "deploy", "role_id": ROLE_ID}));
    api.post("auth/approle/role/deploy/custom-secret-id", json!({"secret_id": SECRET_ID}));
    cluster
}

/// A shell script that has the AppRole's credentials instead of the root token.
fn job(cluster: &Cluster, script: &str) -> Command {
    let mut command = cluster.command("sh");
    command.args(["-ec", script]).env_remove("VAULT_TOKEN");
    command.env("ROLE_ID", ROLE_ID).env("SECRET_ID", SECRET_ID);
    command.env("EXAMPLES", repository("ops/integrations"));
    command
}

fn example(name: &str) -> String {
    fs::read_to_string(repository("ops/integrations").join(name)).expect("the example exists")
}

/// Returns a tool's directory, in which `script` has installed it.
fn installed(name: &str, script: &str) -> PathBuf {
    let directory = tools_directory().join(name);
    let marker = directory.join(".installed");
    if !marker.exists() {
        let may_install = std::env::var_os("CONCLAVE_TEST_INSTALL").is_some();
        assert!(may_install, "{name} is missing; set CONCLAVE_TEST_INSTALL=1");
        fs::create_dir_all(&directory).expect("the directory is created");
        run(Command::new("sh")
            .args(["-ec", script])
            .env("REPOSITORY", repository(""))
            .current_dir(&directory));
        fs::write(marker, "").expect("the marker is written");
    }
    directory
}

const PASSWORD: &str = "correct $horse";
const ROLE_ID: &str = "test-role-id";
const SECRET_ID: &str = "test-secret-id";
