//! The transit engine on a real cluster, with sops and cosign as clients.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_testkit::program;
use serde_json::{Value, json};

use crate::cluster::{Cluster, POLLS_MAX, pause};

#[tokio::test(flavor = "multi_thread")]
async fn transit_serves_on_every_node_and_survives_the_leader() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let cluster = start(directory.path()).await?;
    let (leader, follower) = (cluster.leader()?, (cluster.leader()? + 1) % 3);

    only_the_create_capability_creates_keys(&cluster, follower).await?;
    batches_report_failed_items(&cluster, follower).await?;
    retired_versions_fail_on_every_node(&cluster, follower).await?;
    an_overdue_key_rotates(&cluster, follower).await?;

    let sealed = post(&cluster, leader, "encrypt/kept", json!({"plaintext": DATA})).await?;
    post(&cluster, follower, "keys/signer", json!({"type": "rsa-2048"})).await?;
    let items = json!({"batch_input": [{"input": DATA}, {"input": ""}]});
    let signed = post(&cluster, follower, "sign/signer", items).await?;
    let proof = json!({"input": DATA, "signature": signed["batch_results"][0]["signature"]});
    cluster.kill(leader)?;
    for node in [follower, (follower + 1) % 3] {
        eventually(&cluster, node, "POST transit/decrypt/kept", &sealed, "plaintext", DATA).await?;
        assert_eq!(post(&cluster, node, "verify/signer", proof.clone()).await?["valid"], true);
    }
    Ok(())
}

