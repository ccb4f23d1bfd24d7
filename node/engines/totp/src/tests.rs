//! The engine through its API.

use conclave_mount::Operation;
use conclave_mount::testing::{Harness, block_on};
use prost::Message;
use serde_json::json;

#[test]
fn an_imported_key_gives_the_rfc_code_which_is_accepted_once() {
    let mut mount = Harness::new(crate::engine());
    mount.set_time(1_111_111_109_000);
    let key = json!({"key": "gezd gnbv gy3t qojq GEZDGNBVGY3TQOJQ\r\n", "digits": "8"});
    block_on(mount.write("keys/a", &key)).unwrap();
    assert_eq!(block_on(mount.read("code/a")).unwrap()["code"], "07081804");
    for (code, valid) in [("07081804", true), ("7081804", false), ("007081804", false)] {
        assert_eq!(
            block_on(mount.write("code/a", &json!({"code": code}))).unwrap()["valid"],
            valid
        );
    }
    block_on(mount.write("keys/a", &key)).unwrap();
    for code in ["07081804", " 07081804", "07081804\n"] {
        let error = block_on(mount.write("code/a", &json!({"code": code}))).unwrap_err();
        assert!(error.message.contains("already used"), "{error}");
    }
}

#[test]
fn a_generated_url_imports_as_the_same_key() {
    let mut mount = Harness::new(crate::engine());
    let body =
        json!({"generate": true, "issuer": "A & B", "account_name": "é@x", "algorithm": "SHA512"});
    let generated = block_on(mount.write("keys/a", &body)).unwrap();
    assert!(generated["barcode"].as_str().unwrap().starts_with("iVBOR"));
    block_on(mount.write("keys/b", &json!({"url": generated["url"]}))).unwrap();
    let mut read = |path| block_on(mount.read(path)).unwrap();
    assert_eq!([read("keys/a"), read("code/a")], [read("keys/b"), read("code/b")]);
}

#[test]
fn invalid_fields_are_named_and_nothing_is_stored() {
    let mut mount = Harness::new(crate::engine());
    for (field, value) in [
        ("key", "1!"),
        ("digits", "7"),
        ("period", "0"),
        ("skew", "2"),
        ("algorithm", "MD5"),
        ("generate", "true"),
        ("url", "otpauth://hotp/a"),
    ] {
        let error =
            block_on(mount.write("keys/a", &json!({"key": "MY", field: value}))).unwrap_err();
        assert!(error.message.contains(field), "{error}");
    }
    assert!(mount.mount.rows.rows.is_empty() && mount.undocumented_fields().is_empty());
}

#[test]
fn empty_url_parameters_are_not_given() {
    let mut mount = Harness::new(crate::engine());
    let url = "otpauth://totp/a?secret=MY&digits=&algorithm=&period=&issuer=";
    block_on(mount.write("keys/a", &json!({"url": url, "issuer": "i", "digits": 8}))).unwrap();
    let expected =
        json!({"account_name": "a", "algorithm": "SHA1", "digits": 8, "issuer": "i", "period": 30});
    assert_eq!(block_on(mount.read("keys/a")).unwrap(), expected);
}

#[test]
fn fields_without_effect_are_named() {
    let mut mount = Harness::new(crate::engine());
    let url = "otpauth://totp/a?secret=MY";
    let mut warnings =
        |body| block_on(mount.respond(Operation::Write, "keys/a", &body)).unwrap().warnings;
    assert!(warnings(json!({"url": url, "key": "", "key_size": 20, "qr_size": 200})).is_empty());
    assert_eq!(
        warnings(json!({"url": url, "key": "MZ", "key_size": 32, "qr_size": 100})),
        ["no effect with the other fields: 'key', 'key_size', 'qr_size'"]
    );
    let url = format!("{url}&digits=6&period=60&algorithm=sha256");
    assert_eq!(
        warnings(json!({"url": url, "digits": 8, "period": "1m", "algorithm": "SHA1"})),
        ["no effect with the other fields: 'digits'"]
    );
}

#[test]
fn golden_layout() {
    let mut mount = Harness::new(crate::engine());
    mount.set_time(30_000);
    block_on(
        mount.write("keys/a", &json!({"url": "otpauth://totp/i:a?secret=MY&algorithm=SHA256"})),
    )
    .unwrap();
    let code = block_on(mount.read("code/a")).unwrap();
    block_on(mount.write("code/a", &code)).unwrap();
    let (stored, first) =
        (&mount.mount.rows.rows["keys/a"], "0a01661201691a016120012806301e3801420101");
    assert_eq!(hex::encode(stored), format!("{first}48b0ea01"));
    let mut key = crate::keys::Key::decode(&stored[..]).unwrap();
    key.created_ms = 0;
    assert_eq!(hex::encode(key.encode_to_vec()), first, "without a creation time");
}
