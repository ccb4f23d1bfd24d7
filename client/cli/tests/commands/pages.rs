//! Lists that the server returns in several pages.

use std::fs;

use serde_json::json;

use super::Dev;

fn write_secrets(dev: &Dev, paths: &[String]) {
    for batch in paths.chunks(100) {
        let write = |path| json!({"op": "write", "path": path, "data": {"a": "b"}});
        let operations = json!(batch.iter().map(write).collect::<Vec<_>>());
        fs::write(dev.folder.path().join("txn.json"), operations.to_string()).expect("written");
        dev.expect(&["conclave txn txn.json"]);
    }
}

/// One SCAN opens 10,000 folders.
#[test]
fn a_scan_continues_past_the_folders_of_one_request() {
    let dev = Dev::start("-dev-kv-v1");
    let paths = (0..510).map(|number| format!("secret/{number:03}/{}key", "f/".repeat(19)));
    write_secrets(&dev, &paths.collect::<Vec<_>>());
    dev.expect(&["VAULT_CLIENT_TIMEOUT=120s conclave kv scan secret > keys 2>&1 \
         && grep -c /key keys && ! grep more keys\n510"]);
}

/// One page of `detailed-metadata` has 1,000 keys.
#[test]
fn pages_are_joined_with_their_details_up_to_the_limit() {
    let dev = Dev::start("");
    let paths = (0..1003).map(|number| format!("secret/key-{number:04}"));
    write_secrets(&dev, &paths.collect::<Vec<_>>());
    dev.expect(&[
        "conclave list -detailed -format=json secret/detailed-metadata | grep -c current_version\n1003",
        "conclave list -limit=1001 secret/detailed-metadata | grep -c key-\n1001\nmore names follow",
        "conclave list -after=key-0001 secret/detailed-metadata | grep -c key-\n1001",
    ]);
    // The second page is denied, because the first one uses up the token.
    dev.expect(&["VAULT_TOKEN=$(conclave token create -use-limit=1 -field=token) \
                  conclave list secret/detailed-metadata\npermission denied\n[2]"]);
}
