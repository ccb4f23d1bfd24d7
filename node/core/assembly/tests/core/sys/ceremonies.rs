//! Key ceremonies: root token generation, rekeying and data key rotation.

use std::sync::atomic::Ordering;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use conclave_barrier::ledger::LedgerError;
use conclave_core::testing::{Bench, NONCE, assert_invalid, code, parsed_or_null};
use conclave_kernel::reserve::Level;
use conclave_kernel::{Error, ErrorCode, Operation};
use conclave_mount::Access;
use serde_json::{Value, json};

const ATTEMPT: &str = "sys/generate-root/attempt";

/// Sends a request from a fixed client address.
fn call_as(
    bench: &Bench,
    token: Option<&str>,
    operation: Operation,
    path: &str,
    body: &Value,
) -> Result<Value, Error> {
    let mut request = bench.request_as(token, operation, path, body);
    request.client = Some([10, 0, 0, 1].into());
    Ok(parsed_or_null(bench.send(&request)?.data))
}

fn anonymous(
    bench: &Bench,
    operation: Operation,
    path: &str,
    body: &Value,
) -> Result<Value, Error> {
    call_as(bench, None, operation, path, body)
}

fn submit_share(bench: &Bench, number: u8) -> Result<Value, Error> {
    let body = json!({"key": hex::encode([number; 33]), "nonce": NONCE});
    anonymous(bench, Operation::Write, "sys/generate-root/update", &body)
}

fn decode(encoded: &str, pad: &str) -> String {
    let hidden = STANDARD_NO_PAD.decode(encoded).unwrap();
    let text = hidden.iter().zip(pad.bytes()).map(|(hidden, pad)| char::from(hidden ^ pad));
    text.collect()
}

#[test]
fn a_threshold_of_shares_generates_a_root_token() {
    let bench = Bench::new();
    let idle = bench.read(ATTEMPT).unwrap();
    assert_eq!(
        idle,
        json!({
            "nonce": "", "started": false, "progress": 0, "required": 3, "complete": false,
            "encoded_token": "", "encoded_root_token": "", "pgp_fingerprint": "", "otp": "",
            "otp_length": 28,
        })
    );
    let started = bench.write(ATTEMPT, &json!({})).unwrap();
    let pad = started["otp"].as_str().unwrap();
    assert!(pad.len() == 28 && pad.bytes().all(|byte| byte.is_ascii_alphanumeric()), "{pad}");
    assert_eq!((&started["nonce"], &started["started"]), (&json!(NONCE), &json!(true)));
    assert_eq!(bench.read(ATTEMPT).unwrap()["otp"], "", "only the initiator gets the pad");
    assert_eq!(submit_share(&bench, 1).unwrap()["progress"], 1);
    submit_share(&bench, 2).unwrap();
    let done = submit_share(&bench, 3).unwrap();
    assert_eq!(
        (&done["complete"], &done["encoded_token"]),
        (&json!(true), &done["encoded_root_token"])
    );
    let token = decode(done["encoded_token"].as_str().unwrap(), pad);
    assert!(token.starts_with("hvs.") && token.len() == 28);
    let own = call_as(&bench, Some(&token), Operation::Read, "auth/token/lookup-self", &json!({}));
    assert_eq!(own.unwrap()["policies"], json!(["root"]));
    assert_eq!(bench.read(ATTEMPT).unwrap()["started"], false);
}

