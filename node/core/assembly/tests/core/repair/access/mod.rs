//! Revocations and removals of access.

mod credentials;
mod edits;
mod logins;
mod objects;
mod restores;
mod sequences;
mod trashed;

use std::sync::Arc;

use conclave_core::testing::{Bench, client_token, parsed};
use conclave_kernel::Operation;
use conclave_mount::testing::{Inline, LeasingEngine};
use serde_json::{Value, json};

use crate::cheap_hashes;

fn cluster() -> Bench {
    let bench = Bench::new()
        .with_engine(Arc::new(conclave_auth::AppRole::new()))
        .with_engine(Arc::new(cheap_hashes::userpass(Arc::new(Inline))))
        .with_engine(Arc::new(LeasingEngine { kind: "keys", outside: None }));
    put(&bench, "sys/config/trash", json!({"retention": "7d"}));
    for kind in ["approle", "userpass"] {
        put(&bench, &format!("sys/auth/{kind}"), json!({"type": kind}));
    }
    bench
}

#[track_caller]
fn put(bench: &Bench, path: &str, body: impl Into<Value>) -> Value {
    bench.write(path, &body.into()).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn log_in(bench: &Bench, path: &str, body: &Value) -> Option<String> {
    let response = bench.send(&bench.request_as(None, Operation::Write, path, body)).ok()?;
    Some(client_token(&parsed(response.auth))).filter(|token| !token.is_empty())
}

fn rule(path: &str, capability: &str) -> String {
    format!("path {path:?} {{ capabilities = [{capability:?}] }}\n")
}

/// The objects of the critical findings that need an operator. Each must have a command.
fn unrepaired(report: &Value) -> Vec<&str> {
    assert_eq!(report["complete"], true, "{report:#}");
    let all = report["findings"].as_array().unwrap().iter();
    for text in all.clone().map(|it| it["consequence"].as_str().unwrap()) {
        assert!(!text.starts_with(char::is_lowercase) && text.ends_with('.'), "{text}");
    }
    let open = all.filter(|it| it["severity"] == "critical" && it["status"] == "needs_operator");
    let open =
        open.inspect(|it| assert!(it["command"].as_str().unwrap().contains("conclave"), "{it}"));
    let mut objects = Vec::from_iter(open.map(|it| it["object"].as_str().unwrap()));
    objects.sort_unstable();
    objects
}

#[track_caller]
fn assert_repaired(report: &Value) {
    assert!(unrepaired(report).is_empty(), "{:#}", report["findings"]);
}
