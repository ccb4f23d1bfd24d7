//! Transit keys, CA keys and OIDC keys after restores and forced promotions.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_core::testing::Bench;
use conclave_kernel::testing::finish;
use proptest::prelude::*;
use serde_json::{Value, json};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// Each round is a restore or a fork. Both sides rotate, create and use keys.
    #[test]
    fn a_version_means_one_key_and_both_halves_stay_usable(
        rounds in prop::collection::vec((0..4_u8, [steps(), steps(), steps()]), 1..4),
    ) {
        let (mut bench, mut numbers) = (bench(), BTreeSet::new());
        post(&bench, "transit/keys/k0", portable());
        let mut kept = vec![Proof::new(&bench, "k0")];
        for (event, [early, late, own]) in rounds {
            let mut work = |bench: &Bench, steps| work(bench, steps, &mut numbers);
            if event == 0 {
                // The same backup, twice.
                let restores = [(); 2].map(|()| bench.ledger.back_up());
                for (restore, steps) in restores.into_iter().zip([early, late]) {
                    work(&bench, steps);
                    restore();
                }
                kept.extend(work(&bench, own));
            } else {
                let west = bench.fork();
                kept.extend(work(&bench, early));
                let short = bench.freeze();
                kept.extend(work(&bench, late));
                if event == 1 {
                    west.repair_from(&short);
                }
                kept.extend(work(&west, own));
                if event == 2 {
                    west.repair_from(&short);
                }
                west.repair_from(&bench);
                assert_eq!(west.repair_from(&short)["complete"], true);
                bench = west;
            }
            for proof in &kept {
                assert_eq!(proof.check(&bench), Ok(()), "{}", proof.name);
            }
        }
    }
}

fn steps() -> impl Strategy<Value = Vec<(u8, usize)>> {
    prop::collection::vec((prop_oneof![Just(0_u8), 1..3_u8], 0..4_usize), 0..5)
}

/// Rotates or creates a key in each step. `numbers` has each key's versions in all histories.
fn work(bench: &Bench, steps: Vec<(u8, usize)>, numbers: &mut BTreeSet<(u8, i32)>) -> Vec<Proof> {
    let step = |(key, kind): (u8, usize)| {
        let name = format!("k{key}");
        let path = format!("transit/keys/{name}");
        let number = if bench.read(&path).is_ok() {
            rotate(bench, &name)
        } else {
            let derived = kind % 2 == 1;
            let kind = ["aes256-gcm96", "chacha20-poly1305", "ecdsa-p256", "ed25519"][kind];
            let created = post(bench, &path, json!({"type": kind, "derived": derived}));
            created["latest_version"].as_u64().unwrap()
        };
        assert!(numbers.insert((key, number.try_into().unwrap())), "{name} v{number} recurs");
        Proof::new(bench, &name)
    };
    steps.into_iter().map(step).collect()
}

#[test]
fn a_key_with_skipped_numbers_is_exported_copied_and_trimmed() {
    let bench = bench();
    post(&bench, "sys/config/trash", json!({"retention": "7d"}));
    post(&bench, "transit/keys/k", portable());
    let (first, restore) = (Proof::new(&bench, "k"), bench.ledger.back_up());
    assert_eq!(rotate(&bench, "k"), 2);
    let lost = Proof::new(&bench, "k");
    restore();
    assert!(lost.check(&bench).unwrap_err().contains("lost history"));
    let jump = rotate(&bench, "k");
    let second = Proof::new(&bench, "k");
    assert_eq!(rotate(&bench, "k"), jump + 1);

    let backup = bench.read("transit/backup/k").unwrap()["backup"].take();
    post(&bench, "transit/restore", json!({"backup": backup, "force": true}));
    assert_eq!(bench.read("transit/keys/k").unwrap()["skipped_versions"], json!([[2, jump - 1]]));
    assert_eq!((first.check(&bench), second.check(&bench)), (Ok(()), Ok(())));
    assert!(lost.check(&bench).unwrap_err().contains("lost history"));
    let exported = bench.read("transit/export/encryption-key/k").unwrap();
    assert_eq!(exported["keys"].as_object().unwrap().len(), 3);
    assert!(
        bench.read("transit/export/hmac-key/k/2").unwrap_err().message.contains("lost history")
    );
    for oldest in [jump - 100, jump] {
        trim(&bench, "k", oldest);
        assert!(first.check(&bench).is_err() && second.check(&bench).is_ok());
        post(
            &bench,
            &format!("transit/restore/c{oldest}"),
            bench.read("transit/backup/k").unwrap(),
        );
    }
}

