//! The KV engine's size limits, handling of special characters, and capabilities.

use std::collections::BTreeMap;

use anyhow::ensure;
use serde_json::{Value, json};

use super::TestCase;
use crate::response::ResponseExt;

/// CVE-2021-45042: an oversized key crashed the storage backend.
pub(super) async fn oversized_input_is_rejected_without_a_crash(
    case: &TestCase,
) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let root = case.root();
    let names = [
        ("a name of 64 KiB", "k".repeat(64 << 10)),
        ("a name of 8 KiB", "k".repeat(8 << 10)),
        ("10,000 segments", vec!["k"; 10_000].join("/")),
        ("1,000 segments", vec!["k"; 1000].join("/")),
        ("a name of 4 KiB of escapes", "%41".repeat(4 << 10)),
    ];
    for (what, name) in &names {
        for (method, body) in [("POST", "{\"data\":{}}"), ("GET", ""), ("DELETE", ""), ("LIST", "")]
        {
            for head in ["data", "metadata"] {
                let path = format!("{mount}/{head}/{name}");
                let response = root.call(method, &path, &[], body.as_bytes()).await?;
                response
                    .check(&[400, 405, 413, 414, 431], &format!("{method} {head} of {what}"))?;
            }
        }
    }
    let large = |bytes: usize| json!({"data": {"v": "x".repeat(bytes)}});
    root.post(&format!("{mount}/data/fits"), &large(1 << 20))
        .await?
        .check_ok("a value at the limit")?;
    for bytes in [(1 << 20) + 1, 2 << 20, 33 << 20] {
        let response = root.post(&format!("{mount}/data/large"), &large(bytes)).await?;
        response.check(&[400, 413], &format!("a value of {bytes} bytes"))?;
    }
    let long = json!({"custom_metadata": {"k": "v".repeat(1 << 16)}});
    root.post(&format!("{mount}/metadata/long"), &long)
        .await?
        .check(&[400, 413], "long metadata")?;
    let metadata = json!({"policies": "default", "meta": {"k": "v".repeat(1 << 16)}});
    root.post("auth/token/create", &metadata).await?.check(&[400, 413], "a token's metadata")?;
    for (path, body) in [
        (format!("sys/policies/acl/{}", "p".repeat(600)), json!({"policy": "path \"x\" {}"})),
        (case.named("x").repeat(400), json!({"type": "kv"})),
    ] {
        let path = if path.starts_with("sys/") { path } else { format!("sys/mounts/{path}") };
        root.post(&path, &body).await?.check(&[400, 414, 431], "a long name")?;
    }
    let text = format!("path \"x\" {{ capabilities = [\"read\"] }} # {}", "c".repeat(600 << 10));
    let path = format!("sys/policies/acl/{}", case.named("long"));
    root.post(&path, &json!({ "policy": text })).await?.check(&[400, 413], "a long policy")?;
    for node in &case.nodes {
        let read = root.at(node).get(&format!("{mount}/data/fits")).await?;
        read.check(&[200], &format!("node {} still serves", node.info.id))?;
    }
    Ok(())
}

/// CVE-2023-0620: a configuration value was interpolated into a storage query.
pub(super) async fn quotes_and_newlines_are_data(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let root = case.root();
    case.put(&format!("{mount}/data/neighbour"), json!({"is": "here"})).await?;
    let texts = [
        "'; DROP TABLE x; --",
        "\" OR \"\"=\"",
        "a\nb\r\nc",
        "$(id) `id` ${x} {{x}} %s%n",
        "\\'\\\"\\",
        "../..",
        "*+?",
    ];
    for (number, text) in texts.into_iter().enumerate() {
        let path = format!("{mount}/data/t{number}");
        case.put(&path, json!({ text: text })).await?;
        let read = root.get(&path).await?.check_ok("a secret")?.field("/data/data")?;
        ensure!(read == json!({ text: text }), "{text:?} came back as {read}");
        let custom = json!({"custom_metadata": {"note": text}});
        let metadata = format!("{mount}/metadata/t{number}");
        // Custom metadata rejects unprintable characters.
        let response =
            root.post(&metadata, &custom).await?.check(&[204, 400], "custom metadata")?;
        if response.status == 204 {
            let read = root.get(&metadata).await?.string("/data/custom_metadata/note")?;
            ensure!(read == text, "{text:?} came back as {read:?}");
        }
        let tuned = json!({ "description": text });
        root.post(&format!("sys/mounts/{mount}/tune"), &tuned).await?.check_ok("a description")?;
        let read =
            root.get(&format!("sys/mounts/{mount}/tune")).await?.string("/data/description")?;
        ensure!(read == text, "{text:?} came back as {read:?}");
        let named = json!({"policies": "default", "meta": {"by": text}, "display_name": text});
        let token = case.token(named).await?;
        let read = token.get("auth/token/lookup-self").await?.string("/data/meta/by")?;
        ensure!(read == text, "{text:?} came back as {read:?}");
    }
    for name in ["it's", "a;b", "%22q%22", "a%20--", "100%25", "%7Bx%7D", "*", "+"] {
        let path = format!("{mount}/data/odd/{name}");
        case.put(&path, json!({"name": name})).await?;
        let read = root.get(&path).await?.check_ok(name)?.string("/data/data/name")?;
        ensure!(read == name, "{name} came back as {read}");
    }
    let keys = root.list(&format!("{mount}/metadata/odd")).await?.strings("/data/keys")?;
    ensure!(keys.len() == 8, "8 odd names were written, there are {keys:?}");
    root.delete(&format!("{mount}/metadata/odd/*")).await?.check_ok("one name")?;
    let keys = root.list(&format!("{mount}/metadata/odd")).await?.strings("/data/keys")?;
    ensure!(keys.len() == 7, "one of 8 names was deleted, there are {keys:?}");
    root.get(&format!("{mount}/data/neighbour")).await?.check(&[200], "the neighbour")?;
    Ok(())
}

