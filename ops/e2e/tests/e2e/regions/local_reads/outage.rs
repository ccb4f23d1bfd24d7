//! What a replica serves while it is cut off.

use super::*;

#[test]
fn a_replica_serves_what_needs_no_write_until_it_restarts() {
    let mut cluster = start("1s", "1h");
    let (east, west) = (cluster.api("east"), cluster.api("west"));
    east.post("sys/mounts/transit", json!({"type": "transit"}));
    east.post("transit/keys/k", json!({}));
    east.post("sys/mounts/pki", json!({"type": "pki"}));
    east.post("pki/root/generate/internal", json!({"common_name": "ca", "key_type": "ec"}));
    for (role, no_store) in [("unstored", true), ("stored", false)] {
        let settings =
            json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h", "no_store": no_store});
        east.post(&format!("pki/roles/{role}"), settings);
    }
    let name = json!({"common_name": "app.test"});
    west.retrying(&[503]).post("pki/issue/stored", name.clone());
    let [revoked, counted] = [json!({}), json!({"num_uses": 5})]
        .map(|settings| west.with_token(token(&east.post("auth/token/create", settings))));

    cut_off(&cluster);
    let (_, index) = write(&east);
    east.post("auth/token/revoke", json!({"token": revoked.token()}));

    let response = read(&revoked);
    assert!(version(&response) == 1 && age(&response) > Some(Duration::from_secs(1)));
    assert_eq!(west.ok("LIST", "secret/metadata/", Value::Null)["data"]["keys"], json!(["app"]));
    let missing = send(&west, "GET", "secret/data/missing", &Value::Null);
    assert!(missing.status == 404 && age(&missing).is_some(), "{missing}");
    let encrypted = west.post("transit/encrypt/k", json!({"plaintext": "aGk="}));
    let ciphertext = json!({"ciphertext": encrypted["data"]["ciphertext"]});
    assert_eq!(west.post("transit/decrypt/k", ciphertext)["data"]["plaintext"], "aGk=");
    assert!(west.post("pki/issue/unstored", name.clone())["data"]["certificate"].is_string());
    west.get("sys/health?standbyok");
    for path in ["transit/?help=1", "pki/issue/stored?help=1"] {
        assert!(west.get(path)["openapi"]["paths"].is_object(), "{path}");
        west.with_token("unknown").expect(403, "GET", path, Value::Null);
    }

    assert_refused(&west, "POST", "pki/issue/stored", name, "alone");
    assert_refused(&west, "POST", "transit/encrypt/new", json!({"plaintext": "aGk="}), "alone");
    assert_refused(&west, "POST", SECRET, json!({"data": {"a": "b"}}), "nothing was executed");
    for strict in [counted, linearizable(&west), west.with_header("X-Vault-Wrap-TTL", "60")] {
        assert_refused(&strict, "GET", SECRET, Value::Null, "alone");
    }
    assert_refused(
        &west.with_header("X-Vault-Index", &index),
        "GET",
        SECRET,
        Value::Null,
        "a write",
    );

    cluster.restart("west");
    west.retrying(&[503])
        .wait_for(SECRET, |body| body["errors"].is_array() || body["data"].is_object());
    west.expect(503, "GET", SECRET, Value::Null);
    cluster.links.heal();
    assert_eq!(read(&revoked).status, 403);
    assert_eq!(version(&read(&west)), 2);
}

#[test]
fn batch_logins_work_with_lockout_and_their_tokens_expire() {
    let cluster = start("1s", "1h");
    let (east, west) = (cluster.api("east"), cluster.api("west").with_token(""));
    east.post("sys/auth/userpass", json!({"type": "userpass"}));
    east.post("sys/auth/userpass/tune", json!({"user_lockout_config": {"lockout_threshold": "2"}}));
    let (right, wrong) = (json!({"password": "right"}), json!({"password": "wrong"}));
    east.post("auth/userpass/users/user", json!({"password": "right", "token_type": "batch"}));
    // The first login creates the entity.
    east.post(USER_LOGIN, right.clone());
    east.post("sys/auth/approle", json!({"type": "approle"}));
    let brief = approle(&east, "brief", json!({"token_type": "batch", "token_ttl": "2s"}));
    let service = approle(&east, "service", json!({}));
    let counted =
        approle(&east, "counted", json!({"token_type": "batch", "secret_id_num_uses": 9}));
    let expiring = east.post("auth/token/create", json!({"ttl": "6s", "policies": ["default"]}));

    cut_off(&cluster);
    let user = west.post(USER_LOGIN, right.clone());
    for node in [&west, &east] {
        node.with_token(token(&user)).get(LOOKUP);
    }
    for credentials in [service, counted] {
        assert_refused(&west, "POST", "auth/approle/login", credentials, "needs a write");
    }
    for login in [west.post("auth/approle/login", brief), expiring] {
        east.with_token(token(&login)).retrying(&[503]).wait_for_status(LOOKUP, 403);
        west.with_token(token(&login)).expect(403, "GET", LOOKUP, Value::Null);
    }
    for (status, password) in
        [(400, &wrong), (200, &right), (400, &wrong), (400, &wrong), (400, &right)]
    {
        west.expect(status, "POST", USER_LOGIN, password.clone());
    }
}

#[test]
fn each_request_is_audited_once_with_the_age_of_its_state() {
    let mut cluster = start_connected();
    let (west, file) = (cluster.api("west"), cluster.directory().join("audit.log"));
    cluster.nodes[1]
        .configure(&json!({"audit": {"file": {"options": {"file_path": file}}}}))
        .unwrap();
    cluster.restart("west");
    catch_up(&cluster);

    for (api, path, status) in [
        (&west, "secret/metadata/app", 200),
        (&west, "secret/data/missing", 404),
        (&west, "sys/policies/acl/missing", 404),
        (&west.with_token("unknown"), "secret/data/denied", 403),
    ] {
        let response = api.send("GET", path, &Value::Null).unwrap();
        assert_eq!(response.status, status, "{response}");
        let log = std::fs::read_to_string(&file).unwrap();
        let records = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let records = records.filter(|record| record["request"]["path"] == path);
        let ages = records.map(|record| record["state_age_ms"].as_u64().map(Duration::from_millis));
        assert_eq!(Vec::from_iter(ages), [age(&response); 2], "{path}");
        assert!(status != 200 || age(&response).is_some());
    }
}

/// Creates a role and its entity, and returns the body of a login.
fn approle(root: &Api, name: &str, settings: Value) -> Value {
    let role = format!("auth/approle/role/{name}");
    root.post(&role, settings);
    let credentials = json!({
        "role_id": root.get(&format!("{role}/role-id"))["data"]["role_id"],
        "secret_id": root.post(&format!("{role}/secret-id"), json!({}))["data"]["secret_id"],
    });
    root.post("auth/approle/login", credentials.clone());
    credentials
}

const USER_LOGIN: &str = "auth/userpass/login/user";
const LOOKUP: &str = "auth/token/lookup-self";
