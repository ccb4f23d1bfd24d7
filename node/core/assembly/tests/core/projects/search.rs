//! `sys/search/keys`.

use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::ErrorCode;
use serde_json::json;

use super::{post, put};

#[test]
fn the_pages_cover_a_large_mount_once() {
    let bench = Bench::new();
    let names = (0..5_200).map(|number| format!("secret/{:02}/{number:04}", number / 70));
    let names: Vec<_> = names.collect();
    for batch in names.chunks(128) {
        let write = |path| json!({"op": "write", "path": path, "data": {"API_KEY": "canary"}});
        let operations: Vec<_> = batch.iter().map(write).collect();
        bench.write("sys/txn", &json!({"operations": operations})).unwrap();
    }
    assert_eq!(search(&bench, &bench.root_token, "secret/", "key"), names);
    assert_eq!(search(&bench, &bench.root_token, "secret/01", "key"), names[70..140]);
    assert_invalid(bench.write(ROUTE, &json!({"path": "secret", "query": "a", "after": "01/"})));
}

#[test]
fn a_caller_finds_only_what_they_could_list_and_read() {
    let (bench, data) = (Bench::new(), json!({"db": {"Password": "canary"}}));
    for name in "a/open a/denied a/deleted a/wrapped named unlisted/x unread/x".split(' ') {
        put(&bench, name, &data);
    }
    bench.delete("secret/data/a/deleted").unwrap();
    bench.write("sys/mounts/old", &json!({"type": "kv"})).unwrap();
    bench.write("old/a/b", &data).unwrap();
    let rules = r#"
        path "secret/metadata/a/*" { capabilities = ["list"] }
        path "secret/data/a/*" { capabilities = ["read"] }
        path "secret/data/a/denied" { capabilities = ["deny"] }
        path "secret/subkeys/a/denied" { capabilities = ["read"] }
        path "secret/data/a/wrapped" {
          capabilities = ["read"]
          min_wrapping_ttl = "1m"
        }
        path "secret/data/named" { capabilities = ["read"] }
        path "secret/data/unlisted/*" { capabilities = ["read"] }
        path "secret/metadata/unread/*" { capabilities = ["list"] }"#;
    bench.write_policy("some", rules);
    let token = bench.create_token(&json!({"policies": ["some"]}));
    assert_eq!(search(&bench, &token, "secret", "db.pass"), ["secret/a/open", "secret/named"]);
    assert!(search(&bench, &token, "secret", "canary").is_empty());
    assert_eq!(search(&bench, &bench.root_token, "old", "pass"), ["old/a/b"]);
    for name in ["a/open", "unlisted/x", "a/denied", "unread/x"] {
        let found = search(&bench, &token, &format!("secret/{name}"), "pass");
        assert_eq!(found.len() == 1, super::reads(&bench, &token, name));
    }
    for path in ["old", "missing"] {
        let result = post(&bench, &token, ROUTE, &json!({"path": path, "query": "pass"}));
        assert_eq!(code(result), ErrorCode::PermissionDenied);
    }
}

/// The matching paths of all pages.
fn search(bench: &Bench, token: &str, path: &str, query: &str) -> Vec<String> {
    let (mut body, mut paths) = (json!({"path": path, "query": query}), Vec::new());
    while body["after"] != "" {
        let page = post(bench, token, ROUTE, &body).unwrap();
        assert!(!page.to_string().contains("canary") && page["searched"].as_u64() <= Some(1_000));
        let matches = page["matches"].as_array().unwrap().iter();
        paths.extend(matches.map(|found| found["path"].as_str().unwrap().to_owned()));
        body["after"] = page["next"].clone();
    }
    paths
}

const ROUTE: &str = "sys/search/keys";
