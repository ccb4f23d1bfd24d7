//! The five tests of hvac's `test_lease.py`, call by call, with a test engine instead of `pki`.
//! They also check that the lease is revoked, where hvac checks only for success.

use conclave_core::testing::{Bench, code};
use conclave_kernel::{Error, ErrorCode};
use serde_json::{Value, json};

use super::LOOKUP;
use super::external_system::{external_bench, lease_bench};

/// Has as many segments as `pki/issue/my-role`.
const ISSUE: &str = "secret/keys/600";

#[test]
fn read_lease() {
    let bench = lease_bench();
    let id = bench.issue_lease(ISSUE);
    assert_eq!(bench.write(LOOKUP, &json!({"lease_id": id})).unwrap()["id"], id);
}

#[test]
fn list_leases() {
    let bench = lease_bench();
    bench.issue_lease(ISSUE);
    assert_eq!(list_mount(&bench).unwrap(), json!({"keys": ["keys/"]}));
}

#[test]
fn revoke_lease() {
    assert_revokes(|id| ("sys/leases/revoke".to_owned(), json!({"lease_id": id})));
}

#[test]
fn revoke_prefix() {
    assert_revokes(|id| (format!("sys/leases/revoke-prefix/{id}"), json!({"prefix": id})));
}

#[test]
fn revoke_force() {
    assert_revokes(|id| (format!("sys/leases/revoke-force/{id}"), json!({"prefix": id})));
}

#[test]
fn a_lease_id_in_the_body_cannot_override_the_one_in_the_path() {
    let (bench, _external) = external_bench();
    let id = bench.issue_lease(ISSUE);
    let result = bench.write("sys/leases/revoke/mine/x", &json!({"lease_id": id}));
    assert_eq!((code(result), bench.has_lease(&id)), (ErrorCode::InvalidRequest, true));
    assert_revokes(|id| (format!("sys/leases/revoke/{id}"), json!({"lease_id": id})));
}

/// Checks that `request` revokes exactly the named one of two leases, and that the mount is no
/// longer listed after both.
fn assert_revokes(request: impl Fn(&str) -> (String, Value)) {
    let (bench, external) = external_bench();
    for (left, id) in [1, 0].map(|left| (left, bench.issue_lease(ISSUE))) {
        assert!(bench.has_lease(&id));
        let (path, body) = request(&id);
        bench.write(&path, &body).unwrap();
        assert_eq!((bench.has_lease(&id), external.count()), (false, left));
    }
    assert_eq!(code(list_mount(&bench)), ErrorCode::NotFound);
}

fn list_mount(bench: &Bench) -> Result<Value, Error> {
    bench.list(&format!("{LOOKUP}/secret"))
}
