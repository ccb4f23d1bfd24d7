//! Fields without effect are named in warnings.

use super::*;

/// Expects one warning for each of `fields`, in order.
#[track_caller]
fn assert_ignored(mount: &mut Mount, path: &str, body: &Value, fields: &[&str]) {
    let warnings = warnings(mount, path, body);
    let named = Vec::from_iter(warnings.iter().map(|text| text.split('\'').nth(1).unwrap()));
    assert_eq!(named, fields, "{path} {body}: {warnings:?}");
}

#[test]
fn a_batch_warns_of_the_top_level_fields_that_belong_in_its_items() {
    let mut mount = mount();
    mount.post("keys/k", json!({}));
    let sealed =
        json!({"ciphertext": mount.post("encrypt/k", json!({"plaintext": DATA}))["ciphertext"]});
    for (path, item) in
        [("encrypt/k", &json!({"plaintext": DATA})), ("decrypt/k", &sealed), ("rewrap/k", &sealed)]
    {
        let batch = json!({"batch_input": [item, item], "plaintext": null, "context": ""});
        assert_ignored(&mut mount, path, &batch, &[]);
        let with_data = merged(&batch, json!({"associated_data": DATA}));
        assert_ignored(&mut mount, path, &with_data, &["associated_data"]);
    }
    let item = json!({"input": DATA, "key_version": 1, "reference": "a"});
    let batch = json!({"batch_input": [item, item], "input": DATA});
    assert_ignored(&mut mount, "hmac/k", &batch, &["input", "key_version"]);
}

#[test]
fn creating_an_existing_key_warns_of_each_setting_that_differs() {
    let mut mount = mount();
    let request = json!({"type": "chacha20-poly1305", "exportable": true, "key_size": 0});
    for same in [&request, &request, &json!({})] {
        assert_ignored(&mut mount, "keys/k", same, &[]);
    }
    let other = json!({"type": "ed25519", "derived": true, "auto_rotate_period": "1h"});
    assert_ignored(&mut mount, "keys/k", &other, &["type", "derived", "auto_rotate_period"]);
    let upsert = json!({"plaintext": "", "type": "aes128-gcm96", "convergent_encryption": true});
    assert_ignored(&mut mount, "encrypt/k", &upsert, &["type", "convergent_encryption"]);
    assert_eq!(mount.get("keys/k")["type"], "chacha20-poly1305");
}

#[test]
fn fields_that_do_not_apply_are_named() {
    let mut mount = mount();
    mount.post("keys/aes", portable("aes256-gcm96"));
    mount.post("keys/ed", json!({"type": "ed25519"}));
    let public =
        mount.post("keys/ec", json!({"type": "ecdsa-p256"}))["keys"]["1"]["public_key"].clone();
    let two_keys = json!({"type": "ecdsa-p256", "public_key": public.as_str().unwrap().repeat(2)});
    let proof = mount.post("hmac/aes", json!({"input": DATA}));
    for (path, body, field) in [
        ("encrypt/aes", json!({"plaintext": DATA, "context": OTHER}), "context"),
        ("datakey/wrapped/aes", json!({"padding_scheme": "pkcs1v15"}), "padding_scheme"),
        ("sign/ed/sha2-512", json!({"salt_length": "auto"}), "hash_algorithm"),
        ("sign/ec", json!({"signature_algorithm": "pkcs1v15"}), "signature_algorithm"),
        ("sign/ec", json!({"salt_length": "hash"}), "salt_length"),
        ("sign/ec", proof.clone(), "hmac"),
        ("verify/aes", merged(&proof, json!({"prehashed": true})), "prehashed"),
        ("verify/aes", merged(&proof, json!({"key_version": 1})), "key_version"),
        ("keys/new", json!({"parameter_set": "44"}), "parameter_set"),
        ("keys/aes/config", json!({"exportable": false}), "exportable"),
        ("keys/public/import", two_keys, "public_key"),
        ("random/seal", json!({"drbg": "auto"}), "source"),
        ("cache-config", json!({"size": 500}), "size"),
    ] {
        assert_ignored(&mut mount, path, &body, &[field]);
    }
    mount.refuses("random", json!({"drbg": "x"}), "'drbg'");
}

#[test]
fn fields_of_unsupported_key_types_must_be_empty() {
    let mut mount = mount();
    for (path, field) in [
        ("keys/k", "hybrid_key_type_ec"),
        ("keys/k", "managed_key_id"),
        ("keys/k/rotate", "managed_key_name"),
        ("encrypt/k", "iv"),
    ] {
        assert_ignored(&mut mount, path, &json!({"plaintext": "", field: ""}), &[]);
        mount.refuses(path, json!({field: "x"}), field);
    }
    mount.refuses("verify/k", json!({"cmac": "x"}), "cmac");
}
