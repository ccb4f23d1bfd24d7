//! The fields on which parsers and alert rules for Vault's audit log depend.

use conclave_core::testing::Bench;
use conclave_kernel::request::{ClientRequest, Wrap, WrapFormat, packed};
use conclave_kernel::{Operation, Request};
use conclave_mount::Client;
use serde_json::{Value, json};

use super::{Node, node};

#[test]
fn the_names_numbers_and_booleans_of_the_api_are_readable() {
    let (bench, node) = node();
    node.write(&bench, "sys/mounts/pki", &json!({"type": "pki"})).unwrap();
    let role = json!({"allow_any_name": true, "enforce_hostnames": false, "ttl": 60});
    let returned = node.write(&bench, "pki/roles/r", &role).unwrap();
    let record = node.last_record();
    assert_eq!(record["request"]["data"], role);
    for (name, value) in returned.as_object().unwrap() {
        let logged = record["response"]["data"].get(name).expect(name);
        assert!(value.is_array() || (logged == value) != value.is_string(), "{name}");
    }

    node.write(&bench, "secret/data/a", &json!({"options": {"cas": 0}, "data": {"version": 7}}))
        .unwrap();
    assert_eq!(node.last_record()["request"]["data"]["options"], json!({"cas": 0}));
    node.read(&bench, "secret/data/a").unwrap();
    let data = &node.last_record()["response"]["data"];
    assert_eq!((&data["metadata"]["version"], data["data"].get("version")), (&json!(1), None));
    node.read(&bench, "secret/metadata/a").unwrap();
    let data = &node.last_record()["response"]["data"];
    let shown =
        json!([data["cas_required"], data["current_version"], data["versions"]["1"]["destroyed"]]);
    assert_eq!(shown, json!([false, 1, false]));
}

#[test]
fn the_response_record_of_a_login_describes_the_new_token() {
    let (bench, node) = with_user();
    let auth = node.send(&login(&bench, "right")).unwrap();
    let record = node.last_record();
    assert_eq!(record["auth"], record["response"]["auth"]);
    let wrap = Some(Wrap { ttl_ms: 60_000, format: WrapFormat::Token });
    node.send(&Request { wrap, ..login(&bench, "right") }).unwrap();
    for record in [record, node.last_record()] {
        assert_eq!(record["auth"]["display_name"], "userpass-ada");
        assert_eq!(record["auth"]["metadata"], json!({"username": "ada"}));
        assert_eq!(record["auth"]["entity_id"], auth["entity_id"]);
        assert!(!record.to_string().contains("hvs."));
    }

    node.write(&bench, "auth/token/create", &json!({"display_name": "ci"})).unwrap();
    let record = node.last_record();
    assert_eq!(record["auth"]["display_name"], "root");
    assert_eq!(record["response"]["auth"]["display_name"], "token-ci");
    let log = node.devices.sink("file/").text();
    let report =
        conclave_audit::verify(&mut log.as_bytes(), conclave_audit::Expectation::default());
    assert!(report.unwrap().fault.is_none());
}

#[test]
fn only_the_log_distinguishes_a_lockout_from_a_wrong_password() {
    let (bench, node) = with_user();
    let attempt = |password| {
        let error = node.send(&login(&bench, password)).unwrap_err();
        assert_eq!(error.message, "invalid username or password");
        let record = node.last_record();
        json!([record["error"], record["locked_out"]])
    };
    for _ in 0..5 {
        assert_eq!(attempt("wrong"), json!(["invalid credentials", null]));
    }
    for password in ["wrong", "right"] {
        assert_eq!(attempt(password), json!(["permission denied", true]));
    }
}

#[test]
fn a_forwarded_read_that_finds_nothing_has_its_client_and_no_error() {
    let (bench, node) = node();
    let mut request = bench.request(Operation::Read, "secret/data/a b", b"");
    request.query = [("version", "2"), ("pin", "1234")].map(|(a, b)| (a.into(), b.into())).into();
    request.headers.insert("user-agent".into(), vec!["curl/8".into()]);
    request.client = "100.10.0.255".parse().ok();
    let mut sent = ClientRequest::new(request, Client::default());
    sent.port = 40_000;
    let headers = packed::pack_headers(&sent);
    let received = packed::unpack_request(Request { headers, ..sent.request });
    node.executor.run(node.core.serve(&received, None)).unwrap_err();
    let record = node.last_record();
    assert_eq!(record["error"], Value::Null);
    assert_eq!(record["request"]["headers"], json!({"user-agent": ["curl/8"]}));
    assert_eq!(record["request"]["remote_address"], "100.10.0.255");
    assert_eq!(record["request"]["remote_port"], 40_000);
    assert_eq!(record["request"]["request_uri"], "/v1/secret/data/a%20b?version=2");
}

#[test]
fn path_help_is_its_own_operation() {
    let (bench, node) = node();
    let mut request = bench.request(Operation::Read, "secret/data/a", b"");
    request.query.insert("help".into(), "1".into());
    node.send(&request).unwrap();
    assert_eq!(node.last_record()["request"]["operation"], "help");
}

#[test]
fn each_automatic_rotation_is_logged_once() {
    let (bench, node) = node();
    node.write(&bench, "sys/mounts/transit", &json!({"type": "transit"})).unwrap();
    node.write(&bench, "transit/keys/k", &json!({"auto_rotate_period": "1h"})).unwrap();
    let key = json!({"algorithm": "EdDSA", "rotation_period": "1h", "verification_ttl": "1h"});
    node.write(&bench, "identity/oidc/key/k", &key).unwrap();
    let mut seen = node.records("file/").len();
    bench.wait_ms(3_602_000);
    for _ in 0..3 {
        node.executor.run(node.core.tend_leases()).unwrap();
        bench.world.run_tasks();
        node.executor.run(node.core.maintain()).unwrap();
    }
    let records = node.new_records(&mut seen);
    assert!(records.iter().all(|record| record["request"]["operation"] == "rotate"));
    let responses = records.iter().filter(|record| record["type"] == "response");
    let paths = Vec::from_iter(responses.map(|record| &record["request"]["path"]));
    assert_eq!(paths, ["transit/keys/k", "identity/oidc/key/k"]);
}

fn with_user() -> (Bench, Node) {
    let (bench, node) = node();
    node.write(&bench, "sys/auth/userpass", &json!({"type": "userpass"})).unwrap();
    node.write(&bench, "auth/userpass/users/ada", &json!({"password": "right"})).unwrap();
    (bench, node)
}

fn login(bench: &Bench, password: &str) -> Request {
    let body = json!({"password": password}).to_string();
    bench.request(Operation::Write, "auth/userpass/login/ada", body.as_bytes())
}
