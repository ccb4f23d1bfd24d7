//! What the engine must refuse or keep secret.

use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};
use serde_json::{Value, json};

use super::*;

#[test]
fn every_combination_of_key_options_works_or_is_refused() {
    let mut mount = mount();
    for kind in VAULT_KINDS.into_iter().chain(["ml-dsa-44", "ml-dsa-65", "ml-dsa-87"]) {
        let is_aead = kind.contains("gcm") || kind.contains("poly");
        for bits in 0..8 {
            let [derived, convergent, exportable] = [1, 2, 4].map(|bit| bits & bit != 0);
            let flags = json!({
                "derived": derived, "convergent_encryption": convergent, "exportable": exportable,
            });
            let name = format!("{kind}-{bits}");
            let (status, key) =
                mount.send("POST", &format!("keys/{name}"), &merged(&portable(kind), flags));
            let is_valid = match (derived, convergent) {
                (false, convergent) => !convergent,
                (true, true) => is_aead,
                (true, false) => is_aead || kind == "ed25519",
            };
            assert_eq!(status, if is_valid { 200 } else { 400 }, "{name}: {key}");
            let body = json!({"plaintext": DATA, "input": DATA, "context": OTHER});
            for (operation, flag) in
                [("encrypt", "supports_encryption"), ("sign", "supports_signing")]
            {
                if is_valid {
                    let (status, _) = mount.send("POST", &format!("{operation}/{name}"), &body);
                    assert_eq!(
                        status,
                        if key[flag] == true { 200 } else { 400 },
                        "{operation} {name}"
                    );
                }
            }
        }
    }
}

#[test]
fn a_callers_nonce_is_refused_everywhere() {
    let (mut mount, refusal) = (mount(), "provided nonce not allowed for this key");
    for (name, convergent) in [("plain", false), ("convergent", true)] {
        let base =
            json!({"plaintext": DATA, "context": OTHER, "convergent_encryption": convergent});
        let sealed = mount.post(&format!("encrypt/{name}"), base.clone());
        let request = merged(&merged(&base, sealed), json!({"nonce": "bm5ubm5ubm5ubm5u"}));
        for operation in ["encrypt", "rewrap", "datakey/plaintext", "datakey/wrapped"] {
            mount.refuses(&format!("{operation}/{name}"), request.clone(), refusal);
        }
        for operation in ["encrypt", "rewrap"] {
            let batch = json!({"batch_input": [request]});
            let (_, data) = mount.send("POST", &format!("{operation}/{name}"), &batch);
            assert_eq!(data["batch_results"], json!([{"error": refusal, "reference": ""}]));
        }
    }
}

#[test]
fn a_convergent_nonce_repeats_only_for_equal_inputs() {
    let mut mount = mount();
    mount.post("keys/k", json!({"derived": true, "convergent_encryption": true}));
    let items = [("YWJj", ""), ("YWJj", "eA=="), ("YWJj", "eQ=="), ("YmM=", "eGE="), (DATA, "")]
        .map(|(plaintext, data)| json!({"plaintext": plaintext, "associated_data": data, "context": OTHER}));
    let results = mount.post("encrypt/k", json!({"batch_input": items}));
    assert_eq!(results, mount.post("encrypt/k", json!({"batch_input": items})));
    let results = results["batch_results"].as_array().unwrap();
    let nonces = results.iter().map(|result| &result["ciphertext"].as_str().unwrap()[9..25]);
    assert_eq!(nonces.collect::<std::collections::BTreeSet<_>>().len(), items.len());
    for wrong in [json!({"context": DATA}), json!({"associated_data": "eQ=="})] {
        let request = merged(&merged(&items[1], results[1].clone()), wrong);
        mount.refuses("decrypt/k", request, "message authentication failed");
    }
    mount.refuses("decrypt/k", results[0].clone(), "missing 'context' for key derivation");
}

#[test]
fn private_keys_leave_only_after_they_are_made_exportable() {
    let mut mount = mount();
    mount.post("keys/rsa", json!({"type": "rsa-2048"}));
    let mut shown = mount
        .post("keys/k", json!({"type": "ed25519", "allow_plaintext_backup": true}))
        .to_string();
    for version in ["", "/1", "/latest"] {
        for kind in ["encryption-key", "signing-key", "hmac-key"] {
            mount.refuses(&format!("export/{kind}/k{version}"), Value::Null, "not exportable");
        }
        mount.refuses(&format!("byok-export/rsa/k{version}"), Value::Null, "not exportable");
        shown += &mount.get(&format!("export/public-key/k{version}")).to_string();
    }
    let refusal = (500, json!("exporting is disallowed on the policy"));
    assert_eq!(mount.send("GET", "backup/k", &Value::Null), refusal);
    assert_eq!(mount.post("keys/k", portable("ed25519"))["exportable"], false);

    shown += &mount.post("keys/k/config", json!({"exportable": true})).to_string();
    let key =
        mount.post("keys/k/config", json!({"exportable": false, "allow_plaintext_backup": false}));
    assert_eq!([&key["exportable"], &key["allow_plaintext_backup"]], [true, true]);
    shown += &mount.get("keys/k").to_string();
    for kind in ["signing-key", "hmac-key"] {
        let exported = mount.get(&format!("export/{kind}/k"));
        assert!(!shown.contains(&exported["keys"]["1"].as_str().unwrap()[..20]));
    }
}