#[test]
fn old_and_generated_root_tokens_delete_after_root_has_used_up_its_share_of_a_full_disk() {
    let bench = Bench::new();
    for name in ["a", "b"] {
        bench.write_policy(name, r#"path "a" { capabilities = ["read"] }"#);
    }
    *bench.ledger.level.lock().unwrap() = Level::SecondHalf { reserve_bytes: 0 };
    let refusal = (0..500).find_map(|_| bench.post("auth/token/create", &json!({})).err());
    assert_eq!(refusal.unwrap().code, ErrorCode::DiskFull);
    bench.call(Operation::Delete, "sys/policies/acl/a", &json!({})).unwrap();

    let started = bench.write(ATTEMPT, &json!({})).unwrap();
    let [_, _, done] = [1, 2, 3].map(|number| submit_share(&bench, number).unwrap());
    let token = decode(done["encoded_token"].as_str().unwrap(), started["otp"].as_str().unwrap());
    call_as(&bench, Some(&token), Operation::Delete, "sys/policies/acl/b", &json!({})).unwrap();
}

#[test]
fn a_supplied_pad_must_have_token_length_and_is_not_echoed() {
    let bench = Bench::new();
    for bad in [json!({"otp": "short"}), json!({"pgp_key": "abc"}), json!({"otp": 7})] {
        assert_invalid(bench.write(ATTEMPT, &bad));
    }
    let pad = "abcdefghijklmnopqrstuvwxyz01";
    let started = bench.write(ATTEMPT, &json!({"otp": pad, "pgp_key": null})).unwrap();
    assert_eq!(started["otp"], "");
    for share in 1..3 {
        submit_share(&bench, share).unwrap();
    }
    let done = submit_share(&bench, 3).unwrap();
    assert!(decode(done["encoded_root_token"].as_str().unwrap(), pad).starts_with("hvs."));
}

#[test]
fn the_attempt_survives_a_failure_to_store_the_token() {
    let bench = Bench::new();
    bench.write(ATTEMPT, &json!({})).unwrap();
    submit_share(&bench, 1).unwrap();
    submit_share(&bench, 2).unwrap();
    bench.fail_next_commit(LedgerError::Unavailable);
    assert_eq!(code(submit_share(&bench, 3)), ErrorCode::Unavailable);
    assert_eq!(bench.read(ATTEMPT).unwrap()["started"], true);
    for share in 1..3 {
        submit_share(&bench, share).unwrap();
    }
    assert_eq!(submit_share(&bench, 3).unwrap()["complete"], true);
}

/// CVE-2025-4656 and CVE-2025-52894.
#[test]
fn cancelling_a_rekey_requires_a_token_and_the_nonce() {
    let bench = Bench::new();
    for path in ["sys/rekey/init", ATTEMPT] {
        bench.write(path, &json!({"secret_shares": 3, "secret_threshold": 2})).unwrap();
        for body in [json!({}), json!({"nonce": NONCE})] {
            let denied = anonymous(&bench, Operation::Delete, path, &body);
            assert_eq!(code(denied), ErrorCode::PermissionDenied);
        }
        if path != ATTEMPT {
            assert_invalid(bench.delete(path));
        }
        let own = bench.read(path).unwrap();
        assert_eq!((&own["started"], &own["nonce"]), (&json!(true), &json!(NONCE)));
        bench.call(Operation::Delete, path, &json!({"nonce": NONCE})).unwrap();
        assert_eq!(bench.read(path).unwrap()["started"], false);
    }
    let restart = anonymous(&bench, Operation::Delete, "sys/rekey/verify", &json!({}));
    assert_eq!(code(restart), ErrorCode::PermissionDenied);
}

#[test]
fn routes_whose_clients_send_no_nonce_are_cancelled_with_a_token() {
    let bench = Bench::new();
    for path in [ATTEMPT, "sys/rotate/root/init"] {
        bench.write(path, &json!({"secret_shares": 3, "secret_threshold": 2})).unwrap();
        bench.delete(path).unwrap();
        assert_eq!(bench.read(path).unwrap()["started"], false);
    }
}

/// CVE-2026-5807: an unauthenticated caller can neither occupy the only attempt nor learn its
/// nonce.
#[test]
fn starting_a_ceremony_requires_a_token() {
    let bench = Bench::new();
    for path in [ATTEMPT, "sys/rekey/init", "sys/rekey-recovery-key/init"] {
        let denied = anonymous(&bench, Operation::Write, path, &json!({}));
        assert_eq!(code(denied), ErrorCode::PermissionDenied);
        let bad = call_as(&bench, Some("hvs.wrong"), Operation::Read, path, &json!({}));
        assert_eq!(code(bad), ErrorCode::PermissionDenied, "a token that is sent must be valid");
    }
    bench.write(ATTEMPT, &json!({})).unwrap();
    submit_share(&bench, 1).unwrap();
    let seen = anonymous(&bench, Operation::Read, ATTEMPT, &json!({})).unwrap();
    assert_eq!(
        (&seen["nonce"], &seen["started"], &seen["progress"]),
        (&json!(""), &json!(true), &json!(1))
    );
    // Wrong guesses are rate limited, and do not disturb the ceremony.
    let guess = json!({"key": hex::encode([9; 33]), "nonce": "guess"});
    let guess = || code(anonymous(&bench, Operation::Write, "sys/generate-root/update", &guess));
    let guesses: Vec<_> = (0..100).map(|_| guess()).collect();
    assert_eq!(guesses.iter().filter(|code| **code == ErrorCode::InvalidRequest).count(), 60);
    assert_eq!(guesses[99], ErrorCode::Busy);
    submit_share(&bench, 2).unwrap();
    assert_eq!(submit_share(&bench, 3).unwrap()["complete"], true);
}

#[test]
fn open_ceremonies_need_no_token_and_are_rate_limited() {
    let bench = Bench::new();
    bench.node.open.store(true, Ordering::Relaxed);
    let started = anonymous(
        &bench,
        Operation::Write,
        "sys/rekey/init",
        &json!({"secret_shares": "3", "secret_threshold": "2"}),
    );
    assert_eq!(started.unwrap()["nonce"], NONCE);
    assert_eq!(
        anonymous(&bench, Operation::Read, "sys/rekey/init", &json!({})).unwrap()["nonce"],
        NONCE
    );
    anonymous(&bench, Operation::Delete, "sys/rekey/init", &json!({})).unwrap();
    let bad = call_as(&bench, Some("hvs.wrong"), Operation::Read, "sys/rekey/init", &json!({}));
    assert_eq!(bad.unwrap()["started"], false, "the token is ignored, as in Vault");
    let cancel = || anonymous(&bench, Operation::Delete, ATTEMPT, &json!({}));
    let refused = (0..100).filter(|_| cancel().is_err()).count();
    assert_eq!(refused, 100 - 58);
}

#[test]
fn a_rekey_returns_the_new_shares_once() {
    let bench = Bench::new();
    let path = "sys/rekey/init";
    let idle = json!({
        "nonce": "", "started": false, "t": 0, "n": 0, "progress": 0, "required": 3,
        "pgp_fingerprints": null, "backup": false, "verification_required": false,
    });
    assert_eq!(bench.read(path).unwrap(), idle);
    for bad in
        [json!({"pgp_keys": ["a"]}), json!({"secret_shares": 256}), json!({"secret_shares": []})]
    {
        assert_invalid(bench.write(path, &bad));
    }
    let body = json!({"secret_shares": 2, "secret_threshold": 2, "require_verification": false, "pgp_keys": []});
    let started = bench.write(path, &body).unwrap();
    assert_eq!(
        (&started["t"], &started["n"], &started["started"]),
        (&json!(2), &json!(2), &json!(true))
    );
    let share = json!({"key": hex::encode([1; 33]), "nonce": NONCE});
    let done = anonymous(&bench, Operation::Write, "sys/rekey/update", &share).unwrap();
    assert_eq!(done["keys"], json!(["ab".repeat(33), "cd".repeat(33)]));
    assert_eq!(done["keys_base64"].as_array().unwrap().len(), 2);
    assert_eq!((&done["complete"], &done["nonce"]), (&json!(true), &json!(NONCE)));
    for bad in [json!({"nonce": NONCE}), json!({"key": "x!", "nonce": NONCE})] {
        assert_invalid(anonymous(&bench, Operation::Write, "sys/rekey/update", &bad));
    }
}

#[test]
fn new_shares_can_require_verification() {
    let bench = Bench::new();
    let none = bench.read("sys/rekey/verify");
    assert_invalid(none);
    let body = json!({"secret_shares": 2, "secret_threshold": 2, "require_verification": true});
    assert_eq!(bench.write("sys/rekey/init", &body).unwrap()["verification_required"], true);
    let share = json!({"key": hex::encode([1; 33]), "nonce": NONCE});
    let created = anonymous(&bench, Operation::Write, "sys/rekey/update", &share).unwrap();
    assert_eq!(
        (&created["verification_required"], &created["verification_nonce"]),
        (&json!(true), &json!("second"))
    );
    let restarted = bench.delete("sys/rekey/verify").unwrap();
    assert_eq!(restarted["nonce"], "third");
    let verify = |nonce: &str| {
        let body = json!({"key": hex::encode([1; 33]), "nonce": nonce});
        anonymous(&bench, Operation::Write, "sys/rekey/verify", &body).unwrap()
    };
    assert_eq!(
        verify("second"),
        json!({"nonce": "second", "started": true, "t": 0, "n": 0, "progress": 1})
    );
    assert_eq!(verify("third"), json!({"nonce": "third", "complete": true}));
}

#[test]
fn there_is_no_backup_unless_a_rekey_requested_one() {
    let bench = Bench::new();
    for path in ["sys/rekey/backup", "sys/rekey/recovery-key-backup"] {
        let error = bench.read(path).unwrap_err();
        assert_eq!(
            (error.code, error.message.as_str()),
            (ErrorCode::InvalidRequest, "no backed-up keys found")
        );
        bench.delete(path).unwrap();
    }
}

#[test]
fn every_step_runs_on_the_leader() {
    let bench = Bench::new();
    for (operation, path) in [
        (Operation::Read, ATTEMPT),
        (Operation::Delete, ATTEMPT),
        (Operation::Write, "sys/generate-root/update"),
        (Operation::Read, "sys/rekey/init"),
        (Operation::Read, "sys/rekey/verify"),
        (Operation::Write, "sys/rotate"),
    ] {
        assert_eq!(
            bench.core.access(&bench.request(operation, path, b"")),
            Access::Write,
            "{path}"
        );
    }
}

#[test]
fn the_data_key_is_rotated_on_request() {
    let bench = Bench::new();
    let before = bench.read("sys/key-status").unwrap();
    assert_eq!(before["term"], 1);
    assert!(before["install_time"].as_str().unwrap().starts_with("2018-"), "{before}");
    let encryptions = before["encryptions"].as_u64().unwrap();
    assert!(encryptions > 0);
    bench.write("secret/data/a", &json!({"data": {"n": 1}})).unwrap();
    assert!(bench.read("sys/key-status").unwrap()["encryptions"].as_u64().unwrap() > encryptions);
    bench.write("sys/rotate", &json!({})).unwrap();
    assert_eq!(bench.read("sys/key-status").unwrap()["term"], 2);
    assert_eq!(bench.read("secret/data/a").unwrap()["data"]["n"], 1);
    assert_eq!(
        code(anonymous(&bench, Operation::Write, "sys/rotate", &json!({}))),
        ErrorCode::PermissionDenied
    );
}

#[test]
fn the_data_key_is_rotated_by_age() {
    let bench = Bench::new();
    let config = bench.read("sys/rotate/config").unwrap();
    assert_eq!(
        config,
        json!({"enabled": true, "max_operations": 3_865_470_566_u64, "interval": 0})
    );
    for bad in [json!({"interval": "1h"}), json!({"max_operations": 5}), json!({"enabled": "no"})] {
        assert_invalid(bench.write("sys/rotate/config", &bad));
    }
    bench
        .write("sys/rotate/config", &json!({"interval": "24h", "max_operations": 2_000_000}))
        .unwrap();
    bench.write("sys/rotate/config", &json!({"enabled": true})).unwrap();
    let config = bench.read("sys/rotate/config").unwrap();
    assert_eq!(
        config,
        json!({"enabled": true, "max_operations": 2_000_000, "interval": "24h0m0s"})
    );
    let term = || bench.read("sys/key-status").unwrap()["term"].as_u64().unwrap();
    let run_after_hours = |hours: u64| {
        bench.advance_clock_ms(hours * 3_600_000);
        bench.write("secret/data/a", &json!({"data": {}})).unwrap();
        bench.maintain(1);
    };
    run_after_hours(23);
    assert_eq!(term(), 1);
    run_after_hours(2);
    assert_eq!(term(), 2);
    run_after_hours(23);
    assert_eq!(term(), 2);
    bench.write("sys/rotate/config", &json!({"enabled": false})).unwrap();
    run_after_hours(100);
    assert_eq!(term(), 2);
}

#[test]
fn alternative_ceremony_paths_share_one_attempt() {
    let bench = Bench::new();
    bench.write("sys/generate-root-token/attempt", &json!({})).unwrap();
    let nonce = |path: &str| bench.read(path).unwrap()["nonce"].as_str().unwrap().to_owned();
    let first = nonce("sys/generate-root/attempt");
    assert!(!first.is_empty());
    assert_eq!(nonce("sys/generate-root-token/attempt"), first);
    let body = json!({"nonce": first});
    bench.call(Operation::Delete, "sys/generate-root-token/attempt", &body).unwrap();
    assert_eq!(nonce("sys/generate-root/attempt"), "");
    let plan = json!({"secret_shares": 5, "secret_threshold": 3});
    bench.write("sys/rotate/root/init", &plan).unwrap();
    assert_eq!(bench.read("sys/rekey/init").unwrap()["n"], 5);
    let refused = bench.write("sys/rotate/recovery/init", &plan).unwrap_err();
    assert!(refused.message.contains("no recovery shares"), "the other set of shares");
    assert_invalid(bench.get("sys/rotate/root/backup"));
}
