//! GitHub login, against a fake of the four endpoints that it calls.

use conclave_e2e::{Cluster, run};
use conclave_fakes::{Fake, Request};
use serde_json::{Value, json};

/// The state is the ID of the organization named `acme` that the user is in.
fn github(member_of: &mut u32, request: &Request) -> (u16, Value) {
    let team = |name, slug, id| json!({"name": name, "slug": slug, "organization": {"id": id}});
    let body = match (request.path.as_str(), request.get("page")) {
        ("api/v3/orgs/acme", _) => json!({"id": 7}),
        _ if request.get("authorization") != "Bearer valid" => return (401, Value::Null),
        ("api/v3/user", _) => json!({"login": "Builder"}),
        ("api/v3/user/orgs", _) => json!([{"login": "acme", "id": member_of}]),
        ("api/v3/user/teams", "") => json!(vec![team("admins", "admins", 8); 100]),
        ("api/v3/user/teams", "2") => json!([team("Dev / Ops", "dev-ops", 7)]),
        _ => return (404, Value::Null),
    };
    (200, body)
}

#[test]
fn members_get_the_policies_of_their_teams_until_they_leave() {
    let (cluster, fake) = (Cluster::shared(), Fake::start(7, github));
    let (api, base_url) = (cluster.api(), format!("{}/api/v3", fake.url));
    api.post("sys/auth/github", json!({"type": "github"}));
    let config =
        json!({"organization": "acme", "base_url": base_url, "alias_metadata": "via=github"});
    api.post("auth/github/config", config);
    assert_eq!(api.get("auth/github/config")["data"]["base_url"], format!("{base_url}/"));
    for (name, value) in [("teams/Dev-Ops", "a,b"), ("teams/admins", "x"), ("users/builder", "c")] {
        api.post(&format!("auth/github/map/{name}"), json!({"value": value}));
    }
    for method in ["GET", "LIST"] {
        let users = api.ok(method, "auth/github/map/users", Value::Null);
        assert_eq!(users["data"]["keys"], json!(["builder"]));
    }
    let token = run(&mut cluster.cli(&["login", "-token-only", "-method=github", "token=valid"]));
    let renew = || api.with_token(&token).request("POST", "auth/token/renew-self", Value::Null);
    assert_eq!(renew().1["auth"]["policies"], json!(["a", "b", "c", "default"]));
    let id = api.with_token(&token).get("auth/token/lookup-self")["data"]["entity_id"].take();
    let entity = api.get(&format!("identity/entity/id/{}", id.as_str().unwrap()));
    assert_eq!(entity["data"]["aliases"][0]["custom_metadata"], json!({"via": "github"}));

    let login = |token| api.request("POST", "auth/github/login", json!({"token": token})).0;
    assert_eq!(["wrong", " ", "a\r\nb"].map(login), [403, 400, 400]);
    api.post("auth/github/map/users/builder", json!({"value": "root"}));
    assert_eq!(login("valid"), 400);
    *fake.state() = 8;
    assert!(renew().1.to_string().contains("not part of required org"));
}
