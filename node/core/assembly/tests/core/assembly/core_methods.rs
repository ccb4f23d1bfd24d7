//! The methods of `Core` that the node calls outside a request.

use std::sync::Arc;

use conclave_core::Core;
use conclave_core::testing::{Bench, assert_invalid};
use conclave_kernel::testing::{MemoryLedger, finish, new_barrier};
use serde_json::json;

#[test]
fn cluster_secrets_are_stored_and_replaced() {
    let bench = Bench::new();
    assert_eq!(bench.core.cluster_secret("ca").unwrap().unwrap().as_slice(), b"ca key");
    assert!(bench.core.cluster_secret("other").unwrap().is_none());
    let bytes = zeroize::Zeroizing::new(b"new".to_vec());
    finish(bench.core.put_cluster_secret("ca", &bytes)).unwrap();
    assert_eq!(bench.core.cluster_secret("ca").unwrap().unwrap().as_slice(), b"new");
}

#[test]
fn a_cluster_is_initialized_once() {
    let Bench { ports, .. } = Bench::new();
    let ledger = Arc::new(MemoryLedger::new());
    let [first, late] = [(); 2].map(|()| new_barrier(&ledger, &ports));
    finish(Core::initialise(first, &ports, Vec::new())).map(drop).unwrap();
    assert_eq!(ledger.revision(), 1, "initialization is one log entry");
    let late = finish(Core::initialise(late, &ports, Vec::new()));
    assert_invalid(late);
    assert_eq!(ledger.revision(), 2, "the ledger refused the second entry");
}

#[test]
fn a_node_that_has_served_nothing_knows_which_headers_are_audited() {
    let bench = Bench::new();
    let follower = bench.peer();
    assert!(follower.header_selection().names.is_empty());
    bench.write("sys/config/auditing/request-headers/x-team", &json!({})).unwrap();
    assert_eq!(follower.header_selection().names, ["x-team"]);
}
