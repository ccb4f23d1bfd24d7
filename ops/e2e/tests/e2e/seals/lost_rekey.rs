//! Fetching the response of a rekey again.

use conclave_testkit::{wait_for, wait_until};
use serde_json::{Value, json};

use super::server::{Server, shares};

#[test]
fn the_old_shares_fetch_the_new_ones_on_any_node_until_those_unseal_one() {
    let mut first = Server::new();
    let old = first.restart("").init(2);
    let mut second = first.add_peer("");
    second.unseal(&old, &[]);
    second.serves();
    let (nonce, new) = rekey(&first, "sys/rekey", &old);
    assert_eq!(fetch(&second, "sys/rotate/root", &old, &nonce), new, "through a follower");

    second.restart("").awaits_shares();
    let update = |key: &str, nonce: &Value| {
        second.api.request("POST", "sys/rekey/update", json!({"key": key, "nonce": nonce})).0
    };
    assert_eq!(update(&old[0], &json!("another nonce")), 503);
    assert_eq!([update(&old[0], &nonce), update(&new[0], &nonce)], [200, 400]);
    let unseal = second.api.request("POST", "sys/unseal", json!({"key": old[0]})).1;
    assert!(unseal.to_string().contains("operator rekey -nonce"), "{unseal}");
    assert_eq!(fetch(&second, "sys/rekey", &old, &nonce), new, "while sealed");
    assert!(is_kept(&first));
    second.unseal(&new, &[]);
    wait_until("the deletion of the response", || !is_kept(&first));
    let refused =
        first.api.request("POST", "sys/rekey/update", json!({"key": old[0], "nonce": nonce}));
    assert_eq!(refused.0, 400);
}

#[test]
fn recovery_shares_are_kept_across_a_restart_until_they_are_used() {
    let mut server = Server::new();
    let seal = format!("seal \"static\" {{ current_key = \"{}\" }}", "ab".repeat(32));
    let old = server.restart(&seal).init(2);
    let (nonce, new) = rekey(&server, "sys/rotate/recovery", &old);
    server.restart(&seal).serves();
    assert_eq!(fetch(&server, "sys/rekey-recovery-key", &old, &nonce), new);
    let verify = |key: &str| {
        server
            .api
            .request("POST", "sys/rotate/recovery/verify", json!({"key": key, "nonce": nonce}))
            .0
    };
    assert!(verify(&old[0]) == 400 && is_kept(&server));
    assert!(verify(&new[0]) == 200 && !is_kept(&server));

    let (_, newer) = rekey(&server, "sys/rekey-recovery-key", &new);
    let nonce = &server.write("sys/generate-root/attempt", json!({}))["nonce"];
    server.write("sys/generate-root/update", json!({"key": newer[0], "nonce": nonce}));
    wait_until("the deletion of the response", || !is_kept(&server));
}

/// Replaces `old` with one share. Returns the nonce and that share.
fn rekey(server: &Server, path: &str, old: &[String]) -> (Value, Vec<String>) {
    let plan = json!({"secret_shares": 1, "secret_threshold": 1});
    let nonce = data(server.write(&format!("{path}/init"), plan))["nonce"].clone();
    let new = fetch(server, path, old, &nonce);
    assert!(is_kept(server));
    (nonce, new)
}

fn fetch(server: &Server, path: &str, old: &[String], nonce: &Value) -> Vec<String> {
    let submit = |key| server.write(&format!("{path}/update"), json!({"key": key, "nonce": nonce}));
    let last = Vec::from_iter(old.iter().map(submit)).pop().unwrap();
    assert!(last["warnings"].to_string().contains("fetch this response again"));
    shares(&data(last)["keys"])
}

fn is_kept(server: &Server) -> bool {
    wait_for("the rekey's status", || {
        let (status, body) = server.api.request("GET", "sys/rekey/init", Value::Null);
        (status == 200).then(|| body["response_kept"] == true)
    })
}

/// The `sys/rotate` forms have an envelope.
fn data(response: Value) -> Value {
    response.get("data").cloned().unwrap_or(response)
}