#[test]
fn names_and_statuses_are_checked() {
    let mut mount = mount();
    for name in ["a b", ".a", "a-", "é", &"a".repeat(513)] {
        mount.refuses(&format!("keys/{name}"), json!({}), "invalid key name");
        mount.refuses(&format!("encrypt/{name}"), json!({"plaintext": ""}), "invalid key name");
    }
    for code in [7, 100, 204, 302, 600] {
        let request = json!({"plaintext": "", "partial_failure_response_code": code});
        mount.refuses("encrypt/k", request, "partial_failure_response_code");
    }
    mount.refuses("hmac/k/none", json!({"input": ""}), "unsupported algorithm");
    assert!(mount.mount.rows.rows.is_empty());
}

#[test]
fn a_damaged_backup_is_refused_or_restores_a_usable_key() {
    let mut mount = mount();
    let backups =
        ["aes256-gcm96", "hmac", "ed25519", "ecdsa-p256", "rsa-2048", "ml-dsa-44"].map(|kind| {
            mount.post(&format!("keys/{kind}"), portable(kind));
            mount.post(&format!("keys/{kind}/rotate"), json!({}));
            String::from_utf8(bytes(&mount.get(&format!("backup/{kind}"))["backup"])).unwrap()
        });
    let values = [
        "0",
        "1",
        "3",
        "-1",
        "4294967295",
        "18446744073709551615",
        "null",
        "true",
        "\"\"",
        "\"a/b\"",
        "\"AAAA\"",
    ];
    let damage = (0..backups.len(), any::<prop::sample::Index>(), 0..values.len());
    let config = Config { cases: 400, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new(config);
    let mount = std::cell::RefCell::new(mount);
    let outcome = runner.run(&damage, |(backup, field, value)| {
        let (backup, mut mount) = (&backups[backup], mount.borrow_mut());
        let starts: Vec<_> = backup.match_indices("\":").map(|(at, _)| at + 2).collect();
        let (before, after) = backup.split_at(*field.get(&starts));
        let damaged = [before, values[value], &after[after.find([',', '}']).unwrap()..]].concat();
        let request = json!({"backup": text::encode(damaged.as_bytes()), "force": true});
        match mount.send("POST", "restore/k", &request) {
            (204, _) => {
                mount.get("keys/k");
                mount.post("hmac/k", json!({"input": DATA}));
                mount.send("GET", "backup/k", &Value::Null);
            }
            (status, _) => prop_assert_eq!(status, 400),
        }
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn backups_from_openbao_keep_their_key_type() {
    let mut mount = mount();
    let request = |number: u32, soft_deleted: bool| {
        let backup = json!({"policy": {
            "type": number, "soft_deleted": soft_deleted, "latest_version": 1,
            "keys": {"1": {"key": text::encode(&[7; 32])}},
        }});
        json!({"backup": text::encode(backup.to_string().as_bytes()), "force": true})
    };
    for (number, kind) in [(5, "chacha20-poly1305"), (10, "hmac"), (12, "ml-dsa"), (14, "ml-dsa")] {
        mount.post("restore/k", request(number, false));
        assert_eq!(mount.get("keys/k")["type"], kind);
    }
    mount.refuses("restore/k", request(11, false), "key type");
    mount.refuses("restore/k", request(0, true), "soft-deleted");
}

#[test]
fn obsolete_schemes_in_backups_never_change_silently() {
    let mut mount = mount();
    mount.post(
        "keys/k",
        merged(&portable("aes256-gcm96"), json!({"derived": true, "convergent_encryption": true})),
    );
    let request = json!({"plaintext": DATA, "context": OTHER});
    let sealed = merged(&request, mount.post("encrypt/k", request.clone()));
    let backup = String::from_utf8(bytes(&mount.get("backup/k")["backup"])).unwrap();
    let edited = |from, to| json!({"backup": text::encode(backup.replace(from, to).as_bytes())});
    mount.refuses("restore/old", edited("\"kdf\":1", "\"kdf\":2"), "key derivation");
    mount.refuses("restore/old", edited("version\":3", "version\":1"), "convergent scheme");
    mount.refuses("restore", edited("\"name\":\"k\"", "\"name\":\"a/b\""), "invalid key name");
    mount.post("restore/old", edited("version\":3", "version\":2"));
    assert_eq!(mount.post("decrypt/old", sealed.clone())["plaintext"], DATA);
    assert_ne!(mount.post("encrypt/old", request)["ciphertext"], sealed["ciphertext"]);
    mount.post("keys/old/rotate", json!({}));
    assert_eq!(
        mount.post("rewrap/old", merged(&sealed, json!({"key_version": 0})))["key_version"],
        2
    );
}
