//! The SDK against a real node, for cases in which a fake would only repeat the SDK's assumptions.

use anyhow::{Context, ensure};
use conclave_sdk::{Client, ErrorCode, Operation};
use conclave_testkit::Node;
use serde_json::{Value, json};

use crate::grpc::{connect, mount_secret, new_cluster, write};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_secret_differs_from_a_missing_mount_or_deleted_version() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (node, token) = new_cluster(directory.path(), &json!({})).await?;
    let client = connect(&node.api, &token).await?;
    mount_secret(&client).await?;
    write(&client, "secret/config", json!({"delete_version_after": "1h"})).await?;
    let kv = client.kv("secret");
    kv.put("a", json!({"n": 1}), None).await?;
    kv.update("a", |old| json!({"old": old})).await?;
    let secret = kv.get("a", None).await?.context("it was written")?;
    ensure!(secret.value()? == json!({"old": {"n": 1}}), "a scheduled deletion has no effect yet");

    ensure!(kv.get("b", None).await?.is_none() && kv.list("b").await?.is_empty());
    let mistyped = client.kv("secert");
    ensure!(mistyped.get("a", None).await.is_err() && mistyped.list("").await.is_err());

    kv.delete("a", &[]).await?;
    let read = client.logical().call(Operation::Read, "secret/data/a", None).await;
    let refused = read.err().context("it was deleted")?;
    let body: Value = serde_json::from_slice(refused.data().context("a body")?)?;
    ensure!(body["metadata"]["version"] == 2, "{body}");
    ensure!(!format!("{refused} {refused:?}").contains("metadata"));
    Ok(())
}

/// The most keys and the longest values allowed, made of a character that JSON escapes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_version_returns_the_largest_custom_metadata() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (node, token) = new_cluster(directory.path(), &json!({})).await?;
    let client = connect(&node.api, &token).await?;
    mount_secret(&client).await?;
    let quotes = |count: usize| "\"".repeat(count);
    let pair = |number: u32| (format!("{number:02}{}", quotes(126)), Value::from(quotes(512)));
    let custom = Value::Object((0..64).map(pair).collect());
    let kv = client.kv("secret");
    kv.put("a", json!({"n": 1}), None).await?;
    write(&client, "secret/metadata/a", json!({"custom_metadata": custom})).await?;
    kv.delete("a", &[]).await?;
    let read = client.logical().call(Operation::Read, "secret/data/a", None).await;
    let refused = read.err().context("it was deleted")?;
    let body: Value = serde_json::from_slice(refused.data().context("a body")?)?;
    ensure!(body["metadata"]["custom_metadata"] == custom);
    ensure!(kv.get("a", None).await?.is_some_and(|deleted| deleted.data.is_empty()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restricted_tokens_can_use_all_their_permissions() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (node, token) = new_cluster(directory.path(), &json!({})).await?;
    let root = connect(&node.api, &token).await?;
    mount_secret(&root).await?;
    let policy = "path \"secret/*\" {\n capabilities = [\"create\", \"list\"]\n pagination_limit = 2\n}\n\
                  path \"sys/rotate\" {\n capabilities = [\"update\", \"sudo\"]\n}";
    write(&root, "sys/policies/acl/narrow", json!({"policy": policy})).await?;
    let names = ["a", "b", "c", "d", "e"];
    for name in names {
        narrow(&node, &root, 1).await?.kv("secret").put(name, json!({"n": 1}), None).await?;
    }
    ensure!(narrow(&node, &root, 0).await?.kv("secret").list("").await? == names);

    // The refused attempt with a request ID does not count as a use, so the rotation gets the only
    // one.
    let once = narrow(&node, &root, 1).await?;
    write(&once, "sys/rotate", json!({})).await?;
    let again = once.logical().call(Operation::Write, "sys/rotate", None).await;
    ensure!(again.err().and_then(|error| error.code()) == Some(ErrorCode::PermissionDenied));
    Ok(())
}

/// Only the policy `default` lets a token open a session.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_that_may_not_open_a_session_writes_without_one() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (node, token) = new_cluster(directory.path(), &json!({})).await?;
    let root = connect(&node.api, &token).await?;
    mount_secret(&root).await?;
    let policy = r#"path "secret/*" { capabilities = ["create"] }"#;
    write(&root, "sys/policies/acl/bare", json!({"policy": policy})).await?;
    let body = json!({"policies": ["bare"], "no_default_policy": true, "num_uses": 1});
    let wrapping = root.logical().with_wrap_ttl("60")?;
    let wrapped = wrapping.call(Operation::Write, "auth/token/create", Some(&body)).await?;
    let info: Value = serde_json::from_slice(&wrapped.wrap_info.context("it is wrapped")?)?;

    let opener = connect(&node.api, info["token"].as_str().context("a token")?).await?;
    let created = opener.logical().call(Operation::Write, "sys/wrapping/unwrap", None).await?;
    let auth: Value = serde_json::from_slice(&created.auth.context("a token")?)?;
    let bare = connect(&node.api, auth["client_token"].as_str().context("a token")?).await?;
    bare.kv("secret").put("a", json!({"n": 1}), None).await?;
    Ok(())
}

/// The response exceeds the default message limit of gRPC libraries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_response_arrives() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (node, token) = new_cluster(directory.path(), &json!({})).await?;
    let client = connect(&node.api, &token).await?;
    mount_secret(&client).await?;
    let custom = (0..64).map(|number| (format!("{number:0128}"), json!("v".repeat(512))));
    let body = json!({"custom_metadata": Value::Object(custom.collect())});
    for number in 0..110 {
        write(&client, &format!("secret/metadata/{number}"), body.clone()).await?;
    }
    let all = client.logical().call(Operation::List, "secret/detailed-metadata/", None).await?;
    ensure!(all.data.len() > 4 << 20, "{} bytes", all.data.len());
    Ok(())
}

/// KV version 1 would treat `data/` as part of the name, and store the whole body as the secret.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn typed_calls_are_refused_at_a_mount_without_versions() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let (node, token) = new_cluster(directory.path(), &json!({})).await?;
    let client = connect(&node.api, &token).await?;
    write(&client, "sys/mounts/old", json!({"type": "kv"})).await?;
    write(&client, "old/data/a", json!({"n": 1})).await?;
    let kv = client.kv("old");
    for (call, error) in [
        ("put", kv.put("a", json!({"n": 2}), None).await.err()),
        ("get", kv.get("a", None).await.err()),
        ("list", kv.list("").await.err()),
        ("delete", kv.delete("a", &[]).await.err()),
        ("delete of a version", kv.delete("a", &[1]).await.err()),
    ] {
        let message = error.with_context(|| format!("{call} was served"))?.to_string();
        ensure!(message.contains("not a KV version 2 mount"), "{call}: {message}");
    }
    let kept = client.logical().call(Operation::Read, "old/data/a", None).await?;
    ensure!(kept.value()? == json!({"n": 1}));
    Ok(())
}

async fn narrow(node: &Node, root: &Client, uses: u64) -> anyhow::Result<Client> {
    let body = json!({"policies": ["narrow"], "num_uses": uses});
    let created = root.logical().call(Operation::Write, "auth/token/create", Some(&body)).await?;
    let auth: Value = serde_json::from_slice(&created.auth.context("a token")?)?;
    connect(&node.api, auth["client_token"].as_str().context("a token")?).await
}