#[test]
fn a_new_key_skips_numbers_once_unless_its_mount_counts_from_one() {
    let bench = bench();
    post(&bench, "transit/config/keys", json!({"disable_upsert": true}));
    bench.ledger.back_up()();
    let first = post(&bench, "transit/keys/k", portable())["latest_version"].as_u64().unwrap();
    let proof = Proof::new(&bench, "k");
    assert_eq!(rotate(&bench, "k"), first + 1);
    let backup = bench.read("transit/backup/k").unwrap()["backup"].take();
    post(&bench, "transit/restore", json!({"backup": backup, "force": true}));
    assert_eq!(bench.read("transit/keys/k").unwrap()["skipped_versions"], json!([[1, first - 1]]));
    assert_eq!(proof.check(&bench), Ok(()));

    let config = post(&bench, "transit/config/keys", json!({"count_from_one": true}));
    assert_eq!(config, json!({"disable_upsert": true, "count_from_one": true}));
    post(&bench, "transit/config/keys", json!({"disable_upsert": false}));
    let encrypted = post(&bench, "transit/encrypt/one", json!({"plaintext": DATA}));
    assert_eq!((encrypted["key_version"].as_u64(), rotate(&bench, "one")), (Some(1), 2));
}

#[test]
fn a_key_that_replaced_another_is_not_exported_with_it() {
    let east = bench().fork();
    post(&east, "transit/keys/k", portable());
    let west = east.fork();
    rotate(&west, "k");
    delete(&east, "k");
    post(&east, "transit/keys/k", json!({}));
    let lost = Proof::new(&east, "k");
    west.repair_from(&east);
    assert_eq!(lost.check(&west), Ok(()));
    let exported = west.read("transit/export/encryption-key/k").unwrap();
    assert_eq!(exported["keys"].as_object().unwrap().len(), 2);
}

#[test]
fn a_restore_reserves_the_key_names_that_it_discards() {
    let (bench, plaintext) = (bench(), json!({"plaintext": "YQ=="}));
    post(&bench, "sys/namespaces/team", json!({}));
    post(&bench, "team/sys/mounts/transit", json!({"type": "transit"}));
    post(&bench, "transit/keys/kept", json!({}));
    let restores = [(); 2].map(|()| bench.ledger.back_up());
    let names = Vec::from_iter((0..300).map(|number| format!("k{number:03}")));
    for name in &names {
        post(&bench, &format!("transit/keys/{name}"), json!({}));
    }
    let lost = post(&bench, "team/transit/encrypt/k", plaintext.clone());
    post(&bench, "sys/mounts/new", json!({"type": "transit"}));
    post(&bench, "new/keys/k", json!({}));
    post(&bench, "sys/remount", json!({"from": "transit", "to": "moved"}));

    // The second restore discards the reservations of the first.
    for (restore, count) in restores.into_iter().zip([3, 2]) {
        let before = finish(bench.core.prepare_rollback(0));
        restore();
        let warnings = finish(bench.core.finish_rollback(before));
        assert_eq!(warnings.len(), count, "{warnings:?}");
        assert!(warnings.concat().contains("list transit/reserved-keys"), "{warnings:?}");
        assert_eq!(bench.keys("transit/reserved-keys"), names);
        for path in ["transit/keys/k299", "team/transit/encrypt/k"] {
            assert!(bench.write(path, &plaintext).unwrap_err().message.contains("reserved"));
        }
    }
    bench.delete("team/transit/reserved-keys/k").unwrap();
    post(&bench, "team/transit/keys/k", json!({}));
    let error = bench.write("team/transit/decrypt/k", &lost).unwrap_err().message;
    assert!(error.starts_with("this cluster lacks the key version"), "{error}");
    post(&bench, "transit/config/keys", json!({"count_from_one": true}));
    post(&bench, "transit/keys/one", json!({}));
    let error = bench.write("transit/decrypt/one", &lost).unwrap_err().message;
    assert!(error.starts_with("cipher: message authentication failed; "), "{error}");
    assert!(error.contains("lost history"), "{error}");
    let error = bench.write("transit/decrypt/kept", &lost).unwrap_err().message;
    assert_eq!(error, "cipher: message authentication failed");
}

