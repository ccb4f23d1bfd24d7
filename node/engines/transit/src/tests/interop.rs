//! Keys, ciphertexts, signatures and responses, compared with a real Vault's.

use serde_json::{Value, json};

use super::vault::Vault;
use super::*;
use crate::crypto::hash::Hash;

#[test]
#[ignore = "needs vault"]
fn backups_move_between_vault_and_conclave() {
    let (mut vault, mut ours) = (Vault::start(), mount());
    let mut requests = Vec::from(VAULT_KINDS.map(portable));
    for kind in ["aes128-gcm96", "aes256-gcm96", "chacha20-poly1305", "ed25519"] {
        requests.push(merged(&portable(kind), json!({"derived": true})));
        if kind != "ed25519" {
            let convergent = json!({"derived": true, "convergent_encryption": true});
            requests.push(merged(&portable(kind), convergent));
        }
    }
    for (index, request) in requests.into_iter().enumerate() {
        let (name, back) = (format!("key{index}"), format!("back{index}"));
        let is_slow = request["type"] == "rsa-3072" || request["type"] == "rsa-4096";
        vault.post(&format!("keys/{name}"), request);
        ours.post("restore", vault.get(&format!("backup/{name}")));
        assert_same_key(&mut vault, &name, &mut ours, &name);
        if !is_slow {
            // Version 2 is generated here, and Vault gets it through our backup.
            ours.post(&format!("keys/{name}/rotate"), json!({}));
        }
        vault.post(&format!("restore/{back}"), ours.get(&format!("backup/{name}")));
        assert_same_key(&mut vault, &back, &mut ours, &name);
    }
    archived_versions_move(&mut vault, &mut ours);
    skipped_versions_move_after_a_trim(&mut vault, &mut ours);
}

fn skipped_versions_move_after_a_trim(vault: &mut Vault, ours: &mut Mount) {
    ours.post("keys/gap", portable("aes256-gcm96"));
    ours.mount.rows.restores += 1;
    let latest = ours.post("keys/gap/rotate", json!({}))["latest_version"].take();
    assert!(vault.send("POST", "restore", &ours.get("backup/gap")).0 >= 400);
    let limits = json!({"min_decryption_version": latest, "min_encryption_version": latest});
    ours.post("keys/gap/config", limits);
    ours.post("keys/gap/trim", json!({"min_available_version": latest}));
    vault.post("restore", ours.get("backup/gap"));
    let sealed = ours.post("encrypt/gap", json!({"plaintext": DATA}));
    assert_eq!(vault.post("decrypt/gap", sealed)["plaintext"], DATA);
}

/// Versions below the minimum decryption version exist only in a backup's archive.
fn archived_versions_move(vault: &mut Vault, ours: &mut Mount) {
    vault.post("keys/old", portable("aes256-gcm96"));
    let mut ciphertexts = Vec::new();
    for _ in 1..20 {
        ciphertexts.push(vault.post("encrypt/old", json!({"plaintext": DATA})));
        vault.post("keys/old/rotate", json!({}));
    }
    let limits = json!({"min_decryption_version": 18, "min_encryption_version": 19});
    vault.post("keys/old/config", merged(&limits, json!({"auto_rotate_period": "48h"})));
    for oldest in [0, 1, 3] {
        if oldest > 0 {
            vault.post("keys/old/trim", json!({"min_available_version": oldest}));
        }
        ours.post("restore", merged(&vault.get("backup/old"), json!({"force": true})));
        vault.post("restore/copy", merged(&ours.get("backup/old"), json!({"force": true})));
        assert_same_key(vault, "copy", ours, "old");
        for (side, name) in [(ours as &mut dyn Transit, "old"), (vault, "copy")] {
            side.refuses(&format!("decrypt/{name}"), ciphertexts[2].clone(), "too old");
            side.post(&format!("keys/{name}/config"), json!({"min_decryption_version": oldest}));
            for ciphertext in &ciphertexts[oldest.max(1) - 1..] {
                assert_eq!(
                    side.post(&format!("decrypt/{name}"), ciphertext.clone())["plaintext"],
                    DATA
                );
            }
        }
    }
}

