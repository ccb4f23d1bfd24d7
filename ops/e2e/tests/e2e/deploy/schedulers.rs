//! The commands of the Nomad and Marathon examples. Neither scheduler runs.

use std::fs;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use conclave_e2e::{Cluster, run};
use serde_json::{Value, json};

use crate::deploy::{manual, openssl, text};

const MARATHON: &str = "use/orchestrators#Marathon";
const NOMAD: &str = "use/orchestrators#Nomad";
const APPLICATION: &str = "/usr/local/bin/web";

#[test]
#[ignore = "needs openssl"]
fn tasks_get_their_secret() {
    let cluster = Cluster::start(1);
    cluster.api().post("secret/data/web", json!({"data": {"password": "it's $ecret"}}));
    let task = |command: &str| {
        let mut shell = cluster.command("sh");
        shell.env_remove("VAULT_TOKEN").env("NOMAD_SECRETS_DIR", cluster.directory());
        run(shell.args(["-c", &command.replace(APPLICATION, "printenv PASSWORD")]))
    };

    manual::run(MARATHON, cluster.command("sh"));
    let application: Value = manual::blocks(MARATHON, "json")[0].parse().unwrap();
    assert_eq!(task(text(&application["cmd"])), "it's $ecret");

    let key = sign_workload_identity(&cluster);
    cluster.api().post("sys/auth/nomad", json!({"type": "jwt"}));
    cluster.api().post("auth/nomad/config", json!({"jwt_validation_pubkeys": key}));
    manual::run(NOMAD, cluster.command("sh"));
    let job = &manual::blocks(NOMAD, "hcl")[0];
    let arguments = job.split_once("args = ").unwrap().1.split_inclusive(']').next().unwrap();
    let arguments: Vec<String> = serde_json::from_str(arguments).unwrap();
    assert_eq!(task(&format!("conclave {}", arguments.join(" "))), "it's $ecret");
}

/// Writes the token where Nomad would, and returns the public key.
fn sign_workload_identity(cluster: &Cluster) -> String {
    let directory = cluster.directory();
    let claims = json!({
        "aud": "conclave", "sub": "global:default:web:web:web:conclave", "nbf": 1, "exp": u32::MAX,
        "nomad_namespace": "default", "nomad_job_id": "web", "nomad_task": "web",
    });
    let signed =
        [json!({"alg": "RS256"}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
    fs::write(directory.join("signed"), &signed).unwrap();
    openssl(directory, "genrsa -out key 2048");
    openssl(directory, "dgst -sha256 -sign key -out signature signed");
    let signature = BASE64.encode(fs::read(directory.join("signature")).unwrap());
    fs::write(directory.join("nomad_conclave.jwt"), format!("{signed}.{signature}")).unwrap();
    openssl(directory, "pkey -in key -pubout")
}