#[test]
fn versions_that_collided_before_the_upgrade_both_decrypt() {
    let east = bench();
    post(&east, "transit/keys/k", json!({}));
    let west = east.fork();
    west.set_feature_level(5);
    let proofs = [&east, &west].map(|half| {
        assert_eq!(rotate(half, "k"), 2);
        Proof::new(half, "k")
    });
    west.set_feature_level(6);
    west.repair_from(&east);
    assert!(proofs.iter().all(|proof| proof.check(&west).is_ok()));
    assert_eq!(west.read("transit/keys/k").unwrap()["decrypt_only_versions"], json!([2]));
    configure(&west, "k", portable());
    let export =
        west.query_request(conclave_kernel::Operation::Read, "transit/export/hmac-key/k", &[]);
    assert!(west.send(&export).unwrap().warnings[0].contains("decrypt_only_versions"));
    trim(&west, "k", rotate(&west, "k"));
    assert!(proofs.iter().all(|proof| proof.check(&west).is_err()));
    assert_eq!(west.read("transit/keys/k").unwrap()["decrypt_only_versions"], Value::Null);
}

#[test]
fn a_repair_retires_versions_and_brings_back_nothing_destroyed() {
    let east = bench();
    let names = ["retired", "trimmed", "deleted", "recreated", "lowered"];
    let [shared @ .., lowered] = names.map(|name| {
        post(&east, &format!("transit/keys/{name}"), json!({}));
        Proof::new(&east, name)
    });
    configure(&east, "lowered", json!({"min_decryption_version": rotate(&east, "lowered")}));
    let west = east.fork();
    let [current, lost @ .., _] = names.map(|name| {
        rotate(&east, name);
        Proof::new(&east, name)
    });
    configure(&east, "retired", json!({"min_decryption_version": 2}));
    post(&east, "transit/keys/adopted", json!({}));
    configure(&west, "lowered", json!({"min_decryption_version": 1}));
    trim(&west, "trimmed", rotate(&west, "trimmed"));
    delete(&west, "deleted");
    delete(&west, "recreated");
    post(&west, "transit/keys/recreated", json!({}));

    let report = west.repair_from(&east.freeze());
    assert_eq!((current.check(&west), lowered.check(&west)), (Ok(()), Ok(())));
    for proof in shared.iter().chain(&lost) {
        assert!(proof.check(&west).is_err(), "{}", proof.name);
    }
    for Proof { name, .. } in &lost {
        let found = super::finding(&report, &format!("transit/keys/{name}"));
        let status = if name == "trimmed" { "restorable" } else { "needs_operator" };
        assert_eq!(found["status"], status);
    }
    delete(&west, "adopted");
    rotate(&east, "adopted");
    west.repair_from(&east);
    assert!(west.read("transit/keys/adopted").is_err());
    post(&west, "transit/keys/adopted", json!({}));
    rotate(&east, "adopted");
    west.repair_from(&east);
    assert!(Proof::new(&east, "adopted").check(&west).is_err());
}

#[test]
fn versions_are_adopted_whichever_half_has_the_key_in_its_trash() {
    for (there, here) in [(true, false), (false, true), (true, true)] {
        let east = bench();
        post(&east, "sys/config/trash", json!({"retention": "7d"}));
        post(&east, "transit/keys/k", json!({}));
        let west = east.fork();
        let proofs = [&east, &east, &west].map(|half| {
            rotate(half, "k");
            Proof::new(half, "k")
        });
        post(&east, "transit/keys/brief", json!({}));
        delete(&east, "brief");
        for (half, _) in [(&east, there), (&west, here)].into_iter().filter(|it| it.1) {
            delete(half, "k");
        }
        let report = west.repair_from(&east);
        assert_eq!(super::finding(&report, "transit/keys/brief")["status"], "needs_operator");
        assert!(west.read("transit/keys/brief").is_err());
        if here {
            post(&west, "sys/trash/restore/transit/keys/k", json!({}));
        }
        assert_eq!(proofs.map(|it| it.check(&west)), [Ok(()), Ok(()), Ok(())], "{there} {here}");
    }
}

