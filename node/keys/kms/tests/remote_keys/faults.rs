//! Services that have another key, refuse, or respond with nonsense.

use std::sync::Arc;

use conclave_base::ErrorCode;
use conclave_fakes::KeyServices;
use conclave_signer::internal::{Data, Fault};
use conclave_x509::{Algorithm, Hash};
use serde_json::{Value, json};

use crate::support::{Pinned, Services, generate, signing_keys, symmetric_keys};

#[tokio::test]
async fn a_swapped_key_is_noticed() {
    for (kind, fields) in signing_keys().into_iter().chain(symmetric_keys()) {
        let services = Arc::new(Services::default());
        let pinned = generate(services.device(kind, fields)).await;
        services.state().swap();
        assert!(outage(&pinned).await.contains("pinned"), "{kind}");
        assert_eq!(pinned.key.probe().await, Err(Fault::Swapped), "{kind}");
    }
}

#[tokio::test]
async fn a_disabled_key_is_unavailable_until_it_returns() {
    let causes = ["is Disabled", "is DISABLED", "is disabled", "403: permission denied"];
    for ((kind, fields), expected) in signing_keys().into_iter().zip(causes) {
        let services = Arc::new(Services::default());
        let pinned = generate(services.device(kind, fields)).await;
        services.state().is_disabled = true;
        outage(&pinned).await;
        let Err(Fault::Unavailable(cause)) = pinned.key.probe().await else { panic!("{kind}") };
        assert!(cause.contains(expected), "{cause}");
        services.state().is_disabled = false;
        pinned.check_signatures().await;
    }
}

#[tokio::test]
async fn nonsense_is_an_outage_and_never_a_missing_key() {
    let junk = json!({
        "KeyMetadata": {"KeyState": "Enabled\n"}, "key": {"kid": "a/"}, "state": 1, "data": [],
        "Signature": "!", "signature": "AAAA", "value": "AAAA", "Plaintext": 1, "plaintext": "!",
    });
    let page = json!("<html>Not Found</html>");
    let responses = [(200, json!(null)), (200, junk), (200, page.clone()), (404, page)];
    for (kind, fields) in signing_keys().into_iter().chain(symmetric_keys()) {
        let services = Arc::new(Services::default());
        let device = services.device(kind, fields);
        let pinned = generate(device.clone()).await;
        for response in &responses {
            services.state().response = Some(response.clone());
            outage(&pinned).await;
            let found = device.find("").await;
            assert!(matches!(found, Err(Fault::Unavailable(_))), "{kind}: {found:?}");
        }
    }
    let device = Arc::new(Services::default()).device("transit", json!({"mount_path": "other"}));
    assert!(matches!(device.find("").await, Err(Fault::Unavailable(_))));
}

#[tokio::test]
async fn errors_quote_no_credential_or_plaintext() {
    let plaintext = "canary-plaintext";
    for (kind, fields) in symmetric_keys() {
        let services = Arc::new(Services::default());
        let device = services.device(kind, fields);
        let key = device.generate().await.unwrap();
        device.find("").await.unwrap();
        // The others never see the secret, but a signature or an access token.
        let token = if matches!(kind, "gcpckms" | "transit") { KeyServices::SECRET } else { "" };
        let echo = format!("denied: {plaintext} {token}");
        let body: Value = json!({"message": echo, "errors": [echo]});
        services.state().response = Some((403, body));
        let cause = device.encrypt(&key, plaintext.as_bytes(), &[]).await.unwrap_err().to_string();
        assert!(cause.contains("403") && cause.contains("denied"), "{cause}");
        assert!(!cause.contains("canary"), "{cause}");
    }
}

/// Uses the key, which must fail because of its device. Returns the message.
async fn outage(pinned: &Pinned) -> String {
    let outcome = match pinned.public_key {
        Some(_) => pinned.key.sign(Algorithm::Ecdsa(Hash::Sha256), Data::Message(b"text")).await,
        None => pinned.key.encrypt(b"text", &[]).await,
    };
    let error = outcome.unwrap_err();
    assert_eq!(error.code, ErrorCode::Unavailable, "{error}");
    error.message
}
