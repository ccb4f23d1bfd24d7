//! Headers that a configuration asks for, from its file to the answers of a real node.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::plain::Process;

#[tokio::test]
async fn answers_carry_the_headers_of_their_status() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let extra = json!({
        "enable_response_header_hostname": true,
        "enable_response_header_raft_node_id": true,
        "listener": {"tcp": {"custom_response_headers": {
            "default": {"X-A": ["any", "other"]},
            "4xx": {"X-A": ["class"]},
            "405": {"X-A": ["code"]},
        }}},
    });
    let node = Process::start(directory.path(), "one", &extra, &[])?;
    node.wait("sys/seal-status", |_| true).await?;
    let host = format!("x-vault-hostname: {}", rustix::system::uname().nodename().to_str()?);
    for (method, path, custom) in [
        ("GET", "sys/leader", "x-a: any; other"),
        ("GET", "sys/health?uninitcode=x", "x-a: class"),
        ("PUT", "sys/leader", "x-a: code"),
    ] {
        let (head, _) = node.exchange(method, path, "", "").await?;
        for wanted in [custom, &host, "x-vault-raft-node-id: one"] {
            ensure!(head.lines().any(|line| line == wanted), "no {wanted} in {head}");
        }
        ensure!(head.matches("x-a:").count() == 1, "{head}");
    }
    Ok(())
}

#[tokio::test]
async fn a_token_of_a_network_works_from_there_through_a_proxy() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let extra = json!({
        "seal": {"static": {"key_env": "SEAL_KEY"}},
        "listener": {"tcp": {
            "x_forwarded_for_authorized_addrs": "127.0.0.1",
            "x_forwarded_for_reject_not_present": false,
        }},
    });
    let node =
        Process::start(directory.path(), "one", &extra, &[("SEAL_KEY", &"c4a7".repeat(16))])?;
    node.wait("sys/seal-status", |_| true).await?;
    let write = async |path: &str, headers: &str, body: Value| {
        let (status, answer) = node.ask("PUT", path, headers, &body.to_string()).await?;
        ensure!(status < 300, "{path}: {status} {answer}");
        Ok(serde_json::from_str::<Value>(&answer).unwrap_or_default())
    };
    let made =
        write("sys/init", "", json!({"recovery_shares": 3, "recovery_threshold": 2})).await?;
    let root = format!("x-vault-token: {}\r\n", made["root_token"].as_str().context("a token")?);
    node.wait("sys/health", |health| health["standby"] == false).await?;
    write("auth/token/roles/far", &root, json!({"token_bound_cidrs": ["10.0.0.0/8"]})).await?;
    let made = write("auth/token/create/far", &root, json!({"policies": ["default"]})).await?;
    ensure!(made["mount_type"] == "token", "{made}");
    let token = made["auth"]["client_token"].as_str().context("a token")?;
    for (hops, expected) in [("10.0.0.1", 200), ("10.0.0.1, 192.0.2.1", 403)] {
        let headers = format!("x-vault-token: {token}\r\nx-forwarded-for: {hops}\r\n");
        let (status, answer) = node.ask("GET", "auth/token/lookup-self", &headers, "").await?;
        ensure!(status == expected, "{hops}: {status} {answer}");
    }
    Ok(())
}