#[test]
fn the_commands_for_a_lost_trim_keep_the_repaired_minimum_and_destroy_nothing() {
    let east = bench();
    post(&east, "transit/keys/k", json!({}));
    let west = east.fork();
    trim(&east, "k", rotate(&east, "k"));
    let proofs = [&east, &west].map(|half| Proof::new(half, "k"));
    for found in west.repair_from(&east)["findings"].as_array().unwrap() {
        if let Some((_, write)) = found["command"].as_str().unwrap().split_once(" conclave write ")
        {
            assert_eq!(found["status"], "needs_operator");
            let (path, fields) = write.split_once(' ').unwrap();
            post(
                &west,
                path,
                Value::from_iter(fields.split(' ').filter_map(|it| it.split_once('='))),
            );
        }
    }
    assert_eq!(west.read("transit/keys/k").unwrap()["min_decryption_version"], 2);
    assert!(west.lost_writes().to_string().contains("lower min_decryption_version to 1"));
    configure(&west, "k", json!({"min_decryption_version": 1}));
    assert_eq!(proofs.map(|it| it.check(&west)), [Ok(()), Ok(())]);
}

#[test]
fn lost_versions_below_a_trim_are_restored_without_the_trimmed_ones() {
    let east = bench();
    post(&east, "transit/keys/k", json!({}));
    let (shared, west) = (Proof::new(&east, "k"), east.fork());
    let rotated = |half| {
        rotate(half, "k");
        Proof::new(half, "k")
    };
    let [first, second, trimmed, own] = [&east, &east, &west, &west].map(rotated);
    let key = west.read("transit/keys/k").unwrap();
    let (oldest, path) = (key["latest_version"].as_u64().unwrap(), "transit/keys/k/trim");
    assert_eq!(key["awaits_lost_versions"], true);
    trim(&west, "k", oldest);
    let warnings = || west.post(path, &json!({"min_available_version": oldest})).unwrap().warnings;
    assert!(warnings().concat().contains("have not reported"));

    let report = west.repair_from(&east.freeze());
    assert!(warnings().is_empty() && first.check(&west).is_err());
    let command = super::finding(&report, "transit/keys/k")["command"].as_str().unwrap();
    assert!(command.ends_with("lost-writes restore transit/keys/k"), "{report:#}");
    let shown = west.read("sys/lost-writes/show/transit/keys/k").unwrap();
    assert_eq!(shown, json!({"versions": [2, 3]}));
    let restored = west.post("sys/lost-writes/restore/transit/keys/k", &json!({})).unwrap();
    assert!(restored.warnings.concat().contains("min_decryption_version to 2"));
    configure(&west, "k", json!({"min_decryption_version": 2}));
    assert_eq!([&first, &second, &own].map(|it| it.check(&west)), [Ok(()), Ok(()), Ok(())]);
    assert!(shared.check(&west).is_err() && trimmed.check(&west).is_err());
    assert_eq!(west.read("transit/keys/k").unwrap()["latest_version"], oldest);

    // A longer log brings back nothing that was trimmed again.
    trim(&west, "k", oldest);
    rotate(&east, "k");
    west.repair_from(&east);
    let shown = west.read("sys/lost-writes/show/transit/keys/k").unwrap();
    assert_eq!(shown, json!({"versions": [4]}));
}

#[test]
fn the_commands_for_keys_have_only_what_the_old_cluster_alone_changed() {
    let (east, oidc) = (bench(), "identity/oidc/key/k");
    for name in ["k", "both"] {
        post(&east, &format!("transit/keys/{name}"), json!({}));
        configure(&east, name, json!({"deletion_allowed": true}));
    }
    post(&east, oidc, json!({"algorithm": "ES256", "allowed_client_ids": "a,b"}));
    let root = json!({"common_name": "ca", "key_type": "ec"});
    let issuer = post(&east, "pki/root/generate/internal", root)["issuer_id"].take();
    let issuer = &format!("pki/issuer/{}", issuer.as_str().unwrap());
    let west = east.fork();
    configure(&east, "k", json!({"auto_rotate_period": "24h"}));
    configure(&west, "k", json!({"deletion_allowed": false}));
    configure(&east, "both", json!({"auto_rotate_period": "24h"}));
    configure(&west, "both", json!({"auto_rotate_period": "48h"}));
    post(&east, oidc, json!({"rotation_period": "48h"}));
    post(&west, oidc, json!({"allowed_client_ids": "a"}));
    post(&east, issuer, json!({"issuer_name": "east"}));
    post(&west, issuer, json!({"usage": "read-only,crl-signing"}));
    let report = west.repair_from(&east);
    for (object, command) in [
        ("transit/keys/k", "write transit/keys/k/config auto_rotate_period=86400"),
        ("transit/keys/both", "read transit/keys/both"),
        (oidc, &format!("write {oidc} rotation_period=172800")),
        (issuer, &format!("patch {issuer} issuer_name=east")),
    ] {
        let command = format!("CONCLAVE_NAMESPACE=root conclave {command}");
        assert_eq!(super::finding(&report, object)["command"], command, "{report:#}");
    }
}

