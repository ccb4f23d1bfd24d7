//! The transit engine on a real cluster, with sops and cosign as clients.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_testkit::{Api, Cluster, Response, program, run};
use serde_json::{Value, json};

use crate::nodes::dev;

#[test]
fn transit_serves_on_every_node_and_survives_the_leader() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = start(directory.path());
    let (leader, follower) = (cluster.nodes[cluster.leader()].api.clone(), cluster.follower());

    only_the_create_capability_creates_keys(&follower);
    batches_report_failed_items(&follower);
    retired_versions_fail_on_every_node(&cluster, &follower);
    an_overdue_key_rotates(&follower);

    let encrypted = post(&leader, "encrypt/kept", json!({"plaintext": DATA}));
    post(&follower, "keys/signer", json!({"type": "rsa-2048"}));
    let items = json!({"batch_input": [{"input": DATA}, {"input": ""}]});
    let signed = post(&follower, "sign/signer", items);
    let proof = json!({"input": DATA, "signature": signed["batch_results"][0]["signature"]});
    cluster.kill_leader();
    for node in &cluster.nodes {
        let decrypts = |response: &Response| response.json()["data"]["plaintext"] == DATA;
        node.api.retrying(&[503]).until(
            "POST",
            "transit/decrypt/kept",
            encrypted.clone(),
            decrypts,
        );
        assert_eq!(post(&node.api, "verify/signer", proof.clone())["valid"], true);
    }
}

