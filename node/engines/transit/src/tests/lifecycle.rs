//! Rotation, trimming, deletion and their stored rows.

use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use crate::key::store::VERSIONS_MAX;
use crate::key::{KeyRecord, Kind, Settings, backup, material};

#[test]
fn ciphertexts_decrypt_until_their_version_is_retired() {
    let mut mount = mount();
    mount.lose_races = true;
    let mut sealed = Vec::new();
    for version in 1..=40 {
        let encrypted = mount.post("encrypt/k", json!({"plaintext": text::encode(&[version])}));
        sealed.push(json!({"ciphertext": encrypted["ciphertext"]}));
        assert_eq!(mount.post("keys/k/rotate", json!({}))["latest_version"], version + 1);
    }
    let batch = json!({"batch_input": sealed, "partial_failure_response_code": 200});
    let readable = |mount: &mut Mount, batch: &Value| -> Vec<u8> {
        let results = mount.post("decrypt/k", batch.clone())["batch_results"].clone();
        results.as_array().unwrap().iter().flat_map(|result| bytes(&result["plaintext"])).collect()
    };
    let rewrapped = mount.post("rewrap/k", batch.clone())["batch_results"].clone();
    for oldest in [1, 15, 16, 17, 33] {
        mount.post(
            "keys/k/config",
            json!({"min_decryption_version": 40, "min_encryption_version": 41}),
        );
        assert_eq!(readable(&mut mount, &batch), [40]);
        mount.post("keys/k/trim", json!({"min_available_version": oldest}));
        mount.post("keys/k/config", json!({"min_decryption_version": oldest}));
        assert_eq!(readable(&mut mount, &batch), Vec::from_iter(oldest..=40));
        let too_low = json!({"min_decryption_version": oldest - 1});
        assert_eq!(mount.send("POST", "keys/k/config", &too_low).0 == 400, oldest > 1);
    }
    mount.post("keys/k/config", json!({"min_decryption_version": 41, "deletion_allowed": true}));
    mount.post("keys/k/trim", json!({"min_available_version": 41}));
    assert_eq!(Vec::from_iter(mount.mount.rows.rows.keys()), ["keys/k"]);
    assert_eq!(readable(&mut mount, &json!({"batch_input": rewrapped})), Vec::from_iter(1..=40));

    mount.post("keys/k/rotate", json!({}));
    mount.ok("DELETE", "keys/k", &Value::Null);
    assert!(mount.mount.rows.rows.is_empty());
}

#[test]
fn a_key_works_up_to_the_version_limit() {
    let (mut mount, kind) = (mount(), Kind::parse(None, "").unwrap());
    let versions = Vec::from_iter((1..VERSIONS_MAX as u64).map(|number| {
        let mut version = material::make(kind, 0).unwrap();
        version.number = number;
        version
    }));
    let settings =
        Settings { deletion_allowed: true, ..Settings::new(kind, false, false).unwrap() };
    let key = KeyRecord { settings, latest: versions.last().unwrap().clone() };
    let backup = text::encode(&backup::write("k", &key, &versions).unwrap());
    assert_eq!(mount.send("POST", "restore", &json!({"backup": backup})).0, 204);

    assert_eq!(mount.post("keys/k/rotate", json!({}))["keys"].as_object().unwrap().len(), 20_000);
    mount.refuses("keys/k/rotate", json!({}), "at most 20000 versions");
    for version in [1, 9_999, VERSIONS_MAX] {
        let sealed = mount.post("encrypt/k", json!({"plaintext": DATA, "key_version": version}));
        assert_eq!(mount.post("decrypt/k", sealed)["plaintext"], DATA);
    }
    assert!(mount.mount.rows.rows.values().all(|row| row.len() < 2048));
    mount.post(
        "keys/k/config",
        merged(
            &portable("aes256-gcm96"),
            json!({"min_decryption_version": 19_999, "min_encryption_version": 19_999}),
        ),
    );
    let response = block_on(mount.respond(Operation::Read, "backup/k", &Value::Null)).unwrap();
    assert!(response.warnings[0].contains("too large"));
    mount.post("keys/k/trim", json!({"min_available_version": 2}));
    mount.post("keys/k/rotate", json!({}));
    mount.ok("DELETE", "keys/k", &Value::Null);
    assert!(mount.mount.rows.rows.is_empty());
}