#[test]
fn a_key_from_an_older_backup_reuses_no_lost_number() {
    let bench = bench();
    post(&bench, "transit/keys/k", portable());
    let backup = bench.read("transit/backup/k").unwrap()["backup"].take();
    let restore = bench.ledger.back_up();
    let lost = rotate(&bench, "k");
    restore();
    post(&bench, "transit/restore", json!({"backup": backup, "force": true}));
    assert!(rotate(&bench, "k") > lost);
}

#[test]
fn an_imported_key_reuses_no_lost_number() {
    let bench = bench();
    post(&bench, "transit/keys/source", json!({"type": "ecdsa-p256"}));
    let public = bench.read("transit/export/public-key/source").unwrap()["keys"]["1"].take();
    let numbers = [(); 3].map(|()| bench.ledger.back_up()).map(|restore| {
        let key = json!({"type": "ecdsa-p256", "public_key": public, "allow_rotation": true});
        post(&bench, "transit/keys/k/import", key);
        let number = rotate(&bench, "k");
        restore();
        number
    });
    assert_eq!(BTreeSet::from(numbers).len(), 3);
}

#[test]
fn retiring_versions_of_the_old_clusters_key_is_never_silent() {
    let east = bench();
    let west = east.fork();
    post(&east, "transit/keys/k", json!({}));
    let retired = Proof::new(&east, "k");
    configure(&east, "k", json!({"min_decryption_version": rotate(&east, "k")}));
    let own = post(&west, "transit/keys/k", json!({}))["latest_version"].take();
    assert!(west.repair_from(&east).to_string().contains("They stay retired"));
    assert!(retired.check(&west).unwrap_err().contains("min_decryption_version"));
    let body = json!({"min_decryption_version": own});
    let raise =
        west.json_request(conclave_kernel::Operation::Write, "transit/keys/k/config", &body);
    assert!(west.send(&raise).unwrap().warnings[0].contains("decrypt_only_versions [1, 2]"));
}

#[test]
fn a_large_key_is_adopted_in_several_entries() {
    let east = bench();
    let west = east.fork();
    post(&east, "transit/keys/k", json!({"type": "hmac", "key_size": 512}));
    let proofs = Vec::from_iter((0..140).map(|_| {
        rotate(&east, "k");
        Proof::new(&east, "k")
    }));
    west.repair_from(&east);
    assert!(proofs.iter().all(|proof| proof.check(&west).is_ok()));
    assert_eq!(west.read("transit/keys/k").unwrap(), east.read("transit/keys/k").unwrap());
}

#[test]
fn lost_ca_keys_are_kept_but_issue_nothing() {
    let east = bench();
    let root = |half: &Bench, name: &str| {
        let body = json!({"common_name": name, "issuer_name": name, "key_type": "ec"});
        let id = post(half, "pki/root/generate/internal", body)["issuer_id"].take();
        format!("pki/issuer/{}", id.as_str().unwrap())
    };
    let (deleted, withdrawn) = (root(&east, "deleted"), root(&east, "withdrawn"));
    let west = east.fork();
    let [lost, _] = [&east, &west].map(|half| root(half, "next"));
    west.delete(&deleted).unwrap();
    east.delete(&withdrawn).unwrap();
    let [theirs, ours] = [&east, &west].map(|half| {
        post(half, "ssh/config/ca", json!({"key_type": "ed25519"}));
        half.read("ssh/issuer/default").unwrap()
    });

    let report = west.repair_from(&east);
    assert!(!west.read(&lost).unwrap()["usage"].to_string().contains("issuing"));
    west.read(&format!("{lost}/crl")).unwrap();
    assert!(west.read(&deleted).is_err());
    assert_eq!(super::finding(&report, &withdrawn)["severity"], "critical");
    assert_eq!(west.read("ssh/issuer/default").unwrap(), ours);
    let adopted = format!("ssh/issuer/{}", theirs["issuer_id"].as_str().unwrap());
    assert_eq!(west.read(&adopted).unwrap(), theirs);

    west.delete(&adopted).and(west.delete(&lost)).unwrap();
    root(&east, "last");
    post(&east, &adopted, json!({"issuer_name": "renamed"}));
    west.repair_from(&east);
    assert!(west.read(&adopted).is_err() && west.read(&lost).is_err());
}

