//! The tokens, leases and logins that applications hold during a takeover.

mod leases;
mod local;
mod remote;
mod service;

use conclave_e2e::Api;
use serde_json::{Value, json};

use super::Scenario;

pub(super) fn fill(scenario: &mut Scenario) {
    let policy = r#"
        path "auth/token/create" { capabilities = ["update"] }
        path "tokens-ssh*" { capabilities = ["update"] }
    "#;
    scenario.vault.post("sys/policies/acl/tokens-app", json!({"policy": policy}));
    scenario.expect_finding("auth/token/", "batch tokens");
    service::fill(scenario);
    leases::fill(scenario);
    local::fill(scenario);
    remote::fill(scenario);
}

/// A client with the token that a write returns.
fn token_from(api: &Api, path: &str, body: Value) -> Api {
    api.with_token(&text(&api.post(path, body)["auth"]["client_token"]))
}

fn log_in(api: &Api, path: &str, body: Value) -> Api {
    token_from(&api.with_token(""), path, body)
}

/// A child of the client's token, with the policy `tokens-app`.
fn child(parent: &Api, mut options: Value) -> Api {
    options["policies"] = json!(["tokens-app"]);
    token_from(parent, "auth/token/create", options)
}

fn enable(vault: &Api, kind: &str) {
    vault.post(&format!("sys/auth/tokens-{kind}"), json!({"type": kind}));
}

fn look_up(client: &Api) -> Value {
    client.get("auth/token/lookup-self")["data"].take()
}

/// Returns the new TTL in seconds.
fn renew(client: &Api, increment: &str) -> u64 {
    let renewed = client.post("auth/token/renew-self", json!({"increment": increment}));
    assert_eq!(renewed["auth"]["client_token"], client.token());
    renewed["auth"]["lease_duration"].as_u64().expect("a TTL")
}

#[track_caller]
fn assert_invalid(client: &Api) {
    client.expect(403, "GET", "auth/token/lookup-self", Value::Null);
}

#[track_caller]
fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}
