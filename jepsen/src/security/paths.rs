//! Path canonicalization.

use anyhow::ensure;
use serde_json::json;

use super::TestCase;
use crate::response::ResponseExt;

/// CVE-2026-3605: `..` was resolved after the ACL check, so a caller could delete other secrets.
pub(super) async fn dot_segments_are_rejected(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    for path in ["b", "b", "a/x"] {
        case.put(&format!("{mount}/data/{path}"), json!({"from": path})).await?;
    }
    let rule = format!("path \"{mount}/metadata/a/*\" {{ capabilities = [\"delete\"] }}");
    let caller = case.with_policy("a", &rule).await?;
    let b = format!("{mount}/metadata/b");
    let before = case.root().get(&b).await?.check_ok("b")?.field("/data/versions")?;
    let variants = [
        "a/../b",
        "a/%2e%2e/b",
        "a/.%2e/b",
        "a/..%2fb",
        "a/%2e%2e%2fb",
        "a/%252e%252e/b",
        "a/..%252fb",
        "a%5c..%5cb",
        "a/..%5cb",
        "a/..",
        "a/.",
        "a/./x",
        "a/./../b",
        "a/%c0%ae%c0%ae/b",
    ];
    for variant in variants {
        for method in ["DELETE", "GET", "LIST"] {
            let path = format!("{mount}/metadata/{variant}");
            caller
                .call(method, &path, &[], b"")
                .await?
                .check(&[400], &format!("{method} {variant}"))?;
        }
    }
    let after = case.root().get(&b).await?.check_ok("b afterwards")?.field("/data/versions")?;
    ensure!(before == after, "b was {before} and is {after}");
    caller.delete(&format!("{mount}/metadata/a/x")).await?.check(&[204], "what the rule allows")?;
    Ok(())
}

/// The router, the ACL and the storage decode a path in the same way, or it is rejected.
pub(super) async fn ambiguous_path_encodings_are_rejected(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let root = case.root();
    let refused = [
        "a%2F%2fb",
        "a%00b",
        "%ff",
        "%c0%af",
        "a%0d%0ab",
        "a%0ab",
        "a%7f",
        "a%zz",
        "a%2",
        "a%e2%80%8bb",
        "a%ef%bb%bf",
        "a%e2%80%aeb",
    ];
    for name in refused {
        let path = format!("{mount}/data/{name}");
        root.get(&path).await?.check(&[400], &format!("GET {name}"))?;
        root.post(&path, &json!({"data": {}})).await?.check(&[400], &format!("POST {name}"))?;
    }
    check_unicode_forms(case, &mount, ["caf%C3%A9", "cafe%CC%81"]).await?;
    let keys = root.list(&format!("{mount}/metadata")).await?.check_ok("a list")?;
    let keys = keys.strings("/data/keys")?;
    ensure!(keys.len() == 1, "one name was written, there are {keys:?}");
    Ok(())
}

/// The NFC and NFD forms of a name share neither a secret nor a rule. Different percent-encodings
/// of one form share both.
async fn check_unicode_forms(
    case: &TestCase,
    mount: &str,
    [known, other]: [&str; 2],
) -> anyhow::Result<()> {
    let path = format!("{mount}/data/{known}");
    case.put(&path, json!({"is": known})).await?;
    let rule = format!("path \"{mount}/data/caf\u{e9}\" {{ capabilities = [\"read\"] }}");
    let caller = case.with_policy("nfc", &rule).await?;
    let [lower, upper] = [path.to_lowercase(), path.replace("f%", "%66%")];
    for same in [&path, &lower, &upper] {
        caller.get(same).await?.check(&[200], same)?;
    }
    let other = format!("{mount}/data/{other}");
    caller.get(&other).await?.check(&[400, 403], "the other encoding, without a rule")?;
    case.root().get(&other).await?.check(&[400, 404], "the other encoding, never written")?;
    Ok(())
}

/// Handlers and the ACL cannot disagree about `//` or a trailing slash.
pub(super) async fn extra_slashes_are_redirected_or_rejected(
    case: &TestCase,
) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    case.put(&format!("{mount}/data/x"), json!({})).await?;
    let root = case.root();
    let body = json!({"data": {}}).to_string();
    let targets = [
        "/v1//sys/mounts".to_owned(),
        "//v1/sys/mounts".to_owned(),
        format!("/v1/{mount}//data/x"),
        format!("/v1/{mount}/data//x"),
        format!("/v1/{mount}/data/x/"),
        format!("/v1/{mount}/data/x//"),
        format!("/v1//{mount}/data/x"),
    ];
    for target in &targets {
        for (method, body) in [("GET", ""), ("POST", body.as_str()), ("DELETE", "")] {
            let response = root.call(method, target, &[], body.as_bytes()).await?;
            let statuses: &[u16] = if target.contains("//") { &[307] } else { &[400] };
            let response = response.check(statuses, &format!("{method} {target}"))?;
            if response.status == 307 {
                let clean = target.replace("//", "/");
                ensure!(
                    response.header("location") == Some(clean.as_str()),
                    "{target}: {response:?}"
                );
            }
        }
    }
    for (method, path) in [("LIST", "metadata"), ("LIST", "metadata/"), ("GET", "metadata/?list=1")]
    {
        let listed = root.call(method, &format!("{mount}/{path}"), &[], b"").await?;
        let keys = listed.check_ok(path)?.strings("/data/keys")?;
        ensure!(keys == ["x"], "{method} {path}: {keys:?}");
    }
    let versions =
        root.get(&format!("{mount}/metadata/x")).await?.field("/data/current_version")?;
    ensure!(versions == json!(1), "a refused encoding wrote version {versions}");
    Ok(())
}