/// Each operation is allowed by exactly one capability.
pub(super) async fn each_kv_operation_needs_its_capability(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    for version in 0..3 {
        case.put(&format!("{mount}/data/x"), json!({"version": version, "a": 1})).await?;
    }
    let mut callers = BTreeMap::new();
    for capability in CAPABILITIES {
        let rule = format!("path \"{mount}/*\" {{ capabilities = [\"{capability}\"] }}");
        callers.insert(capability, case.with_policy(capability, &rule).await?);
    }
    for (method, path, body, needed) in operations() {
        let path = format!("{mount}/{path}");
        for capability in CAPABILITIES.into_iter().filter(|capability| *capability != needed) {
            let response = callers[capability].call_json(method, &path, &body).await?;
            response.check(&[403], &format!("{method} {path} with {capability} alone"))?;
        }
        let response = callers[needed].call_json(method, &path, &body).await?;
        response.check(&[200, 204], &format!("{method} {path} with {needed}"))?;
    }
    check_destroyed_version(case, &mount).await
}

const CAPABILITIES: [&str; 7] = ["create", "read", "update", "delete", "list", "patch", "sudo"];

/// Each operation and the capability that it needs. Later ones depend on the earlier ones.
fn operations() -> Vec<(&'static str, &'static str, Value, &'static str)> {
    let versions = json!({"versions": [1]});
    let data = json!({"data": {"b": 2}});
    vec![
        ("GET", "data/x", Value::Null, "read"),
        ("GET", "data/x?version=1", Value::Null, "read"),
        ("GET", "subkeys/x", Value::Null, "read"),
        ("GET", "metadata/x", Value::Null, "read"),
        ("LIST", "metadata", Value::Null, "list"),
        ("LIST", "detailed-metadata", Value::Null, "list"),
        ("POST", "data/new", data.clone(), "create"),
        ("POST", "data/x", data.clone(), "update"),
        ("PATCH", "data/x", data, "patch"),
        ("POST", "metadata/named", json!({"max_versions": 5}), "create"),
        ("POST", "metadata/x", json!({"max_versions": 9}), "update"),
        ("PATCH", "metadata/x", json!({"max_versions": 8}), "patch"),
        ("POST", "delete/x", versions.clone(), "update"),
        ("POST", "undelete/x", versions.clone(), "update"),
        ("POST", "destroy/x", versions, "update"),
        ("DELETE", "data/x", Value::Null, "delete"),
        ("DELETE", "metadata/new", Value::Null, "delete"),
        ("GET", "config", Value::Null, "read"),
        ("POST", "config", json!({"max_versions": 7}), "update"),
    ]
}

/// Checks that the destroyed version 1 is unreadable through every route and node.
async fn check_destroyed_version(case: &TestCase, mount: &str) -> anyhow::Result<()> {
    let versions = json!({"versions": [1]});
    let undeleted = case.root().post(&format!("{mount}/undelete/x"), &versions).await?;
    undeleted.check(&[200, 204, 400], "undelete of a destroyed version")?;
    let copied = json!({"to": "copy"});
    case.root()
        .post(&format!("{mount}/copy/x"), &copied)
        .await?
        .check(&[200, 204, 400], "a copy")?;
    for node in &case.nodes {
        let root = case.root().at(node);
        for path in ["data/x", "subkeys/x", "data/copy"] {
            let read = root.get(&format!("{mount}/{path}?version=1")).await?;
            let read = read.check(&[404], &format!("{path}, destroyed"))?;
            ensure!(!read.text().contains("\"a\""), "{path} shows it: {read}");
        }
    }
    Ok(())
}
