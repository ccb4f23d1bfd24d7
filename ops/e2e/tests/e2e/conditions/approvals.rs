//! Control groups.

use conclave_e2e::Api;
use conclave_testkit::wait_for;
use serde_json::{Value, json};

use crate::conditions::{start, user};

const POLICY: &str = r#"
path "sys/control-group/*" { capabilities = ["update", "list"] }
path "secret/*" { capabilities = ["create", "read", "update"] }
path "secret/data/app" {
  capabilities = ["read", "update"]
  control_group = {
    ttl = "1h"
    factor "leads" {
      controlled_capabilities = ["read", "write"]
      identity {
        group_names = ["Leads"]
        approvals = 2
      }
    }
  }
}"#;

fn approve(api: &Api, held: &Value) -> (u16, bool) {
    let body = json!({"accessor": held["wrap_info"]["accessor"]});
    let (status, response) = api.request("POST", "sys/control-group/authorize", body);
    (status, response["data"]["approved"] == true)
}

fn unwrap(api: &Api, held: &Value) -> (u16, Value) {
    let token = held["wrap_info"]["token"].as_str().expect("the request is held");
    api.with_token(token).request("POST", "sys/wrapping/unwrap", Value::Null)
}

#[test]
fn an_approved_request_runs_once_across_a_failover() {
    let mut cluster = start(3);
    let root = cluster.follower();
    let [requester, first, second, outsider] = ["a", "b", "c", "d"].map(|n| user(&root, n, POLICY));
    let members = json!({"member_entity_ids": [requester.1, first.1, second.1]});
    root.post("identity/group/name/leads", members);
    let version = || root.get("secret/metadata/app")["data"]["current_version"].clone();

    let read = requester.0.get("secret/data/app");
    let write = requester.0.post("secret/data/app", json!({"data": {"key": "new"}}));
    assert!(read["data"].is_null());
    assert_eq!(requester.0.request("POST", "secret/copy/app", json!({"to": "open"})).0, 403);
    let pending = |api: &Api| api.request("LIST", "sys/control-group/pending", Value::Null);
    assert_eq!(pending(&first.0).1["data"]["keys"].as_array().unwrap().len(), 2);
    assert_eq!(pending(&outsider.0).0, 404);

    for refused in [&requester.0, &outsider.0, &root] {
        assert_eq!(approve(refused, &write), (403, false));
    }
    assert_eq!([approve(&first.0, &write), approve(&first.0, &write)], [(200, false); 2]);
    assert_eq!(unwrap(&root, &write).0, 400);
    assert_eq!(approve(&second.0, &write), (200, true));
    assert_eq!(version(), 1);

    cluster.kill_leader();
    let successes = std::thread::scope(|scope| {
        let nodes = cluster.nodes.iter().cycle().take(8);
        let racers: Vec<_> =
            nodes.map(|node| scope.spawn(|| unwrap(&node.api, &write).0)).collect();
        racers.into_iter().map(|racer| racer.join().unwrap()).filter(|code| *code == 200).count()
    });
    assert_eq!((successes, version()), (1, json!(2)));
    assert_eq!(unwrap(&root, &read).0, 400, "the approvals were for the other request");
    assert_eq!([approve(&first.0, &read).1, approve(&second.0, &read).1], [false, true]);
    assert_eq!(unwrap(&root, &read).1["data"]["data"]["key"], "new");
}

#[test]
fn approvals_are_checked_again_when_they_are_used() {
    let cluster = start(1);
    let root = cluster.api();
    let [requester, first, second] = ["a", "b", "c"].map(|name| user(&root, name, POLICY));
    let set_leads = |ids| root.post("identity/group/name/leads", json!({"member_entity_ids": ids}));
    let set_policy = |text: String| root.post("sys/policies/acl/a", json!({"policy": text}));
    let approved = || {
        set_leads(json!([first.1, second.1]));
        let held = requester.0.get("secret/data/app");
        assert_eq!([approve(&first.0, &held).1, approve(&second.0, &held).1], [false, true]);
        held
    };

    let held = approved();
    set_leads(json!([first.1]));
    assert_eq!(unwrap(&root, &held).0, 400, "an approver left the group");

    let held = approved();
    set_policy(POLICY.replace("approvals = 2", "approvals = 3").replace("1h", "1s"));
    let (_, again) = unwrap(&root, &held);
    assert!(again["data"].is_null() && again["wrap_info"]["ttl"] == 1, "{again}");
    wait_for("the request to expire", || (approve(&first.0, &again).0 == 400).then_some(()));

    set_policy(POLICY.into());
    let token = requester.0.get("auth/token/lookup-self")["data"]["id"].take();
    let held = approved();
    root.post("auth/token/revoke", json!({"token": token}));
    assert_eq!(unwrap(&root, &held).0, 400, "the requester's token is revoked");

    let anonymous = root.post("auth/token/create", json!({"policies": ["a"]}));
    let anonymous = root.with_token(anonymous["auth"]["client_token"].as_str().unwrap());
    assert_eq!(anonymous.request("GET", "secret/data/app", Value::Null).0, 403);
    let statuses = [(); 17].map(|()| first.0.request("GET", "secret/data/app", Value::Null).0);
    assert_eq!(statuses[15..], [200, 400]);
}
