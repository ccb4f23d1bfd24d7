//! The webhook engine, against the ESXi example and against an endpoint that fails.

use conclave_e2e::{Cluster, repository, run};
use conclave_fakes::Fake;
use conclave_testkit::plugins::go;
use conclave_testkit::wait_for;
use serde_json::{Value, json};

#[test]
#[ignore = "needs go"]
fn the_esxi_example_manages_accounts_on_the_simulator() {
    let cluster = Cluster::start(1);
    let test = cluster.directory().join("esxi.test");
    let mut go = go("test");
    go.current_dir(repository("ops/integrations/esxi"));
    go.env("GOVCS", "*:off");
    run(go.args(["-vet=all", "-c", "-o"]).arg(&test));
    assert!(run(&mut cluster.command(test)).ends_with("PASS"));
}

#[derive(Default)]
struct Endpoint {
    is_failing: bool,
    /// Each request's body, with its `id` and whether it `failed`.
    requests: Vec<Value>,
}

#[test]
fn a_new_leader_finishes_what_the_endpoint_did_not_confirm() {
    let endpoint = Fake::start(Endpoint::default(), |state, request| {
        let mut seen = request.json.clone();
        (seen["id"], seen["failed"]) = (request.get("webhook-id").into(), state.is_failing.into());
        state.requests.push(seen.clone());
        if state.is_failing { (500, seen) } else { (200, json!({"data": {"api_key": "key"}})) }
    });
    let last = |operation: &str, failed: bool| {
        let matches = |seen: &&Value| seen["operation"] == operation && seen["failed"] == failed;
        wait_for(operation, || endpoint.state().requests.iter().rfind(matches).cloned())
    };
    let mut cluster = Cluster::start(3);
    let api = cluster.follower();
    api.post("sys/mounts/hook", json!({"type": "webhook"}));
    api.post("hook/config", json!({"url": endpoint.url, "signing_secret": "s".repeat(32)}));
    for (field, value) in [("url", "ftp://localhost"), ("signing_secret", "s"), ("ca_cert", "x")] {
        let (status, error) = api.request("POST", "hook/config", json!({field: value}));
        assert!(status == 400 && error.to_string().contains(field), "{error}");
    }
    api.post("hook/roles/app", json!({"parameters": {"team": "a\"b"}}));
    assert_eq!(api.get("hook/creds/app")["data"]["api_key"], "key");
    api.post("hook/static-roles/admin", json!({"username": "admin"}));
    let password =
        || api.request("GET", "hook/static-creds/admin", Value::Null).1["data"]["password"].take();
    assert_eq!(password(), last("rotate", false)["password"]);

    endpoint.state().is_failing = true;
    let (status, error) = api.request("GET", "hook/creds/app", Value::Null);
    let created = last("create", true);
    assert!(status == 500 && !error.to_string().contains(created["password"].as_str().unwrap()));
    assert_eq!(api.request("POST", "hook/rotate-role/admin", Value::Null).0, 500);
    let rotation = last("rotate", true);
    api.ok("DELETE", "hook/roles/app", Value::Null);
    cluster.kill_leader();
    endpoint.state().is_failing = false;

    wait_for("the rotation", || (password() == rotation["password"]).then_some(()));
    assert_eq!(last("rotate", false)["id"], rotation["id"]);
    let revoked = last("revoke", false);
    assert_eq!(revoked["username"], created["username"]);
    assert_eq!(revoked["parameters"]["team"], "a\"b");
}
