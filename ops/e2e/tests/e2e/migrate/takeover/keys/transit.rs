//! Applications hold ciphertexts, signatures and HMACs of keys that cannot be exported.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{Scenario, get, mount, post, text};

pub(super) fn fill(scenario: &mut Scenario) {
    let vault = mount(scenario, "transit", json!({}));
    for kind in KINDS {
        let size = if kind == "hmac" { 48 } else { 0 };
        let request = json!({"type": kind, "key_size": size, "auto_rotate_period": "720h"});
        vault.post(&path("keys", kind), request);
        use_key(scenario, kind, json!({}));
    }
    for (name, request) in [
        ("derived", json!({"derived": true})),
        ("derived-ed25519", json!({"derived": true, "type": "ed25519"})),
        ("convergent", json!({"derived": true, "convergent_encryption": true})),
    ] {
        vault.post(&path("keys", name), request);
        use_key(scenario, name, json!({"context": CONTEXT}));
    }
    old_convergent_key(scenario);
    archived_versions(scenario);
    imported_keys(scenario);

    let csr = post(&vault, "keys-transit/keys/ecdsa-p256/csr", json!({}))["csr"].take();
    let request = json!({"csr": csr, "common_name": "release.example.test"});
    let chain = post(&vault, "keys-pki/sign/web", request)["certificate"].take();
    vault.post("keys-transit/keys/ecdsa-p256/set-certificate", json!({"certificate_chain": chain}));
    scenario.same("keys-transit/export/certificate-chain/ecdsa-p256", &[]);
    scenario.same("keys-transit/export/public-key/rsa-2048", &[]);

    vault.post("keys-transit/config/keys", json!({"disable_upsert": true}));
    vault.post("keys-transit/cache-config", json!({"size": 500}));
    scenario.same("keys-transit/config/keys", &[]);
    scenario.same("keys-transit/cache-config", &[]);
    scenario.expect_finding("keys-transit/cache-config", "has no effect");
}

/// Runs each operation that a key supports, and checks the results later.
fn use_key(scenario: &mut Scenario, name: &'static str, mut request: Value) {
    let (vault, key) = (scenario.vault.clone(), get(&scenario.vault, &path("keys", name)));
    // Times are kept in milliseconds.
    let times: &[&str] =
        if key["supports_signing"] == true { &["keys"] } else { &["restore_info"] };
    scenario.same(&path("keys", name), times);
    (request["plaintext"], request["input"]) = (DATA.into(), DATA.into());
    let run = |operation| post(&vault, &path(operation, name), request.clone());
    let ciphertext =
        (key["supports_encryption"] == true).then(|| run("encrypt")["ciphertext"].take());
    let signature = (key["supports_signing"] == true).then(|| run("sign")["signature"].take());
    let hmac = run("hmac")["hmac"].take();
    scenario.check(move |conclave| {
        let run = |operation, field: &str, value: &Value| {
            let mut request = request.clone();
            request[field] = value.clone();
            post(conclave, &path(operation, name), request)
        };
        if let Some(ciphertext) = &ciphertext {
            assert_eq!(run("decrypt", "ciphertext", ciphertext)["plaintext"], DATA, "{name}");
            let is_same = run("encrypt", "key_version", &json!(0))["ciphertext"] == *ciphertext;
            assert_eq!(is_same, key["convergent_encryption"] == true, "{name}");
        }
        if let Some(signature) = &signature {
            assert_eq!(run("verify", "signature", signature)["valid"], true, "{name}");
        }
        assert_eq!(run("verify", "hmac", &hmac)["valid"], true, "{name}");
        conclave.expect(400, "GET", &path("export/hmac-key", name), Value::Null);
    });
}

/// Vault still uses the derivation and the convergent scheme of its first releases.
fn old_convergent_key(scenario: &mut Scenario) {
    let version = json!({"key": STANDARD.encode([7; 32]), "hmac_key": STANDARD.encode([8; 32])});
    let backup = json!({"archived_keys": {"keys": [{}, version]}, "policy": {
        "derived": true, "kdf": 0, "convergent_encryption": true, "convergent_version": 2,
        "latest_version": 1, "archive_version": 1, "min_decryption_version": 1,
        "keys": {"1": version},
    }});
    let request = json!({"backup": STANDARD.encode(backup.to_string())});
    scenario.vault.post("keys-transit/restore/old", request);
    use_key(scenario, "old", json!({"context": CONTEXT}));
}

fn archived_versions(scenario: &mut Scenario) {
    let vault = &scenario.vault;
    vault.post("keys-transit/keys/rotated", json!({}));
    let ciphertexts = [(); 4].map(|()| {
        let sealed = post(vault, "keys-transit/encrypt/rotated", json!({"plaintext": DATA}));
        vault.post("keys-transit/keys/rotated/rotate", json!({}));
        json!({"ciphertext": sealed["ciphertext"]})
    });
    let limits = json!({"min_decryption_version": 4, "min_encryption_version": 5});
    vault.post("keys-transit/keys/rotated/config", limits);
    vault.post("keys-transit/keys/rotated/trim", json!({"min_available_version": 2}));
    scenario.same("keys-transit/keys/rotated", &[]);
    scenario.check(move |conclave| {
        let statuses = || {
            let decrypt = |body| conclave.request("POST", "keys-transit/decrypt/rotated", body).0;
            ciphertexts.clone().map(decrypt)
        };
        assert_eq!(statuses(), [400, 400, 400, 200]);
        conclave.post("keys-transit/keys/rotated/config", json!({"min_decryption_version": 2}));
        assert_eq!(statuses(), [400, 200, 200, 200]);
    });
}

fn imported_keys(scenario: &mut Scenario) {
    let vault = scenario.vault.clone();
    let public = get(&vault, "keys-transit/wrapping_key")["public_key"].take();
    vault.post("keys-transit/keys/peer/import", json!({"type": "rsa-4096", "public_key": public}));
    vault.post("keys-transit/keys/source", json!({"exportable": true}));
    let wrapped = get(&vault, "keys-transit/byok-export/peer/source")["keys"]["1"].take();
    let request = json!({"ciphertext": text(&wrapped), "allow_rotation": true});
    vault.post("keys-transit/keys/imported/import", request.clone());
    use_key(scenario, "imported", json!({}));
    scenario.same("keys-transit/export/public-key/peer", &[]);
    scenario.same("keys-transit/export/encryption-key/source", &[]);
    scenario.same("keys-transit/wrapping_key", &[]);
    scenario.check(move |conclave| drop(conclave.post("keys-transit/keys/late/import", request)));
}

fn path(operation: &str, name: &str) -> String {
    format!("keys-transit/{operation}/{name}")
}

/// `canary` in base64.
const DATA: &str = "Y2FuYXJ5";
const CONTEXT: &str = "dGVuYW50";

/// The larger RSA keys are slow to generate. The wrapping key is one.
const KINDS: [&str; 9] = [
    "aes128-gcm96",
    "aes256-gcm96",
    "chacha20-poly1305",
    "hmac",
    "ed25519",
    "ecdsa-p256",
    "ecdsa-p384",
    "ecdsa-p521",
    "rsa-2048",
];
