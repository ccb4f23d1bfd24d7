//! Keys from old releases of Vault, and names that are reserved for keys that are still there.

use serde_json::{Value, json};

use super::*;

#[test]
fn old_derivations_and_convergent_schemes_give_vaults_ciphertexts() {
    for (kdf, scheme, ciphertext) in [
        (0, 1, "vault:v1:yOrFoGwChegvfYkMfyg1mM8EArUrnCJJg778nV52Z4DoRWA="),
        (0, 2, "vault:v1:qpnahm/96IBh7/wzUPFEVfCNZju5KuM10wGlHIMTpafsfDN9thdO0qH+4B4xw0U="),
        (1, 2, "vault:v1:qpnahm/96IBh7/wzzko9YCrOMlnqqIuUbCVzqabbWT37Zd6n0ItrDDd9OiZlIVo="),
    ] {
        let mut mount = mount();
        mount.post("restore/old", convergent_backup(kdf, scheme));
        let backup = mount.get("backup/old");
        mount.post("restore/copy", backup);
        let options = json!({"context": OTHER, "nonce": (scheme == 1).then_some(NONCE)});
        for name in ["old", "copy"] {
            assert_eq!(mount.get(&format!("keys/{name}"))["convergent_encryption_version"], scheme);
            let request = merged(&options, json!({"plaintext": DATA}));
            assert_eq!(mount.post(&format!("encrypt/{name}"), request)["ciphertext"], ciphertext);

            mount.post(&format!("keys/{name}/rotate"), json!({}));
            let old = merged(&options, json!({"ciphertext": ciphertext}));
            let new = mount.post(&format!("rewrap/{name}"), old.clone())["ciphertext"].take();
            for request in [old, merged(&options, json!({"ciphertext": new}))] {
                let path = format!("decrypt/{name}");
                assert_eq!(warnings(&mut mount, &path, &request), [""; 0]);
                assert_eq!(mount.post(&path, request)["plaintext"], DATA);
            }
        }
    }
}

#[test]
fn only_the_first_convergent_scheme_takes_a_nonce() {
    let mut mount = mount();
    mount.post("restore/first", convergent_backup(0, 1));
    mount.post("restore/second", convergent_backup(0, 2));
    let request = |nonce: &str| json!({"plaintext": DATA, "context": OTHER, "nonce": nonce});
    mount.refuses("encrypt/first", request(""), "must be 12 bytes");
    mount.refuses("encrypt/first", request(DATA), "must be 12 bytes");
    mount.refuses("encrypt/second", request(NONCE), "nonce not allowed");
}

#[test]
fn the_second_convergent_scheme_repeats_no_nonce_for_other_associated_data() {
    let mut mount = mount();
    mount.post("restore/k", convergent_backup(0, 2));
    let [none, first, second] = ["", DATA, OTHER].map(|data| {
        let request = json!({"plaintext": DATA, "context": OTHER, "associated_data": data});
        mount.post("encrypt/k", request)["ciphertext"].as_str().unwrap()[9..25].to_owned()
    });
    assert!(none != first && none != second && first != second);
}

#[test]
fn a_reserved_name_is_free_only_for_the_real_key() {
    let mut mount = mount();
    mount.post("keys/real", portable("aes256-gcm96"));
    mount.refuses("reserved-keys/real", json!({}), "already exists");
    for name in ["restored", "imported", "released", "released"] {
        mount.post(&format!("reserved-keys/{name}"), json!({}));
        assert_eq!(mount.get(&format!("reserved-keys/{name}")), json!({"name": name}));
        mount.refuses(&format!("encrypt/{name}"), json!({"plaintext": DATA}), "is reserved");
        mount.refuses(&format!("keys/{name}"), json!({}), "is reserved");
    }
    assert_eq!(mount.ok("LIST", "keys/", &Value::Null)["keys"], json!(["real"]));

    let backup = mount.get("backup/real");
    mount.post("restore/restored", backup);
    let public = mount.post("keys/pair", portable("ed25519"))["keys"]["1"]["public_key"].take();
    mount.post("keys/imported/import", json!({"type": "ed25519", "public_key": public}));
    assert_eq!(mount.ok("LIST", "reserved-keys/", &Value::Null)["keys"], json!(["released"]));
    mount.ok("DELETE", "reserved-keys/released", &Value::Null);
    mount.post("encrypt/released", json!({"plaintext": DATA}));
}

#[test]
fn what_an_older_member_would_ignore_needs_feature_level_3() {
    let mut mount = mount();
    mount.feature_level = 2;
    mount.refuses("reserved-keys/k", json!({}), "feature level 3");
    mount.refuses("restore/k", convergent_backup(0, 2), "feature level 3");
    mount.refuses("restore/k", convergent_backup(1, 1), "feature level 3");
    mount.post("restore/k", convergent_backup(1, 2));
}

fn convergent_backup(kdf: u32, scheme: u32) -> Value {
    let backup = json!({"policy": {
        "derived": true, "kdf": kdf, "convergent_encryption": true, "convergent_version": scheme,
        "exportable": true, "allow_plaintext_backup": true,
        "latest_version": 1, "keys": {"1": {"key": text::encode(&[7; 32])}},
    }});
    json!({"backup": text::encode(backup.to_string().as_bytes())})
}

const NONCE: &str = "bm5ubm5ubm5ubm5u";
