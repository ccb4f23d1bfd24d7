//! A node that opens by its static key, and has no shares.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::plain::Process;

#[tokio::test]
async fn sealed_on_purpose_it_opens_to_who_gives_that_key() -> anyhow::Result<()> {
    let (directory, key) = (tempfile::tempdir()?, "c4a7".repeat(16));
    let extra = json!({"seal": {"static": {"key_env": "SEAL_KEY"}}});
    let node = Process::start(directory.path(), "one", &extra, &[("SEAL_KEY", &key)])?;
    node.wait("sys/seal-status", |_| true).await?;
    let (status, _) = node.ask("PUT", "sys/init", "", r#"{"recovery_threshold": 3}"#).await?;
    ensure!(status == 400, "three of no shares: {status}");
    let made: Value = serde_json::from_str(&node.ask("PUT", "sys/init", "", "{}").await?.1)?;
    let root = format!("x-vault-token: {}\r\n", made["root_token"].as_str().context("a token")?);
    node.wait("sys/health", |health| health["standby"] == false).await?;
    ensure!(node.ask("PUT", "sys/seal", &root, "").await?.0 == 204);
    node.wait("sys/seal-status", |status| status["sealed"] == true).await?;
    let unseal = async |key: &str| {
        node.ask("PUT", "sys/unseal", "", &json!({ "key": key }).to_string()).await
    };
    for wrong in ["c4a8".repeat(16), format!("{key}01"), "c4".into()] {
        let (status, answer) = unseal(&wrong).await?;
        ensure!(status == 400 && answer.contains("provide its static key"), "{status} {answer}");
    }
    let (status, answer) = unseal(&key).await?;
    ensure!(status == 200 && answer.contains(r#""sealed":false"#), "{status} {answer}");
    Ok(())
}
