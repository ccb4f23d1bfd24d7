//! Leases are isolated by namespace, and revoked when their namespace is deleted.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_core::testing::Bench;
use conclave_kernel::{Error, Operation, Response};
use serde_json::{Value, json};

use super::external_system::{FakeSystem, external_bench};

/// Namespaces `a` and `b`, each with a `secret/` mount that uses the same external system.
fn two_tenants() -> (Bench, Arc<FakeSystem>) {
    let (bench, external) = external_bench();
    for namespace in ["a", "b"] {
        bench.write(&format!("sys/namespaces/{namespace}"), &json!({})).unwrap();
        let mount = format!("{namespace}/sys/mounts/secret");
        bench.write(&mount, &json!({"type": "kv"})).unwrap();
    }
    (bench, external)
}

/// Sends a request with the root token in a namespace.
fn send_in(
    bench: &Bench,
    namespace: &str,
    operation: Operation,
    path: &str,
    body: &Value,
) -> Result<Response, Error> {
    let mut request = bench.json_request(operation, path, body);
    request.namespace = namespace.into();
    bench.send(&request)
}

fn issue_in(bench: &Bench, namespace: &str) -> String {
    let result = send_in(bench, namespace, Operation::Read, "secret/keys/600", &json!({}));
    result.unwrap().lease_id
}

fn has_lease_in(bench: &Bench, namespace: &str, id: &str) -> bool {
    let body = json!({ "lease_id": id });
    send_in(bench, namespace, Operation::Write, "sys/leases/lookup", &body).is_ok()
}

/// CVE-2026-45808 and CVE-2026-55774: on legacy and current paths, even with a root token.
#[test]
fn a_lease_cannot_be_reached_from_another_namespace() {
    let (bench, external) = two_tenants();
    let id = issue_in(&bench, "b");
    let by_id = ["renew", "revoke"].into_iter().flat_map(|verb| {
        [format!("sys/{verb}"), format!("sys/leases/{verb}"), format!("sys/leases/{verb}/{id}")]
    });
    let below = ["revoke-prefix", "revoke-force"].into_iter().flat_map(|verb| {
        ["secret", "b", "b/secret"].into_iter().flat_map(move |prefix| {
            [format!("sys/{verb}/{prefix}"), format!("sys/leases/{verb}/{prefix}")]
        })
    });
    let all: Vec<_> = by_id.chain(below).chain(["sys/leases/lookup".to_owned()]).collect();
    for elsewhere in ["a", ""] {
        let own = issue_in(&bench, elsewhere);
        for path in &all {
            let body = json!({ "lease_id": id });
            let result = send_in(&bench, elsewhere, Operation::Write, path, &body);
            // Revoking an unknown lease succeeds.
            assert_eq!(result.is_ok(), path.contains("revoke"), "{path} in {elsewhere:?}");
            assert!(has_lease_in(&bench, "b", &id), "{path} in {elsewhere:?}");
        }
        assert!(!has_lease_in(&bench, elsewhere, &own), "the paths revoke local leases");
        assert_eq!(external.count(), 1);
    }
}

#[test]
fn a_token_is_a_lease_only_in_its_own_namespace() {
    let (bench, _) = two_tenants();
    let body = json!({"policies": ["default"], "ttl": "1h"});
    send_in(&bench, "b", Operation::Write, "auth/token/create", &body).unwrap();
    let list = |namespace: &str| {
        let path = "sys/leases/lookup/auth/token/create";
        let response = send_in(&bench, namespace, Operation::List, path, &Value::Null).ok()?;
        let data: Value = serde_json::from_slice(&response.data?).unwrap();
        data["keys"][0].as_str().map(|name| format!("auth/token/create/{name}"))
    };
    let id = list("b").unwrap();
    for elsewhere in ["a", ""] {
        assert_eq!(list(elsewhere), None);
        assert!(!has_lease_in(&bench, elsewhere, &id));
        let body = json!({ "lease_id": id });
        send_in(&bench, elsewhere, Operation::Write, "sys/leases/revoke", &body).unwrap();
        assert!(has_lease_in(&bench, "b", &id));
    }
}

/// CVE-2020-7220.
#[test]
fn deleting_a_namespace_revokes_its_leases_before_its_data() {
    let (bench, external) = two_tenants();
    (0..20).for_each(|_| drop(issue_in(&bench, "b")));
    let beside = issue_in(&bench, "a");
    let id = bench.read("sys/namespaces/b").unwrap()["id"].as_str().map(hex::decode);
    let id = id.unwrap().unwrap();
    external.is_down.store(true, Ordering::Relaxed);
    bench.delete("sys/namespaces/b").unwrap();
    bench.tend();
    bench.maintain(5);
    assert_eq!(external.count(), 21);
    assert!(bench.ledger.count_below(&id) > 0, "the engine's data is kept for the retries");
    external.is_down.store(false, Ordering::Relaxed);
    bench.tend_after(120);
    bench.maintain(5);
    assert_eq!((external.count(), bench.ledger.count_below(&id)), (1, 0));
    assert!(has_lease_in(&bench, "a", &beside));
}