/// Checks that two keys look the same, and that each accepts the other's output.
fn assert_same_key(vault: &mut Vault, theirs: &str, mount: &mut Mount, ours: &str) {
    let key = mount.get(&format!("keys/{ours}"));
    let mut both = |method: &str, path: &str, body: Value| {
        let (status, expected) = vault.send(method, &path.replace("NAME", theirs), &body);
        let (our_status, actual) = mount.send(method, &path.replace("NAME", ours), &body);
        assert_eq!(our_status == 200, status == 200, "{path} {key}: {actual} {expected}");
        if status == 200 {
            assert_eq!(comparable(actual), comparable(expected), "{path} {body} {key}");
        }
    };
    both("GET", "keys/NAME", Value::Null);
    for kind in ["encryption-key", "signing-key", "hmac-key", "public-key"] {
        both("GET", &format!("export/{kind}/NAME"), Value::Null);
    }
    for hash in HASHES {
        both("POST", &format!("hmac/NAME/{hash}"), json!({"input": DATA}));
    }
    if key["convergent_encryption"] == true {
        both("POST", "encrypt/NAME", json!({"plaintext": DATA, "context": OTHER}));
    }
    if key["type"] == "ed25519" {
        both("POST", "sign/NAME", json!({"input": DATA, "context": OTHER}));
    }
    if key["supports_encryption"] == true {
        assert_decrypts(&key, vault, theirs, mount, ours);
        assert_decrypts(&key, mount, ours, vault, theirs);
    }
    if key["supports_signing"] == true {
        for (options, we_sign) in signature_options(key["type"].as_str().unwrap()) {
            assert_verifies(&options, vault, theirs, mount, ours);
            if we_sign {
                assert_verifies(&options, mount, ours, vault, theirs);
            } else {
                mount.refuses(&format!("sign/{ours}"), options, "hash_algorithm");
            }
        }
    }
}

/// Removes what a copy of a key changes.
fn comparable(mut data: Value) -> Value {
    for field in ["name", "backup_info", "restore_info"] {
        data.as_object_mut().unwrap().remove(field);
    }
    let versions = data.get_mut("keys").and_then(Value::as_object_mut).into_iter().flatten();
    for time in versions.filter_map(|(_, version)| version.get_mut("creation_time")) {
        *time = time.as_str().unwrap().parse::<jiff::Timestamp>().unwrap().as_millisecond().into();
    }
    data
}

fn assert_decrypts(key: &Value, from: &mut dyn Transit, a: &str, to: &mut dyn Transit, b: &str) {
    let variant = match key["supports_signing"] == true {
        true => json!({"padding_scheme": "pkcs1v15"}),
        false => json!({"associated_data": DATA}),
    };
    let plain = json!({"context": OTHER});
    for options in [merged(&plain, variant), plain] {
        let sealed =
            from.post(&format!("encrypt/{a}"), merged(&options, json!({"plaintext": DATA})));
        assert_eq!(to.post(&format!("decrypt/{b}"), merged(&options, sealed))["plaintext"], DATA);
    }
}

fn assert_verifies(
    options: &Value,
    from: &mut dyn Transit,
    a: &str,
    to: &mut dyn Transit,
    b: &str,
) {
    let signature = from.post(&format!("sign/{a}"), options.clone())["signature"].clone();
    let mut request = merged(options, json!({"signature": signature}));
    assert_eq!(to.post(&format!("verify/{b}"), request.clone())["valid"], true, "{b} {request}");
    let mut input = bytes(&request["input"]);
    input[0] ^= 1;
    request["input"] = text::encode(&input).into();
    assert_eq!(to.post(&format!("verify/{b}"), request.clone())["valid"], false, "{b} {request}");
}

