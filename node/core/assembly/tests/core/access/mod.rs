//! Access reviews on a whole core.

mod agreement;
mod escalation;
mod hygiene;
mod reviews;

use std::sync::Arc;

use conclave_auth::{AppRole, Userpass};
use conclave_core::testing::{Bench, LoginBench};
use serde_json::{Value, json};

/// A cluster with AppRole and userpass, and the policy `reader` for `secret/app`.
fn bench() -> LoginBench {
    let bench = Bench::new();
    let userpass = Arc::new(Userpass::new(bench.workers.clone()));
    let bench = LoginBench::on(bench.with_engine(Arc::new(AppRole::new())).with_engine(userpass));
    for kind in ["approle", "userpass"] {
        bench.write(&format!("sys/auth/{kind}"), &json!({"type": kind})).unwrap();
    }
    bench.reader_policy("reader", "app");
    bench
}

/// A policy rule on one line. `capabilities` are separated by spaces.
fn rule(path: &str, capabilities: &str) -> String {
    format!("path {path:?} {{ capabilities = {:?} }}\n", Vec::from_iter(capabilities.split(' ')))
}

fn role(bench: &Bench, name: &str, policies: &str) {
    bench
        .write(&format!("auth/approle/role/{name}"), &json!({"token_policies": policies}))
        .unwrap();
}

fn review(bench: &Bench, name: &str, body: &Value) -> Value {
    bench.write(&format!("sys/access/{name}"), body).unwrap()
}

fn readers(bench: &Bench, path: &str) -> Value {
    review(bench, "who-can", &json!({"path": path, "capabilities": "read"}))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// One field of each row.
fn column<'a>(rows: &'a Value, field: &str) -> Vec<&'a str> {
    items(rows).map(|row| row[field].as_str().unwrap()).collect()
}

/// The subject with this name or ID, or `null`.
fn subject(report: &Value, key: &str) -> Value {
    items(&report["subjects"])
        .find(|one| one["name"] == key || one["id"] == key)
        .cloned()
        .unwrap_or_default()
}
