//! Generation, signatures and encryption, against the fake services.

use std::sync::Arc;

use conclave_base::ErrorCode;
use conclave_kms::internal::KeyDevices;
use conclave_signer::internal::{Data, Fault};
use conclave_x509::{Algorithm, KeyType};
use serde_json::json;

use crate::support::{Services, adopt, generate, signing_keys, symmetric_keys};

#[tokio::test]
async fn generated_keys_sign() {
    let rsa = KeyType::Rsa(2048);
    let others = [
        ("awskms", json!({"key_type": "rsa", "key_bits": "2048"}), rsa),
        ("awskms", json!({"key_type": "ECDSA", "curve": "P521"}), KeyType::P521),
        ("awskms", json!({"key_type": "Ed25519"}), KeyType::Ed25519),
        ("gcpckms", json!({"algorithm": "rsa_sign_pss_2048_sha256"}), rsa),
        ("gcpckms", json!({"algorithm": "rsa_sign_pkcs1_2048_sha256"}), rsa),
        ("gcpckms", json!({"algorithm": "EC_SIGN_P384_SHA384"}), KeyType::P384),
        ("gcpckms", json!({"algorithm": "ec_sign_ed25519"}), KeyType::Ed25519),
        ("azurekeyvault", json!({"key_type": "RSA-HSM", "key_bits": "2048"}), rsa),
        ("azurekeyvault", json!({"key_type": "EC", "curve": "P-521"}), KeyType::P521),
        ("transit", json!({"key_type": "rsa-2048"}), rsa),
        ("transit", json!({"key_type": "ed25519"}), KeyType::Ed25519),
    ];
    let p256 = signing_keys().map(|(kind, fields)| (kind, fields, KeyType::P256));
    for (kind, fields, key_type) in p256.into_iter().chain(others) {
        let pinned = generate(Arc::new(Services::default()).device(kind, fields)).await;
        assert_eq!(pinned.key_type(), Some(key_type), "{kind}");
        pinned.check_signatures().await;
    }
}

#[tokio::test]
async fn generated_keys_encrypt() {
    let rsa = [
        ("gcpckms", json!({"algorithm": "rsa_decrypt_oaep_2048_sha256"})),
        ("azurekeyvault", json!({"key_type": "RSA"})),
        ("transit", json!({"key_type": "rsa-2048"})),
    ];
    for (kind, fields) in symmetric_keys().into_iter().chain(rsa) {
        generate(Arc::new(Services::default()).device(kind, fields)).await.check_encryption().await;
    }
}

#[tokio::test]
async fn generated_keys_cannot_be_exported() {
    let mut templates = Vec::new();
    for (kind, fields) in signing_keys() {
        let services = Arc::new(Services::default());
        generate(services.device(kind, fields)).await;
        templates.push(services.state().templates().pop_first().unwrap());
    }
    let [aws, gcp, azure, transit] = &templates[..] else { panic!("{templates:?}") };
    assert_eq!(aws.0, format!("conclave-{}-ca", "07".repeat(16)));
    assert_eq!(gcp.1["versionTemplate"]["protectionLevel"], "HSM");
    assert_eq!(
        [&azure.1["kty"], &azure.1["attributes"]["exportable"]],
        [&json!("EC-HSM"), &json!(false)]
    );
    assert_eq!(transit.1["exportable"], false);
}

#[tokio::test]
async fn a_rotation_leaves_the_pinned_version_in_use() {
    for (kind, fields) in signing_keys().into_iter().chain(symmetric_keys()) {
        let services = Arc::new(Services::default());
        let pinned = generate(services.device(kind, fields.clone())).await;
        services.state().rotate();
        assert_eq!(pinned.key.probe().await, Ok(()), "{kind}");
        if pinned.public_key.is_none() {
            pinned.check_encryption().await;
            continue;
        }
        pinned.check_signatures().await;
        let second = json!({"crypto_key_version": "2"});
        assert_ne!(adopt(services.device(kind, second)).await.public_key, pinned.public_key);
    }
}

#[tokio::test]
async fn a_request_that_the_service_would_refuse_is_no_outage() {
    for (kind, fields, bytes, cause) in [
        ("awskms", json!({"key_type": "RSA"}), 1, "does not allow this key to decrypt"),
        ("gcpckms", json!({"algorithm": "rsa_sign_pss_2048_sha256"}), 1, "this key to decrypt"),
        ("awskms", json!({"key_type": "AES"}), 4097, "at most 4096 bytes"),
        ("awskms", json!({"key_type": "AES"}), 0, "empty plaintext"),
        ("gcpckms", json!({"algorithm": "symmetric_encryption"}), 8193, "INVALID_ARGUMENT"),
    ] {
        let key = generate(Arc::new(Services::default()).device(kind, fields)).await.key;
        let error = key.encrypt(&vec![0; bytes], &[]).await.unwrap_err();
        assert!(error.message.contains(cause), "{error}");
        assert_eq!((error.code, key.is_unavailable()), (ErrorCode::InvalidRequest, false));
    }
    let device = Arc::new(Services::default()).device("awskms", json!({"key_type": "ed25519"}));
    let key = generate(device).await.key;
    let error = key.sign(Algorithm::Ed25519, Data::Message(&[0; 4097])).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::InvalidRequest);
}

#[tokio::test]
async fn aws_assumes_its_role_once() {
    let services = Arc::new(Services::default());
    let fields = json!({"key_type": "ecdsa", "role_arn": "arn:aws:iam::123456789012:role/ca"});
    generate(services.device("awskms", fields)).await.check_signatures().await;
    assert_eq!([services.count("AssumeRole"), services.count("Sign")], [1, 3]);
}

#[tokio::test]
async fn aws_names_the_same_key_after_a_failed_attempt() {
    let services = Arc::new(Services::default());
    let (node, own) = (KeyDevices::new([]), json!({"key_type": "ecdsa", "kms_key": "alias/ca"}));
    let device = || {
        let layers = [&crate::support::fields("awskms"), &own];
        crate::support::open_with(&node, services.clone(), "", "awskms", &layers).unwrap()
    };
    services.state().failure =
        Some(("CreateAlias", 400, json!({"__type": "AccessDeniedException"})));
    let Err(Fault::Unavailable(cause)) = device().generate().await else {
        panic!("it has an alias")
    };
    assert!(
        cause.contains("has no alias: CreateAlias") && cause.contains("AccessDenied"),
        "{cause}"
    );
    let pinned = generate(device()).await;
    assert_eq!(services.count("CreateKey"), 1);
    let account = "arn:aws:kms:eu-west-1:123456789012";
    for name in ["ca_1".to_owned(), format!("{account}:key/ca_1"), format!("{account}:alias/ca")] {
        let adopted = adopt(services.device("awskms", json!({"kms_key": name}))).await;
        assert_eq!(adopted.public_key, pinned.public_key);
        adopted.check_signatures().await;
    }
}

#[tokio::test]
async fn transit_renews_its_token_when_due() {
    for (disable_renewal, renewals) in [(json!(null), 2), (json!("true"), 0)] {
        let services = Arc::new(Services::default());
        services.state().failure = Some(("renew-self", 503, json!({})));
        let device = services.device("transit", json!({"disable_renewal": disable_renewal}));
        for _ in 0..3 {
            assert_eq!(device.find("").await, Ok(None));
        }
        assert_eq!(services.count("renew-self"), renewals);
    }
}
