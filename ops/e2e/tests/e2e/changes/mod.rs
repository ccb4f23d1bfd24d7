//! Watch and transactions.

mod transactions;
mod watch;

use conclave_e2e::Api;
use serde_json::{Value, json};

/// Creates a token with the policy `app`, which also allows both endpoints.
fn token(root: &Api, rules: &str, mut settings: Value) -> String {
    let endpoints = r#"
        path "sys/txn" { capabilities = ["update"] }
        path "sys/events/subscribe/*" { capabilities = ["read"] }"#;
    root.post("sys/policies/acl/app", json!({"policy": format!("{rules}{endpoints}")}));
    settings["policies"] = json!(["app"]);
    root.post("auth/token/create", settings)["auth"]["client_token"].as_str().unwrap().into()
}

fn put(api: &Api, path: &str) {
    api.post(path, json!({"data": {"key": "canary"}}));
}

fn write(path: &str) -> Value {
    json!({"op": "write", "path": path, "data": {"key": "canary"}})
}

fn read(path: &str) -> Value {
    json!({"op": "read", "path": path})
}

/// The results of a transaction that must succeed.
#[track_caller]
fn commit(api: &Api, operations: &[Value]) -> Value {
    api.post("sys/txn", json!({"operations": operations}))["data"]["results"].take()
}
