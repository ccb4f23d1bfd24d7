//! New keys during the trial period after an import from Vault.

use std::sync::Arc;

use conclave_core::testing::Bench;
use conclave_kernel::ErrorCode;
use conclave_kernel::internal::safeguards;
use conclave_kernel::pause::Pause;
use conclave_kernel::testing::finish;
use conclave_kernel::transaction::update;
use serde_json::{Value, json};

#[test]
fn a_key_that_vault_lacks_gets_a_warning() {
    let (bench, requests) = in_trial();
    for (path, body) in &requests {
        assert!(warns(&bench, path, body), "{path}");
    }
    // These repetitions find their key.
    for (path, body) in &requests[..3] {
        assert!(!warns(&bench, path, body), "{path}");
    }
    bench.write("transit/keys/old/config", &json!({"deletion_allowed": true})).unwrap();
    bench.delete("transit/keys/old").unwrap();
    assert!(warns(&bench, "transit/keys/old", &json!({})));
}

#[test]
fn safeguards_refuse_it_until_the_trial_ends() {
    let (bench, requests) = in_trial();
    finish(update(&bench.barrier, |tx, _| safeguards::set(tx, true))).unwrap();
    for (path, body) in &requests {
        let error = bench.write(path, body).expect_err(path);
        assert_eq!(error.code, ErrorCode::InvalidRequest, "{path}");
        assert!(error.message.contains("-end-trial"), "{path}: {}", error.message);
    }
    assert_eq!(bench.keys("transit/keys/"), ["old", "signing"]);
    assert!(!warns(&bench, "transit/encrypt/old", &json!({"plaintext": "eA=="})));

    bench.write("sys/resume", &json!({"trial": false})).unwrap();
    for (path, body) in &requests {
        assert!(!warns(&bench, path, body), "{path}");
    }
}

fn warns(bench: &Bench, path: &str, body: &Value) -> bool {
    let response = bench.post(path, body).unwrap_or_else(|error| panic!("{path}: {error}"));
    response.warnings.iter().any(|warning| warning.contains("Vault lacks it"))
}

/// A cluster in its trial period, and one request for each way to store a key.
fn in_trial() -> (Bench, Vec<(&'static str, Value)>) {
    let bench = Bench::new()
        .with_engine(Arc::new(conclave_pki::engine()))
        .with_engine(Arc::new(conclave_ssh::engine()))
        .with_engine(Arc::new(conclave_totp::engine()))
        .with_engine(Arc::new(conclave_transit::engine()));
    for kind in ["pki", "ssh", "totp", "transit"] {
        bench.write(&format!("sys/mounts/{kind}"), &json!({"type": kind})).unwrap();
    }
    let open = json!({"exportable": true, "allow_plaintext_backup": true});
    bench.write("transit/keys/old", &open).unwrap();
    let backup = bench.read("transit/backup/old").unwrap();
    let signing = bench.write("transit/keys/signing", &json!({"type": "ecdsa-p256"})).unwrap();
    let public = json!({"type": "ecdsa-p256", "public_key": signing["keys"]["1"]["public_key"]});
    let ca = json!({"common_name": "CA", "key_type": "ec"});
    let exported = bench.write("pki/keys/generate/exported", &json!({"key_type": "ec"})).unwrap();
    bench.delete("pki/root").unwrap();
    bench.write("identity/oidc/key/old", &json!({"algorithm": "ES256"})).unwrap();

    let ledger = bench.core.barrier().ledger();
    let trial = Pause::default().keeping_keys(true);
    finish(trial.store(ledger.as_ref(), ledger.view().as_ref())).unwrap();
    let requests = vec![
        ("transit/encrypt/fresh", json!({"plaintext": "eA=="})),
        ("totp/keys/new", json!({"key": "JBSWY3DPEHPK3PXPJBSWY3DPEHPK3PXP"})),
        ("pki/keys/import", json!({"pem_bundle": exported["private_key"]})),
        ("transit/keys/new", json!({})),
        ("transit/keys/public/import", public),
        ("transit/restore/copy", backup),
        ("pki/root/generate/internal", ca.clone()),
        ("pki/intermediate/generate/internal", ca),
        ("pki/keys/generate/internal", json!({"key_type": "ec"})),
        ("ssh/config/ca", json!({"key_type": "ed25519"})),
        ("ssh/issuers/import", json!({"key_type": "ed25519"})),
        ("identity/oidc/key/new", json!({"algorithm": "ES256"})),
        ("identity/oidc/key/old/rotate", json!({})),
    ];
    (bench, requests)
}
