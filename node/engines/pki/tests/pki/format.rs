//! The stored format. `mount.json` has every kind of row, and responses that they produced. Never
//! regenerate it.

use conclave_mount::Operation;
use conclave_x509::ocsp::Status;
use serde_json::Value;

use crate::support::{Pki, certificate, lists, text};

#[test]
fn a_mount_in_the_first_format_opens() {
    let fixture: Value = serde_json::from_str(include_str!("mount.json")).unwrap();
    let mut pki = Pki::empty();
    for (row, value) in fixture["rows"].as_object().unwrap() {
        pki.0.mount.rows.rows.insert(row.clone(), hex::decode(text(value)).unwrap().into());
    }
    for (path, expected) in fixture["responses"].as_object().unwrap() {
        let operation = if path.ends_with('/') { Operation::List } else { Operation::Read };
        let response = pki.call(operation, path, Value::Null);
        for (field, value) in expected.as_object().unwrap() {
            assert_eq!(response[field], *value, "{path}: {field}");
        }
    }
    let revoked = certificate(&fixture["revoked"]);
    assert!(lists(&pki.crl("crl"), &revoked));
    assert_eq!(pki.ocsp(&revoked), Status::Revoked(pki.now()));
}
