//! `conclave migrate`, `conclaved import-vault`, and the KV commands that read history.

mod faithful;
mod from_vault;
mod namespaces;
mod point_in_time;
mod takeover;

use std::process::Command;

use conclave_e2e::{Api, Cluster};
use serde_json::{Value, json};

/// `conclave migrate` with a source token that cannot write.
fn migrate(source: &Api, target: &Cluster, flags: &[&str]) -> Command {
    let policy = r#"path "*" { capabilities = ["read", "list", "sudo"] }"#;
    source.post("sys/policies/acl/migrate", json!({"policy": policy}));
    let token = source
        .post("auth/token/create", json!({"policies": ["migrate"], "no_default_policy": true}));
    let mut command = target.cli(&["migrate", "-source", &source.address]);
    command.args(flags).env("CONCLAVE_SOURCE_TOKEN", text(&token["auth"]["client_token"]));
    command
}

/// Checks the exit code and that no secret is printed. Returns standard output and error.
#[track_caller]
fn output(mut command: Command, code: i32) -> [String; 2] {
    let output = command.output().expect("conclave starts");
    let texts =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).expect("UTF-8"));
    assert_eq!(output.status.code(), Some(code), "{}", texts.concat());
    assert!(!texts.concat().contains("canary"), "{}", texts.concat());
    texts
}

#[track_caller]
fn report(mut command: Command, code: i32) -> Value {
    command.arg("-format=json");
    serde_json::from_str(&output(command, code)[0]).expect("a JSON report")
}

/// The sorted paths of the findings with this status.
fn findings<'a>(report: &'a Value, status: &str) -> Vec<&'a str> {
    let all = report["findings"].as_array().expect("a list").iter();
    let mut paths: Vec<_> =
        all.filter(|it| it["status"] == status).map(|it| text(&it["path"])).collect();
    paths.sort_unstable();
    paths
}

fn put(api: &Api, name: &str, data: Value) -> Value {
    api.post(&format!("secret/data/{name}"), json!({"data": data}))["data"].take()
}

/// The secret's fields, or null.
fn get(api: &Api, name: &str) -> Value {
    api.request("GET", &format!("secret/data/{name}"), Value::Null).1["data"]["data"].take()
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

#[test]
fn an_unknown_ca_of_the_source_is_reported_with_the_flag_of_the_source() {
    let (source, target) = (Cluster::start_with(1, &[], ""), Cluster::start(1));
    let [_, error] = output(migrate(&source.api(), &target, &[]), 2);
    assert!(error.trim_end().ends_with("specify its CA with -source-ca-cert"), "{error}");
}