/// Signing requests, and whether Conclave signs them too. It verifies all of them.
fn signature_options(kind: &str) -> Vec<(Value, bool)> {
    let base = json!({"input": DATA, "context": OTHER});
    let mut all = vec![(json!({}), true), (json!({"marshaling_algorithm": "jws"}), true)];
    let hashes = if kind == "rsa-2048" || kind.starts_with("ecdsa") { &HASHES[..] } else { &[] };
    for name in hashes {
        let we_sign = kind != "rsa-2048" || ["sha2-256", "sha2-384", "sha2-512"].contains(name);
        let digest = text::encode(&Hash::from_name(name).unwrap().digest(b"data"));
        all.push((json!({"hash_algorithm": name}), we_sign));
        let prehashed =
            json!({"input": digest, "prehashed": true, "signature_algorithm": "pkcs1v15"});
        all.push((merged(&prehashed, json!({"hash_algorithm": name})), we_sign));
    }
    if kind == "rsa-2048" {
        let salts = [json!("hash"), json!(-1), json!(1), json!("222")];
        all.extend(salts.map(|salt| (json!({"salt_length": salt}), true)));
        let raw =
            json!({"hash_algorithm": "none", "prehashed": true, "signature_algorithm": "pkcs1v15"});
        let info =
            hex::decode(format!("3031300d060960864801650304020105000420{}", "ab".repeat(32)));
        all.push((merged(&raw, json!({"input": text::encode(&info.unwrap())})), true));
        all.push((raw, false));
    }
    all.into_iter().map(|(options, we_sign)| (merged(&base, options), we_sign)).collect()
}

#[test]
#[ignore = "needs vault"]
fn wrapped_keys_move_between_vault_and_conclave() {
    let (mut vault, mut ours) = (Vault::start(), mount());
    let destination = |key: Value| merged(&key, json!({"type": "rsa-4096"}));
    ours.refuses("keys/k/import", json!({"ciphertext": DATA}), "read wrapping_key first");
    vault.post("keys/peer/import", destination(ours.get("wrapping_key")));
    ours.post("keys/peer/import", destination(vault.get("wrapping_key")));
    for (kind, hash) in
        VAULT_KINDS[..9].iter().zip(["SHA256", "SHA1", "SHA384", "SHA512"].repeat(3))
    {
        let import = |wrapped: Value| {
            merged(
                &portable(kind),
                json!({"ciphertext": wrapped["keys"]["1"], "hash_function": hash}),
            )
        };
        vault.post(&format!("keys/{kind}"), portable(kind));
        let request = import(vault.get(&format!("byok-export/peer/{kind}?hash={hash}")));
        ours.post(&format!("keys/{kind}/import"), request);
        let wrapped = ours.ok("GET", &format!("byok-export/peer/{kind}/1"), &json!({"hash": hash}));
        vault.post(&format!("keys/back-{kind}/import"), import(wrapped));
        let key = ours.get(&format!("keys/{kind}"));
        let part = match (key["supports_encryption"] == true, key["supports_signing"] == true) {
            (true, _) => "encryption-key",
            (_, true) => "signing-key",
            _ => "hmac-key",
        };
        let original = vault.get(&format!("export/{part}/{kind}"))["keys"].clone();
        assert_eq!(ours.get(&format!("export/{part}/{kind}"))["keys"], original);
        assert_eq!(vault.get(&format!("export/{part}/back-{kind}"))["keys"], original);
    }
    for kind in ["ed25519", "ecdsa-p384", "rsa-2048"] {
        public_key_gains_its_private_key(&mut vault, &mut ours, kind);
    }
    let aes = vault.get("byok-export/peer/aes128-gcm96")["keys"]["1"].clone();
    ours.refuses("keys/x/import", json!({"ciphertext": aes}), "not a valid aes256-gcm96 key");
    ours.refuses(
        "keys/x/import",
        json!({"ciphertext": aes, "hash_function": "SHA1"}),
        "cannot unwrap",
    );
    ours.refuses("keys/x/import", json!({"ciphertext": DATA}), "too short");
    ours.refuses("keys/aes128-gcm96/rotate", json!({}), "does not allow rotation");
    let rotatable = json!({"ciphertext": aes, "type": "aes128-gcm96", "allow_rotation": true});
    ours.post("keys/x/import", rotatable.clone());
    ours.refuses("keys/x/import", rotatable.clone(), "existing key");
    ours.post("keys/x/import_version", rotatable.clone());
    assert_eq!(ours.post("keys/x/rotate", json!({}))["latest_version"], 3);
    ours.refuses("keys/x/import_version", rotatable, "only be used with an imported key");
}

