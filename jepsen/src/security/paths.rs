//! Path canonicalization.

use anyhow::ensure;
use serde_json::json;

use super::Cell;

/// CVE-2026-3605: `..` was resolved after the ACL check, so a caller could delete other secrets.
pub(super) async fn row_001_no_spelling_of_dots_reaches_another_secret(
    cell: &Cell,
) -> anyhow::Result<()> {
    let mount = cell.kv().await?;
    for path in ["b", "b", "a/x"] {
        cell.put(&format!("{mount}/data/{path}"), json!({"from": path})).await?;
    }
    let rule = format!("path \"{mount}/metadata/a/*\" {{ capabilities = [\"delete\"] }}");
    let caller = cell.with_policy("a", &rule).await?;
    let b = format!("{mount}/metadata/b");
    let before = cell.root().get(&b).await?.done("b")?.at("/data/versions")?;
    let spellings = [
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
    for spelling in spellings {
        for method in ["DELETE", "GET", "LIST"] {
            let path = format!("{mount}/metadata/{spelling}");
            caller
                .call(method, &path, &[], b"")
                .await?
                .is(&[400], &format!("{method} {spelling}"))?;
        }
    }
    let after = cell.root().get(&b).await?.done("b afterwards")?.at("/data/versions")?;
    ensure!(before == after, "b was {before} and is {after}");
    let right = format!("{mount}/metadata/a/x");
    caller.delete(&right).await?.is(&[204], "what the rule allows")?;
    Ok(())
}

/// The router, the ACL and the storage decode a path in the same way, or it is rejected.
pub(super) async fn row_005_what_decoders_disagree_about_is_refused_or_one_key(
    cell: &Cell,
) -> anyhow::Result<()> {
    let mount = cell.kv().await?;
    let root = cell.root();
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
        root.get(&path).await?.is(&[400], &format!("GET {name}"))?;
        root.post(&path, &json!({"data": {}})).await?.is(&[400], &format!("POST {name}"))?;
    }
    one_key_is_one_rule(cell, &mount, ["caf%C3%A9", "cafe%CC%81"]).await?;
    let keys = root.list(&format!("{mount}/metadata")).await?.done("a list")?;
    let keys = keys.texts("/data/keys")?;
    ensure!(keys.len() == 1, "one name was written, there are {keys:?}");
    Ok(())
}

/// The NFC and NFD forms of a name share neither a secret nor a rule. Different percent-encodings
/// of one form share both.
async fn one_key_is_one_rule(
    cell: &Cell,
    mount: &str,
    [known, other]: [&str; 2],
) -> anyhow::Result<()> {
    let path = format!("{mount}/data/{known}");
    cell.put(&path, json!({"is": known})).await?;
    let rule = format!("path \"{mount}/data/caf\u{e9}\" {{ capabilities = [\"read\"] }}");
    let caller = cell.with_policy("nfc", &rule).await?;
    let [lower, upper] = [path.to_lowercase(), path.replace("f%", "%66%")];
    for same in [&path, &lower, &upper] {
        caller.get(same).await?.is(&[200], same)?;
    }
    let other = format!("{mount}/data/{other}");
    caller.get(&other).await?.is(&[400, 403], "the other encoding, without a rule")?;
    cell.root().get(&other).await?.is(&[400, 404], "the other encoding, never written")?;
    Ok(())
}

/// Handlers and the ACL cannot disagree about `//` or a trailing slash.
pub(super) async fn row_006_doubled_and_trailing_slashes_are_refused(
    cell: &Cell,
) -> anyhow::Result<()> {
    let mount = cell.kv().await?;
    cell.put(&format!("{mount}/data/x"), json!({})).await?;
    let root = cell.root();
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
            let tried = root.call_at(method, target, &[], body.as_bytes()).await?;
            let right: &[u16] = if target.contains("//") { &[307] } else { &[400] };
            let tried = tried.is(right, &format!("{method} {target}"))?;
            if tried.status == 307 {
                let clean = target.replace("//", "/");
                ensure!(
                    tried.header("location") == Some(clean.as_str()),
                    "{target}: {}",
                    tried.head
                );
            }
        }
    }
    for (method, path) in [("LIST", "metadata"), ("LIST", "metadata/"), ("GET", "metadata/?list=1")]
    {
        let listed = root.call(method, &format!("{mount}/{path}"), &[], b"").await?;
        let keys = listed.done(path)?.texts("/data/keys")?;
        ensure!(keys == ["x"], "{method} {path}: {keys:?}");
    }
    let versions = root.get(&format!("{mount}/metadata/x")).await?.at("/data/current_version")?;
    ensure!(versions == json!(1), "a refused encoding wrote version {versions}");
    Ok(())
}
