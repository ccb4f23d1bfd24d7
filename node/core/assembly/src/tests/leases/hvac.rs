//! The five tests of hvac's `test_lease.py`, call by call, with a test engine instead of `pki`.
//! They also check that the lease is revoked, where hvac checks only for success.

use conclave_kernel::{Error, ErrorCode, Operation};
use serde_json::{Value, json};

use super::{LOOKUP, desk};
use crate::testing::{Bench, code};

/// Has as many segments as `pki/issue/my-role`.
const ISSUE: &str = "secret/keys/600";

#[test]
fn read_lease() {
    let bench = desk::with_rows();
    let id = bench.borrow(&bench.root(), ISSUE);
    assert_eq!(bench.write(LOOKUP, &json!({"lease_id": id})).unwrap()["id"], id);
}

#[test]
fn list_leases() {
    let bench = desk::with_rows();
    bench.borrow(&bench.root(), ISSUE);
    assert_eq!(list_mount(&bench).unwrap(), json!({"keys": ["keys/"]}));
}

#[test]
fn revoke_lease() {
    ends_by(|id| ("sys/leases/revoke".to_owned(), json!({"lease_id": id})));
}

#[test]
fn revoke_prefix() {
    ends_by(|id| (format!("sys/leases/revoke-prefix/{id}"), json!({"prefix": id})));
}

#[test]
fn revoke_force() {
    ends_by(|id| (format!("sys/leases/revoke-force/{id}"), json!({"prefix": id})));
}

#[test]
fn a_lease_id_in_the_body_cannot_override_the_one_in_the_path() {
    let (bench, _door) = desk::with_door();
    let id = bench.borrow(&bench.root(), ISSUE);
    let asked = bench.write("sys/leases/revoke/mine/x", &json!({"lease_id": id}));
    assert_eq!((code(asked), bench.is_lent(&id)), (ErrorCode::InvalidRequest, true));
    ends_by(|id| (format!("sys/leases/revoke/{id}"), json!({"lease_id": id})));
}

/// Checks that `request` revokes exactly the named one of two leases, and that the mount is no
/// longer listed after both.
fn ends_by(request: impl Fn(&str) -> (String, Value)) {
    let (bench, door) = desk::with_door();
    for (left, id) in [1, 0].map(|left| (left, bench.borrow(&bench.root(), ISSUE))) {
        assert!(bench.is_lent(&id));
        let (path, body) = request(&id);
        bench.write(&path, &body).unwrap();
        assert_eq!((bench.is_lent(&id), door.count()), (false, left));
    }
    assert_eq!(code(list_mount(&bench)), ErrorCode::NotFound);
}

fn list_mount(bench: &Bench) -> Result<Value, Error> {
    bench.call(Operation::List, &format!("{LOOKUP}/secret"), &Value::Null)
}
