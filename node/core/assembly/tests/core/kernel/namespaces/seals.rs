//! Namespaces with their own Shamir seal.

use conclave_barrier::ledger::LedgerError;
use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::testing::finish;
use conclave_kernel::{ErrorCode, Operation};
use serde_json::{Value, json};

use super::Tenant;

#[test]
fn a_sealed_namespace_is_unsealed_by_its_shares() {
    let bench = Bench::new();
    let seal = r#"seal "shamir" { shares = 3 threshold = 2 }"#;
    let created = bench.write("sys/namespaces/t", &json!({ "seal": seal })).unwrap();
    let shares: Vec<String> = serde_json::from_value(created["key_shares"].clone()).unwrap();
    assert_eq!(shares.len(), 3);
    let tenant = Tenant::root(&bench, "t");
    tenant.write("sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    tenant.write("kv/x", &json!({"a": 1})).unwrap();
    let other_node = bench.peer();
    let read = tenant.request(Operation::Read, "kv/x", &Value::Null);
    finish(other_node.execute(&read)).unwrap();
    other_node.forget_sealed_namespaces().unwrap();
    finish(other_node.execute(&read)).unwrap();
    bench.write("sys/namespaces/t/seal", &json!({})).unwrap();
    other_node.forget_sealed_namespaces().unwrap();
    assert_eq!(code(tenant.read("kv/x")), ErrorCode::Sealed);
    assert_eq!(code(finish(other_node.execute(&read))), ErrorCode::Sealed, "on every node");
    assert_eq!(bench.read("sys/namespaces/t/seal-status").unwrap()["sealed"], true);
    let submit = |share: &str| bench.write("sys/namespaces/t/unseal", &json!({ "key": share }));
    assert_eq!(submit(&shares[0]).unwrap()["progress"], 1);
    assert_eq!(submit(&shares[0]).unwrap()["progress"], 1, "a repeated share does not count");
    assert_eq!(submit(&shares[2]).unwrap()["sealed"], false);
    assert_eq!(tenant.read("kv/x").unwrap()["a"], 1);
    let without = bench.write("sys/namespaces/u", &json!({})).unwrap();
    assert!(without.get("key_shares").is_none());
    assert_invalid(bench.write("sys/namespaces/u/seal", &json!({})));
}

#[test]
fn rekeying_a_namespace_invalidates_its_old_shares() {
    let bench = Bench::new();
    let seal = r#"seal "shamir" { shares = 3 threshold = 2 }"#;
    let created = bench.write("sys/namespaces/t", &json!({ "seal": seal })).unwrap();
    let texts = |shares: &Value| -> Vec<String> { serde_json::from_value(shares.clone()).unwrap() };
    let old = texts(&created["key_shares"]);
    let tenant = Tenant::root(&bench, "t");
    tenant.write("sys/mounts/kv", &json!({"type": "kv"})).unwrap();
    tenant.write("kv/x", &json!({"a": 1})).unwrap();

    let rotate = "sys/namespaces/t/rotate/root";
    let plan = json!({"secret_shares": 1, "secret_threshold": 1});
    let started = bench.write(&format!("{rotate}/init"), &plan).unwrap();
    assert_eq!((&started["started"], &started["required"]), (&json!(true), &json!(2)));
    let submit = |share: &str| {
        let body = json!({"key": share, "nonce": started["nonce"]});
        bench.write(&format!("{rotate}/update"), &body)
    };
    assert_eq!(submit(&old[0]).unwrap()["progress"], 1);
    assert_eq!(bench.read(&format!("{rotate}/init")).unwrap()["progress"], 1);
    let new = texts(&submit(&old[1]).unwrap()["keys"]);
    assert_eq!(new.len(), 1);
    assert_eq!(tenant.read("kv/x").unwrap()["a"], 1, "nothing else has changed");
    assert_eq!(bench.read(&format!("{rotate}/init")).unwrap()["started"], false);

    bench.write("sys/namespaces/t/seal", &json!({})).unwrap();
    let unseal = |share: &str| bench.write("sys/namespaces/t/unseal", &json!({ "key": share }));
    for share in &old {
        assert_invalid(unseal(share));
    }
    assert_invalid(bench.write(&format!("{rotate}/init"), &plan));
    assert_eq!(unseal(&new[0]).unwrap()["sealed"], false);
    assert_eq!(tenant.read("kv/x").unwrap()["a"], 1);
    assert_eq!(code(submit(&new[0])), ErrorCode::InvalidRequest, "the rekey is complete");
}

#[test]
fn a_lost_rekey_response_can_be_fetched_until_its_shares_are_used() {
    for first_use in ["unseal", "verify", "rekey"] {
        let bench = Bench::new();
        let post = |path: &str, body: Value| bench.write(&format!("sys/namespaces/t{path}"), &body);
        let submit = |step: &str, key: &Value, nonce: &Value| {
            post(&format!("/rotate/root/{step}"), json!({"key": key, "nonce": nonce}))
        };
        let is_kept =
            || bench.read("sys/namespaces/t/rotate/root/init").unwrap()["response_kept"] == true;
        let seal = json!({"seal": r#"seal "shamir" { shares = 3 threshold = 2 }"#});
        let old = &post("", seal).unwrap()["key_shares"];
        let mut plan = json!({"secret_shares": 1, "secret_threshold": 1});
        let nonce = &post("/rotate/root/init", plan.clone()).unwrap()["nonce"];
        submit("update", &old[0], nonce).unwrap();
        bench.lose_next_reply();
        assert_eq!(code(submit("update", &old[1], nonce)), ErrorCode::OutcomeUnknown);
        if first_use == "unseal" {
            post("/seal", json!({})).unwrap();
        }
        assert_invalid(submit("update", &old[0], &json!("another nonce")));
        let wrong = |number: &str| json!(format!("{}{number}", "ab".repeat(32)));
        submit("update", &wrong("01"), nonce).unwrap();
        assert_invalid(submit("update", &wrong("02"), nonce));
        let fetch = || {
            assert_eq!(submit("update", &old[2], nonce).unwrap()["progress"], 1);
            submit("update", &old[0], nonce).unwrap()["keys"][0].clone()
        };
        let new = fetch();
        assert_invalid(submit("verify", &old[0], nonce));
        assert!(is_kept() && fetch() == new);
        let backup = bench.back_up();
        match first_use {
            "unseal" => assert_eq!(post("/unseal", json!({"key": new})).unwrap()["sealed"], false),
            "verify" => assert_eq!(submit("verify", &new, nonce).unwrap()["complete"], true),
            _ => {
                plan["require_verification"] = true.into();
                let next = &post("/rotate/root/init", plan).unwrap()["nonce"];
                assert_eq!(submit("update", &new, next).unwrap()["complete"], true);
            }
        }
        assert!(!is_kept(), "{first_use}");
        bench.restore(backup);
        assert!(!is_kept(), "after a restore");
        assert_invalid(submit("update", &old[0], nonce));
    }
}

#[test]
fn new_shares_take_effect_only_after_verification() {
    for is_verified in [false, true] {
        let bench = Bench::new();
        let post = |path: &str, body: Value| bench.write(&format!("sys/namespaces/t{path}"), &body);
        let submit = |step: &str, key: &Value, nonce: &Value| {
            post(&format!("/rotate/root/{step}"), json!({"key": key, "nonce": nonce}))
        };
        let seal = json!({"seal": r#"seal "shamir" { shares = 1 threshold = 1 }"#});
        let old = &post("", seal).unwrap()["key_shares"][0];
        let plan = json!({"secret_shares": 1, "secret_threshold": 1, "require_verification": true});
        let first = &post("/rotate/root/init", plan).unwrap()["nonce"];
        let created = submit("update", old, first).unwrap();
        let (new, second) = (&created["keys"][0], &created["verification_nonce"]);
        assert_invalid(submit("update", old, first));
        assert_invalid(submit("verify", new, first));
        let (valid, void) = if is_verified { (new, old) } else { (old, new) };
        assert_eq!(submit("verify", valid, second).is_ok(), is_verified);
        post("/seal", json!({})).unwrap();
        assert_invalid(post("/unseal", json!({ "key": void })));
        assert_eq!(post("/unseal", json!({ "key": valid })).unwrap()["sealed"], false);
    }
}

#[test]
fn a_verification_survives_a_wrong_share_a_failed_commit_and_a_lost_reply() {
    let bench = Bench::new();
    let post = |path: &str, body: Value| bench.write(&format!("sys/namespaces/t{path}"), &body);
    let seal = json!({"seal": r#"seal "shamir" { shares = 1 threshold = 1 }"#});
    let old = &post("", seal).unwrap()["key_shares"][0];
    let plan = json!({"secret_shares": 2, "secret_threshold": 2, "require_verification": true});
    let nonce = &post("/rotate/root/init", plan).unwrap()["nonce"];
    let created = post("/rotate/root/update", json!({"key": old, "nonce": nonce})).unwrap();
    let (new, nonce) = (&created["keys"], &created["verification_nonce"]);
    let verify = |key: &Value| post("/rotate/root/verify", json!({"key": key, "nonce": nonce}));
    verify(old).unwrap();
    assert_invalid(verify(&new[1]));
    assert_eq!(verify(&new[0]).unwrap()["progress"], 1);
    bench.fail_next_commit(LedgerError::OutcomeUnknown);
    assert_eq!(code(verify(&new[1])), ErrorCode::OutcomeUnknown);
    bench.lose_next_reply();
    assert_eq!(code(verify(&new[1])), ErrorCode::OutcomeUnknown);
    assert_eq!(verify(&new[1]).unwrap()["complete"], true);
    post("/seal", json!({})).unwrap();
    post("/unseal", json!({"key": new[0]})).unwrap();
    assert_eq!(post("/unseal", json!({"key": new[1]})).unwrap()["sealed"], false);
}

#[test]
fn a_sealed_namespace_can_be_deleted_without_its_shares() {
    let bench = Bench::new();
    let seal = r#"seal "shamir" { shares = 1 threshold = 1 }"#;
    let created = bench.write("sys/namespaces/t", &json!({ "seal": seal })).unwrap();
    let id = hex::decode(created["id"].as_str().unwrap()).unwrap();
    assert_invalid(bench.delete("sys/namespaces/t/delete-sealed"));
    bench.write("sys/namespaces/t/seal", &json!({})).unwrap();
    bench.delete("sys/namespaces/t/delete-sealed").unwrap();
    bench.maintain(1);
    assert_eq!(bench.ledger.count_below(&id), 0);
    assert_eq!(code(bench.read("sys/namespaces/t")), ErrorCode::NotFound);
}

#[test]
fn a_request_for_encrypted_shares_creates_no_namespace() {
    let bench = Bench::new();
    let seal = |extra: &str| format!("seal \"shamir\" {{ shares = 1 threshold = 1 {extra} }}");
    for body in
        [json!({"seal": seal("pgp_keys = [\"a\"]")}), json!({"seal": seal(""), "pgp_keys": ["a"]})]
    {
        let error = bench.write("sys/namespaces/t", &body).unwrap_err();
        assert!(error.message.contains("'pgp_keys' is not supported"), "{}", error.message);
    }
    bench.write("sys/namespaces/t", &json!({"seal": seal("pgp_keys = []")})).unwrap();
}
