//! Approvals in a namespace, for its own users and for those of its parent.

use conclave_e2e::Api;
use serde_json::{Value, json};

use crate::conditions::{guarded, start};

/// A requester and a member of `leads`, both of the namespace `home`, where `team/` is at `prefix`.
fn people(root: &Api, home: &str, prefix: &str) -> [Api; 2] {
    let post = |path: &str, body| root.post(&format!("{home}{path}"), body);
    let policy = guarded(&format!("{prefix}kv/*"))
        + &format!(r#"path "{prefix}sys/control-group/*" {{ capabilities = ["update", "list"] }}"#);
    post("sys/policies/acl/p", json!({"policy": policy}));
    let logins = ["requester", "lead"].map(|name| {
        post(&format!("auth/staff/users/{name}"), json!({"password": "pw", "policies": "p"}));
        post(&format!("auth/staff/login/{name}"), json!({"password": "pw"}))["auth"].take()
    });
    post("identity/group/name/leads", json!({"member_entity_ids": [logins[1]["entity_id"]]}));
    logins.map(|auth| root.with_token(auth["client_token"].as_str().expect("a token")))
}

#[test]
fn only_a_group_of_the_requesters_namespace_approves() {
    let cluster = start(1);
    let root = cluster.api();
    root.post("sys/namespaces/team", json!({}));
    root.post("team/sys/auth/staff", json!({"type": "userpass"}));
    root.post("team/sys/mounts/kv", json!({"type": "kv"}));
    root.post("team/kv/app", json!({"key": "value"}));
    let (parent, team) = (people(&root, "", "team/"), people(&root, "team/", ""));
    for ([requester, lead], [_, stranger]) in [(&parent, &team), (&team, &parent)] {
        let held = requester.get("team/kv/app")["wrap_info"].take();
        let wrapping = root.with_token(held["token"].as_str().unwrap());
        let unwrap = |path| wrapping.request("POST", path, Value::Null);
        let review = |api: &Api| {
            let body = json!({"accessor": held["accessor"]});
            [
                api.request("LIST", "team/sys/control-group/pending", Value::Null).0,
                api.request("POST", "team/sys/control-group/request", body.clone()).0,
                api.request("POST", "team/sys/control-group/authorize", body).0,
            ]
        };
        assert_eq!(review(stranger), [404, 403, 403]);
        // An early unwrap, from either namespace, does not use the token up.
        for path in ["sys/wrapping/unwrap", "team/sys/wrapping/unwrap"] {
            assert_eq!(unwrap(path).0, 400, "{path}");
            root.expect(400, "POST", path, json!({"token": held["token"]}));
        }
        assert_eq!(review(lead), [200; 3]);
        assert_eq!(unwrap("team/sys/wrapping/unwrap").1["data"]["key"], "value");
        assert_eq!(unwrap("team/sys/wrapping/unwrap").0, 400);
    }
}
