//! The five tests of hvac's `test_lease.py`, call by call, with an engine that lends in the place of
//! `pki`. Where those are content with a success, these also look whether the lease has ended.

use conclave_kernel::{Error, ErrorCode, Operation};
use serde_json::{Value, json};

use super::{LOOKUP, desk};
use crate::testing::{Bench, code};

/// As deep as `pki/issue/my-role`.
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
fn row_105_the_body_names_no_other_lease_than_the_path() {
    let (bench, _door) = desk::with_door();
    let id = bench.borrow(&bench.root(), ISSUE);
    let asked = bench.write("sys/leases/revoke/mine/x", &json!({"lease_id": id}));
    assert_eq!((code(asked), bench.is_lent(&id)), (ErrorCode::InvalidRequest, true));
    ends_by(|id| (format!("sys/leases/revoke/{id}"), json!({"lease_id": id})));
}

/// Each of two leases goes by the request that names it, and the mount's list with the last.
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