fn only_the_create_capability_creates_keys(api: &Api) {
    for (name, capabilities, expected) in
        [("user", r#"["update"]"#, 403), ("owner", r#"["create"]"#, 200)]
    {
        let policy = format!("path \"transit/encrypt/*\" {{ capabilities = {capabilities} }}");
        api.post(&format!("sys/policies/acl/{name}"), json!({"policy": policy}));
        let token = api.post("auth/token/create", json!({"policies": [name]}));
        let user = api.with_token(token["auth"]["client_token"].as_str().unwrap());
        let (status, body) = user.request("POST", "transit/encrypt/new", json!({"plaintext": ""}));
        assert_eq!(status, expected, "{name}: {body}");
        let (status, _) = api.request("GET", "transit/keys/new", Value::Null);
        assert_eq!(status, if expected == 200 { 200 } else { 404 });
    }
}

/// The first request creates its key, so the leader serves it; the follower serves the second.
fn batches_report_failed_items(follower: &Api) {
    for (code, expected) in [(207, 207), (207, 207), (0, 400)] {
        let items = json!([{"plaintext": DATA}, {"plaintext": "!", "reference": "bad"}]);
        let body = json!({"batch_input": items, "partial_failure_response_code": code});
        let (status, response) = follower.request("POST", "transit/encrypt/batch", body);
        let results = &response["data"]["batch_results"];
        assert_eq!((status, &results[1]["reference"]), (expected, &json!("bad")), "{response}");
        assert_eq!(post(follower, "decrypt/batch", results[0].clone())["plaintext"], DATA);
    }
}

fn retired_versions_fail_on_every_node(cluster: &Cluster, follower: &Api) {
    let old = post(follower, "encrypt/k", json!({"plaintext": DATA}));
    for node in &cluster.nodes {
        assert_eq!(post(&node.api, "decrypt/k", old.clone())["plaintext"], DATA);
    }
    post(follower, "keys/k/rotate", json!({}));
    let new = post(follower, "rewrap/k", json!({"ciphertext": old["ciphertext"]}));
    post(follower, "keys/k/config", json!({"min_decryption_version": 2}));
    for node in &cluster.nodes {
        assert_eq!(node.api.request("POST", "transit/decrypt/k", old.clone()).0, 400);
        assert_eq!(post(&node.api, "decrypt/k", new.clone())["plaintext"], DATA);
    }
}

/// The shortest period is an hour, so this restores a key that was created long ago.
fn an_overdue_key_rotates(api: &Api) {
    let version = json!({"key": STANDARD.encode([7; 32]), "time": "2020-01-01T00:00:00Z"});
    let hour_ns = 3_600_000_000_000_u64;
    let policy =
        json!({"keys": {"1": version}, "latest_version": 1, "auto_rotate_period": hour_ns});
    let backup = STANDARD.encode(json!({"policy": policy}).to_string());
    post(api, "restore/overdue", json!({"backup": backup}));
    api.retrying(&[503]).wait_for("transit/keys/overdue", |key| key["data"]["latest_version"] == 2);
}

#[test]
fn transit_repeats_no_nonce_in_a_million_ciphertexts() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = start(directory.path());
    let batch = json!({"batch_input": vec![json!({"plaintext": ""}); 5000]}).to_string();
    let mut nonces = BTreeSet::new();
    for node in cluster.nodes.iter().cycle().take(200) {
        let response =
            node.api.send_raw("POST", "transit/encrypt/k", &[], batch.as_bytes()).unwrap();
        assert_eq!(response.status, 200, "{response}");
        // A nonce is the first 12 bytes, which are 16 characters of base64.
        let body = response.text();
        let ciphertexts = body.split("vault:v1:").skip(1);
        let starts = ciphertexts.filter_map(|text| text.as_bytes().first_chunk());
        nonces.extend(starts.map(|nonce| u128::from_be_bytes(*nonce)));
    }
    assert_eq!(nonces.len(), 1_000_000);
}

#[test]
#[ignore = "needs cosign, sops"]
fn transit_works_with_sops_and_cosign() -> std::io::Result<()> {
    let directory = tempfile::tempdir()?;
    let (cluster, home) = (start(directory.path()), directory.path());
    let client = |node: usize, line: &str| {
        let (name, arguments) = line.split_once(' ').unwrap();
        let mut command = cluster.command(program(name));
        command.args(arguments.split(' ')).env("VAULT_ADDR", &cluster.nodes[node].api.address);
        command.env("SOPS_DISABLE_VERSION_CHECK", "1");
        command.env("TUF_MIRROR", format!("file://{}", home.display()));
        command
    };

    post(&cluster.api(), "keys/sops", json!({}));
    fs::write(home.join("app.yaml"), "password: hunter2\n")?;
    let key = format!("{}/v1/transit/keys/sops", cluster.nodes[1].api.address);
    run(&mut client(1, &format!("sops encrypt --in-place --hc-vault-transit {key} app.yaml")));
    let encrypted = fs::read_to_string(home.join("app.yaml"))?;
    assert!(encrypted.contains("vault:v1:") && !encrypted.contains("hunter2"), "{encrypted}");
    post(&cluster.api(), "keys/sops/rotate", json!({}));
    let decrypted = client(1, "sops decrypt app.yaml").output()?;
    assert!(
        decrypted.status.success() && decrypted.stdout == b"password: hunter2\n",
        "{decrypted:?}"
    );

    // An empty trusted root keeps cosign from contacting Sigstore's services.
    let root = json!({"mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1"});
    fs::write(home.join("root.json"), root.to_string())?;
    fs::write(home.join("artifact"), "a release")?;
    run(&mut client(0, "cosign generate-key-pair --kms hashivault://release"));
    let sign = "cosign sign-blob -y --key hashivault://release --use-signing-config=false \
                --tlog-upload=false --bundle b artifact";
    run(&mut client(1, sign));
    let verify = "cosign verify-blob --insecure-ignore-tlog --trusted-root root.json --bundle b";
    for key in ["cosign.pub", "hashivault://release"] {
        run(&mut client(2, &format!("{verify} --key {key} artifact")));
        assert!(!client(2, &format!("{verify} --key {key} app.yaml")).output()?.status.success());
    }
    Ok(())
}

fn start(directory: &Path) -> Cluster {
    let cluster = dev(directory);
    cluster.api().post("sys/mounts/transit", json!({"type": "transit"}));
    cluster
}

/// Returns the `data` of a successful POST to the transit mount.
#[track_caller]
fn post(api: &Api, path: &str, body: Value) -> Value {
    api.post(&format!("transit/{path}"), body)["data"].take()
}

const DATA: &str = "c2VjcmV0";
