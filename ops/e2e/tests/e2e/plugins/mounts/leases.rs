//! The credentials that a plugin issues are renewed and revoked.

use conclave_testkit::wait_until;
use serde_json::Value::Null;
use serde_json::json;

use super::{calls, client, concurrently, start, storage, wait_for_calls};

#[test]
#[ignore = "needs go"]
fn leases_follow_the_plugins_terms_and_keep_its_data() {
    let fixture = start(1);
    let api = &fixture.api;
    for (done, name) in ["small".to_owned(), "large".repeat(10_000)].iter().enumerate() {
        let lease = api.post("p/creds", json!({"name": name, "ttl": "1h"}));
        assert_eq!(lease["lease_duration"], 3600);
        let id = &lease["lease_id"];
        assert_eq!(api.post("sys/leases/renew", json!({"lease_id": id}))["lease_duration"], 7200);
        let capped = api.post("sys/leases/renew", json!({"lease_id": id, "increment": "9h"}));
        assert!((4 * 3600..=5 * 3600).contains(&capped["lease_duration"].as_u64().unwrap()));
        api.post("sys/leases/revoke", json!({"lease_id": id}));
        wait_for_calls(api, "revoke++", done + 1);
    }
    api.get("p/creds?ttl=1s");
    wait_for_calls(api, "revoke", 1);

    // These commits conflict with each other.
    let user = client(api, &["read"], 0);
    let [lease, ..] = concurrently(|| user.get("p/creds"));
    concurrently(|| api.post("sys/leases/renew", json!({"lease_id": lease["lease_id"]})));
    assert_eq!((calls(api, "p", "issue"), calls(api, "p", "renew")), (3 + 8, 4 + 8));
    user.post("auth/token/revoke-self", Null);
    wait_for_calls(api, "revoke", 1 + 7);
}

#[test]
#[ignore = "needs go"]
fn a_credential_is_revoked_if_its_lease_cannot_be_committed() {
    let fixture = start(1);
    let api = &fixture.api;
    client(api, &["read"], 1).expect(400, "GET", "p/creds", Null);
    wait_for_calls(api, "revoke", 1);

    let user = client(api, &["read"], 0);
    std::thread::scope(|scope| {
        scope.spawn(|| user.expect(403, "GET", "p/creds?gate=revoked", Null));
        wait_for_calls(api, "revoked", 1);
        user.post("auth/token/revoke-self", Null);
        storage(api, "p", "put", "revoked");
    });
    wait_for_calls(api, "revoke", 2);
    api.expect(404, "LIST", "sys/leases/lookup/p/creds", Null);
}

#[test]
#[ignore = "needs go"]
fn revocation_outlasts_an_outage_and_the_mount() {
    let fixture = start(1);
    let api = &fixture.api;
    let lease = api.get("p/creds");
    storage(api, "p", "put", "outage/a");
    let failed = api.expect(
        500,
        "POST",
        "sys/leases/revoke",
        json!({"lease_id": lease["lease_id"], "sync": true}),
    );
    assert!(failed.to_string().contains("the account server is down"), "{failed}");
    storage(api, "p", "delete", "outage/a");
    wait_for_calls(api, "revoke", 1);

    api.get("p/creds");
    api.post("p/items/a", json!({"value": "kept"}));
    api.ok("DELETE", "sys/mounts/p", Null);
    wait_until("the plugin has stopped", || super::failures::processes(api) == 0);
    api.retrying(&[503]).post("sys/trash/restore/p", json!({}));
    wait_for_calls(api, "revoke", 2);
    assert_eq!(api.get("p/items/a")["data"]["value"], "kept");
}