async fn only_the_create_capability_creates_keys(cluster: &Cluster, node: usize) -> Result<()> {
    for (name, capabilities, expected) in
        [("user", r#"["update"]"#, 403), ("owner", r#"["create"]"#, 200)]
    {
        let policy = format!("path \"transit/encrypt/*\" {{ capabilities = {capabilities} }}");
        let line = format!("PUT sys/policies/acl/{name}");
        send(cluster, node, &line, &json!({"policy": policy})).await?;
        let (_, token) =
            send(cluster, node, "POST auth/token/create", &json!({"policies": [name]})).await?;
        let token = token["auth"]["client_token"].as_str().context("a token")?;
        let (header, body) = (format!("x-vault-token: {token}\r\n"), r#"{"plaintext":""}"#);
        let response = cluster.ask(node, "POST /v1/transit/encrypt/new", &header, body).await?;
        assert_eq!(response.status, expected, "{name}: {}", response.body);
        let (status, _) = send(cluster, node, "GET transit/keys/new", &json!({})).await?;
        assert_eq!(status, if expected == 200 { 200 } else { 404 });
    }
    Ok(())
}

/// The first request creates its key, so the leader serves it; the follower serves the second.
async fn batches_report_failed_items(cluster: &Cluster, follower: usize) -> Result<()> {
    for (code, expected) in [(207, 207), (207, 207), (0, 400)] {
        let items = json!([{"plaintext": DATA}, {"plaintext": "!", "reference": "bad"}]);
        let body = json!({"batch_input": items, "partial_failure_response_code": code});
        let (status, response) =
            send(cluster, follower, "POST transit/encrypt/batch", &body).await?;
        let results = &response["data"]["batch_results"];
        assert_eq!((status, &results[1]["reference"]), (expected, &json!("bad")), "{response}");
        let opened = post(cluster, follower, "decrypt/batch", results[0].clone()).await?;
        assert_eq!(opened["plaintext"], DATA);
    }
    Ok(())
}

async fn retired_versions_fail_on_every_node(cluster: &Cluster, follower: usize) -> Result<()> {
    let old = post(cluster, follower, "encrypt/k", json!({"plaintext": DATA})).await?;
    for node in 0..3 {
        assert_eq!(post(cluster, node, "decrypt/k", old.clone()).await?["plaintext"], DATA);
    }
    post(cluster, follower, "keys/k/rotate", json!({})).await?;
    let new = post(cluster, follower, "rewrap/k", json!({"ciphertext": old["ciphertext"]})).await?;
    post(cluster, follower, "keys/k/config", json!({"min_decryption_version": 2})).await?;
    for node in 0..3 {
        assert_eq!(send(cluster, node, "POST transit/decrypt/k", &old).await?.0, 400);
        assert_eq!(post(cluster, node, "decrypt/k", new.clone()).await?["plaintext"], DATA);
    }
    Ok(())
}

/// The shortest period is an hour, so this restores a key that was created long ago.
async fn an_overdue_key_rotates(cluster: &Cluster, node: usize) -> Result<()> {
    let version = json!({"key": STANDARD.encode([7; 32]), "time": "2020-01-01T00:00:00Z"});
    let hour_ns = 3_600_000_000_000_u64;
    let policy =
        json!({"keys": {"1": version}, "latest_version": 1, "auto_rotate_period": hour_ns});
    let backup = STANDARD.encode(json!({"policy": policy}).to_string());
    post(cluster, node, "restore/overdue", json!({"backup": backup})).await?;
    eventually(cluster, node, "GET transit/keys/overdue", &json!({}), "latest_version", 2).await
}

#[tokio::test(flavor = "multi_thread")]
async fn transit_repeats_no_nonce_in_a_million_ciphertexts() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let cluster = start(directory.path()).await?;
    let batch = json!({"batch_input": vec![json!({"plaintext": ""}); 5000]}).to_string();
    let mut nonces = BTreeSet::new();
    for round in 0..200 {
        let response = cluster.as_root(round % 3, "POST /v1/transit/encrypt/k", &batch).await?;
        ensure!(response.status == 200, "{}", response.body);
        // A nonce is the first 12 bytes, which are 16 characters of base64.
        let ciphertexts = response.body.split("vault:v1:").skip(1);
        let starts = ciphertexts.filter_map(|text| text.as_bytes().first_chunk());
        nonces.extend(starts.map(|nonce| u128::from_be_bytes(*nonce)));
    }
    assert_eq!(nonces.len(), 1_000_000);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn transit_works_with_sops_and_cosign() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (cluster, home) = (start(directory.path()).await?, directory.path());
    let run = |node: usize, line: &str| run(&cluster, node, home, line);

    post(&cluster, 0, "keys/sops", json!({})).await?;
    std::fs::write(home.join("app.yaml"), "password: hunter2\n")?;
    let key = format!("{}/v1/transit/keys/sops", cluster.ready.nodes[1].api_addr);
    run(1, &format!("sops encrypt --in-place --hc-vault-transit {key} app.yaml"))?;
    let encrypted = std::fs::read_to_string(home.join("app.yaml"))?;
    assert!(encrypted.contains("vault:v1:") && !encrypted.contains("hunter2"), "{encrypted}");
    post(&cluster, 0, "keys/sops/rotate", json!({})).await?;
    assert_eq!(run(1, "sops decrypt app.yaml")?, "password: hunter2\n");

    // An empty trusted root keeps cosign from contacting Sigstore's services.
    let root = json!({"mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1"});
    std::fs::write(home.join("root.json"), root.to_string())?;
    std::fs::write(home.join("artifact"), "a release")?;
    run(0, "cosign generate-key-pair --kms hashivault://release")?;
    let offline = "--use-signing-config=false --tlog-upload=false";
    run(
        1,
        &format!("cosign sign-blob -y --key hashivault://release {offline} --bundle b artifact"),
    )?;
    for key in ["cosign.pub", "hashivault://release"] {
        let verify =
            "cosign verify-blob --insecure-ignore-tlog --trusted-root root.json --bundle b";
        run(2, &format!("{verify} --key {key} artifact"))?;
        assert!(run(2, &format!("{verify} --key {key} app.yaml")).is_err());
    }
    Ok(())
}

/// Runs a client program against one node and returns its output.
fn run(cluster: &Cluster, node: usize, home: &Path, line: &str) -> Result<String> {
    let mut words = line.split(' ');
    let output = Command::new(program(words.next().context("a program")?))
        .args(words)
        .current_dir(home)
        .env_clear()
        .env("HOME", home)
        .env("VAULT_ADDR", &cluster.ready.nodes[node].api_addr)
        .env("VAULT_TOKEN", &cluster.ready.root_token)
        .env("VAULT_CACERT", cluster.ready.ca_file.as_ref().context("a CA")?)
        .env("SOPS_DISABLE_VERSION_CHECK", "1")
        .env("TUF_MIRROR", format!("file://{}", home.display()))
        .output()?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

async fn start(directory: &Path) -> Result<Cluster> {
    let cluster = Cluster::start(directory).await?;
    let (status, response) =
        send(&cluster, 0, "POST sys/mounts/transit", &json!({"type": "transit"})).await?;
    ensure!(status < 300, "{response}");
    Ok(cluster)
}

/// Sends `line`, such as `GET transit/keys/k`, with the root token.
async fn send(cluster: &Cluster, node: usize, line: &str, body: &Value) -> Result<(u16, Value)> {
    let body = if line.starts_with("GET") { String::new() } else { body.to_string() };
    let response = cluster.as_root(node, &line.replace(' ', " /v1/"), &body).await?;
    Ok((response.status, serde_json::from_str(&response.body).unwrap_or_default()))
}

/// Returns the `data` of a successful POST to the transit mount.
async fn post(cluster: &Cluster, node: usize, path: &str, body: Value) -> Result<Value> {
    let (status, mut response) =
        send(cluster, node, &format!("POST transit/{path}"), &body).await?;
    ensure!(status < 300, "{path}: {status} {response}");
    Ok(response["data"].take())
}

/// Repeats a request until a field of its `data` has the expected value.
async fn eventually(
    cluster: &Cluster,
    node: usize,
    line: &str,
    body: &Value,
    field: &str,
    expected: impl Into<Value>,
) -> Result<()> {
    let expected = expected.into();
    for _ in 0..POLLS_MAX {
        if send(cluster, node, line, body).await?.1["data"][field] == expected {
            return Ok(());
        }
        pause().await;
    }
    bail!("{line} never returned {field} = {expected}")
}

const DATA: &str = "c2VjcmV0";
