//! Leases are isolated by namespace, and revoked when their namespace is deleted.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_kernel::{Error, Operation, Response};
use serde_json::{Value, json};

use super::desk::{self, Door};
use crate::testing::Bench;

/// Namespaces `a` and `b`, each with a `secret/` mount that uses the same external system.
fn two_tenants() -> (Bench, Arc<Door>) {
    let (bench, door) = desk::with_door();
    for namespace in ["a", "b"] {
        bench.write(&format!("sys/namespaces/{namespace}"), &json!({})).unwrap();
        let mount = format!("{namespace}/sys/mounts/secret");
        bench.write(&mount, &json!({"type": "kv"})).unwrap();
    }
    (bench, door)
}

impl Bench {
    /// Sends a request with the root token in a namespace.
    fn ask_in(
        &self,
        namespace: &str,
        operation: Operation,
        path: &str,
        body: &Value,
    ) -> Result<Response, Error> {
        let mut request = self.request(operation, path, body.to_string().as_bytes());
        request.namespace = namespace.into();
        self.send(&request)
    }

    fn borrow_in(&self, namespace: &str) -> String {
        let answer = self.ask_in(namespace, Operation::Read, "secret/keys/600", &json!({}));
        answer.unwrap().lease_id
    }

    fn is_lent_in(&self, namespace: &str, id: &str) -> bool {
        let body = json!({ "lease_id": id });
        self.ask_in(namespace, Operation::Write, "sys/leases/lookup", &body).is_ok()
    }
}

/// CVE-2026-45808 and CVE-2026-55774: on legacy and current paths, even with a root token.
#[test]
fn a_lease_cannot_be_reached_from_another_namespace() {
    let (bench, door) = two_tenants();
    let id = bench.borrow_in("b");
    let by_id = ["renew", "revoke"].into_iter().flat_map(|word| {
        [format!("sys/{word}"), format!("sys/leases/{word}"), format!("sys/leases/{word}/{id}")]
    });
    let below = ["revoke-prefix", "revoke-force"].into_iter().flat_map(|word| {
        ["secret", "b", "b/secret"].into_iter().flat_map(move |place| {
            [format!("sys/{word}/{place}"), format!("sys/leases/{word}/{place}")]
        })
    });
    let all: Vec<_> = by_id.chain(below).chain(["sys/leases/lookup".to_owned()]).collect();
    for elsewhere in ["a", ""] {
        let own = bench.borrow_in(elsewhere);
        for path in &all {
            let body = json!({ "lease_id": id });
            let answer = bench.ask_in(elsewhere, Operation::Write, path, &body);
            // Revoking an unknown lease succeeds.
            assert_eq!(answer.is_ok(), path.contains("revoke"), "{path} in {elsewhere:?}");
            assert!(bench.is_lent_in("b", &id), "{path} in {elsewhere:?}");
        }
        assert!(!bench.is_lent_in(elsewhere, &own), "the paths revoke local leases");
        assert_eq!(door.count(), 1);
    }
}

#[test]
fn a_token_is_a_lease_only_in_its_own_namespace() {
    let (bench, _) = two_tenants();
    let body = json!({"policies": ["default"], "ttl": "1h"});
    bench.ask_in("b", Operation::Write, "auth/token/create", &body).unwrap();
    let list = |namespace: &str| {
        let path = "sys/leases/lookup/auth/token/create";
        let answer = bench.ask_in(namespace, Operation::List, path, &Value::Null).ok()?;
        let data: Value = serde_json::from_slice(&answer.data?).unwrap();
        data["keys"][0].as_str().map(|name| format!("auth/token/create/{name}"))
    };
    let id = list("b").unwrap();
    for elsewhere in ["a", ""] {
        assert_eq!(list(elsewhere), None);
        assert!(!bench.is_lent_in(elsewhere, &id));
        let body = json!({ "lease_id": id });
        bench.ask_in(elsewhere, Operation::Write, "sys/leases/revoke", &body).unwrap();
        assert!(bench.is_lent_in("b", &id));
    }
}

/// CVE-2020-7220.
#[test]
fn deleting_a_namespace_revokes_its_leases_before_its_data() {
    let (bench, door) = two_tenants();
    (0..20).for_each(|_| drop(bench.borrow_in("b")));
    let beside = bench.borrow_in("a");
    let id = bench.read("sys/namespaces/b").unwrap()["id"].as_str().map(hex::decode);
    let id = id.unwrap().unwrap();
    door.broken.store(true, Ordering::Relaxed);
    bench.call(Operation::Delete, "sys/namespaces/b", &Value::Null).unwrap();
    bench.tend();
    bench.keep_house();
    assert_eq!(door.count(), 21);
    assert!(bench.ledger.count_below(&id) > 0, "the engine's data is kept for the retries");
    door.broken.store(false, Ordering::Relaxed);
    bench.tend_after(120);
    bench.keep_house();
    assert_eq!((door.count(), bench.ledger.count_below(&id)), (1, 0));
    assert!(bench.is_lent_in("a", &beside));
}