fn public_key_gains_its_private_key(vault: &mut Vault, ours: &mut Mount, kind: &str) {
    let name = format!("public-{kind}");
    let public = vault.get(&format!("export/public-key/{kind}"))["keys"]["1"].clone();
    let request = merged(&portable(kind), json!({"public_key": public}));
    ours.refuses("keys/x/import", merged(&request, json!({"type": "rsa-3072"})), "not a valid");
    ours.post(&format!("keys/{name}/import"), request.clone());
    ours.post(&format!("keys/{name}/import_version"), request);
    let signing = json!({"input": DATA, "key_version": 1});
    assert_verifies(&signing, vault, kind, ours, &name);
    ours.refuses(&format!("sign/{name}"), signing.clone(), "does not contain a private part");

    vault.post("restore", ours.get(&format!("backup/{name}")));
    ours.post("restore", merged(&vault.get(&format!("backup/{name}")), json!({"force": true})));

    vault.post(&format!("keys/{kind}/rotate"), json!({}));
    let wrapped = vault.get(&format!("byok-export/peer/{kind}"));
    let path = format!("keys/{name}/import_version");
    let private = |version: &str| json!({"ciphertext": wrapped["keys"][version], "version": 1});
    ours.refuses(&path, private("2"), "private key that matches");
    ours.post(&path, private("1"));
    ours.refuses(&path, private("1"), "already has a private key");
    assert_verifies(&signing, ours, &name, vault, kind);
}

#[test]
#[ignore = "needs vault"]
fn responses_and_errors_match_vault() {
    let (mut vault, mut ours) = (Vault::start(), mount());
    for line in include_str!("requests.txt").lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.splitn(3, ' ');
        let (method, path) = (words.next().unwrap(), words.next().unwrap());
        let body = words.next().map_or(Value::Null, |body| serde_json::from_str(body).unwrap());
        let (status, expected) = vault.send(method, path, &body);
        let (our_status, actual) = ours.send(method, path, &body);
        assert_eq!(our_status, status, "{line}: {actual} {expected}");
        match expected.as_str() {
            Some(error) => {
                let error = error.trim_start_matches("1 error occurred:\n\t* ").trim_end();
                assert!(actual.as_str().unwrap().contains(error), "{line}: {actual} {expected}");
            }
            None => assert_eq!(shape(actual), shape(expected), "{line}"),
        }
    }
}

/// Replaces random values with their lengths, and removes times.
fn shape(value: Value) -> Value {
    const RANDOM: [&str; 8] = [
        "ciphertext",
        "plaintext",
        "signature",
        "hmac",
        "public_key",
        "publickey",
        "random_bytes",
        "1",
    ];
    let field = |(name, value): (String, Value)| match value {
        Value::String(text) if RANDOM.contains(&name.as_str()) => (name, text.len().into()),
        _ if name == "creation_time" || value.as_u64() > Some(1 << 30) => (name, Value::Null),
        _ => (name, shape(value)),
    };
    match value {
        Value::Object(fields) => Value::Object(fields.into_iter().map(field).collect()),
        Value::Array(items) => items.into_iter().map(shape).collect(),
        other => other,
    }
}