#[test]
fn lost_oidc_keys_are_published_unless_this_cluster_withdrew_them() {
    let east = bench();
    post(&east, "identity/oidc/key/k", json!({"algorithm": "ES256"}));
    post(&east, "identity/oidc/role/r", json!({"key": "k"}));
    let published =
        |half: &Bench| half.read("identity/oidc/.well-known/keys").unwrap()["keys"].take();
    let (shared, west) = (published(&east), east.fork());
    for _ in 0..3 {
        post(&east, "identity/oidc/key/k/rotate", json!({}));
        post(&west, "identity/oidc/key/k/rotate", json!({"verification_ttl": 1}));
        west.advance_clock_s(2);
    }
    post(&east, "identity/oidc/key/new", json!({"algorithm": "ES256"}));
    let signing = published(&west)[0].take();
    west.repair_from(&east);
    let keys = published(&west).as_array().unwrap().clone();
    assert!(keys[0] == signing && keys.contains(&published(&east)[0]));
    assert!(!keys.contains(&shared[0]) && !keys.contains(&shared[1]));
    post(&west, "identity/oidc/key/new/rotate", json!({}));
}

/// An HMAC of a key's latest version, and a ciphertext or signature if its type has those.
struct Proof {
    name: String,
    checks: Vec<(&'static str, Value)>,
}

impl Proof {
    fn new(bench: &Bench, name: &str) -> Self {
        let uses = [
            ("hmac", "hmac", "verify"),
            ("sign", "signature", "verify"),
            ("encrypt", "ciphertext", "decrypt"),
        ];
        let checks = Vec::from_iter(uses.into_iter().filter_map(|(route, field, inverse)| {
            let mut body = json!({"input": DATA, "plaintext": DATA, "context": DATA});
            body[field] =
                bench.write(&format!("transit/{route}/{name}"), &body).ok()?[field].take();
            Some((inverse, body))
        }));
        assert!(!checks.is_empty());
        Self { name: name.into(), checks }
    }

    fn check(&self, bench: &Bench) -> Result<(), String> {
        self.checks.iter().try_for_each(|(route, body)| {
            match bench.write(&format!("transit/{route}/{}", self.name), body) {
                Ok(data) if data["valid"] == true || data["plaintext"] == DATA => Ok(()),
                other => Err(format!("{body}: {other:?}")),
            }
        })
    }
}

fn bench() -> Bench {
    let bench = Bench::new()
        .with_engine(Arc::new(conclave_transit::engine()))
        .with_engine(Arc::new(conclave_pki::engine()))
        .with_engine(Arc::new(conclave_ssh::engine()));
    for kind in ["transit", "pki", "ssh"] {
        post(&bench, &format!("sys/mounts/{kind}"), json!({"type": kind}));
    }
    bench
}

#[track_caller]
fn post(bench: &Bench, path: &str, body: impl Into<Value>) -> Value {
    bench.write(path, &body.into()).unwrap()
}

fn portable() -> Value {
    json!({"exportable": true, "allow_plaintext_backup": true})
}

fn rotate(bench: &Bench, name: &str) -> u64 {
    post(bench, &format!("transit/keys/{name}/rotate"), json!({}))["latest_version"]
        .as_u64()
        .unwrap()
}

fn configure(bench: &Bench, name: &str, settings: Value) {
    post(bench, &format!("transit/keys/{name}/config"), settings);
}

fn trim(bench: &Bench, name: &str, oldest: u64) {
    configure(
        bench,
        name,
        json!({"min_decryption_version": oldest, "min_encryption_version": oldest}),
    );
    post(bench, &format!("transit/keys/{name}/trim"), json!({"min_available_version": oldest}));
}

fn delete(bench: &Bench, name: &str) {
    configure(bench, name, json!({"deletion_allowed": true}));
    bench.delete(&format!("transit/keys/{name}")).unwrap();
}

const DATA: &str = "ZGF0YQ==";