#[test]
fn keys_rotate_a_period_after_their_last_rotation() {
    let mut mount = mount();
    let latest_after = |mount: &mut Mount, minutes: u64| {
        assert!(block_on(mount.advance(Duration::from_secs(60 * minutes))).is_empty());
        mount.get("keys/k")["latest_version"].as_u64().unwrap()
    };
    mount.post("keys/k", merged(&portable("ed25519"), json!({"auto_rotate_period": "1h"})));
    assert_eq!([59, 1, 60, 30].map(|minutes| latest_after(&mut mount, minutes)), [1, 2, 3, 3]);
    mount.post("keys/k/rotate", json!({}));
    assert_eq!([59, 1].map(|minutes| latest_after(&mut mount, minutes)), [4, 5]);

    let backup = mount.get("backup/k");
    mount.post("keys/k/config", json!({"auto_rotate_period": 0}));
    assert!(mount.jobs.is_empty());
    assert_eq!(latest_after(&mut mount, 600), 5);
    mount.post("restore", merged(&backup, json!({"force": true})));
    assert_eq!([0, 59].map(|minutes| latest_after(&mut mount, minutes)), [6, 6]);

    mount.post("keys/k/config", json!({"deletion_allowed": true}));
    mount.ok("DELETE", "keys/k", &Value::Null);
    assert!(mount.jobs.is_empty());
}

#[test]
fn a_forced_restore_replaces_every_version_and_cached_key() {
    let mut mount = mount();
    mount.post("keys/source", portable("aes256-gcm96"));
    let kept = mount.post("encrypt/source", json!({"plaintext": DATA}));
    mount.post("keys/source/rotate", json!({}));
    let lost = mount.post("encrypt/k", json!({"plaintext": DATA}));
    (0..20).for_each(|_| drop(mount.post("keys/k/rotate", json!({}))));

    let backup = mount.get("backup/source");
    assert_eq!(mount.send("POST", "restore/k", &backup), (500, json!("key \"k\" already exists")));
    assert_eq!(mount.post("decrypt/k", lost.clone())["plaintext"], DATA);
    mount.post("restore/k", merged(&backup, json!({"force": true})));
    assert_eq!(mount.post("decrypt/k", kept)["plaintext"], DATA);
    mount.refuses("decrypt/k", lost, "message authentication failed");
    assert!(!mount.mount.rows.rows.contains_key("archive/k/1"));
}

#[test]
fn a_new_key_has_a_warning_at_any_time_after_a_restore() {
    let (mut mount, day_ms) = (mount(), 24 * 3_600_000);
    for (restores, days, count) in [(0, 1, 0), (1, 2, 1), (1, 1000, 1)] {
        mount.mount.rows.restores = restores;
        mount.set_time(days * day_ms);
        for (route, body) in [("keys", json!({})), ("encrypt", json!({"plaintext": DATA}))] {
            let path = format!("{route}/{route}{days}");
            let counts = [(); 2].map(|()| super::warnings(&mut mount, &path, &body).len());
            assert_eq!(counts, [count, 0], "{path}");
        }
    }
}

#[test]
fn a_data_key_decrypts_to_its_plaintext() {
    let mut mount = mount();
    mount.post("keys/k", json!({"derived": true}));
    let options = json!({"context": OTHER, "associated_data": DATA, "bits": 128});
    let key = mount.post("datakey/plaintext/k", options.clone());
    assert_eq!(bytes(&key["plaintext"]).len(), 16);
    assert_eq!(
        mount.post("decrypt/k", merged(&options, key.clone()))["plaintext"],
        key["plaintext"]
    );
    assert_ne!(mount.post("datakey/plaintext/k", options)["plaintext"], key["plaintext"]);
}
