//! Fields that are invalid, contradict the key, or would misuse the node's credentials.

use std::sync::Arc;

use conclave_base::Offline;
use conclave_fakes::KeyServices;
use conclave_signer::internal::Fault;
use serde_json::{Value, json};

use crate::support::{Services, URL, fields, generate, open};

#[test]
fn only_the_root_namespace_has_the_nodes_credentials_and_only_for_the_providers_hosts() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("account.json");
    std::fs::write(&file, KeyServices::key_file(URL)).unwrap();
    let public = json!({"endpoint": null});
    for (kind, ambient) in [
        ("awskms", json!({"access_key": null, "secret_key": null})),
        ("gcpckms", json!({"credentials": null})),
        ("gcpckms", json!({"credentials": file})),
        ("azurekeyvault", json!({"client_secret": null, "vault_name": "keys"})),
    ] {
        assert!(refusal("sales/", kind, &[&ambient, &public]).contains("only the root namespace"));
        assert!(refusal("", kind, &[&ambient]).contains("'endpoint' cannot be used"));
        assert_eq!(refusal("", kind, &[&ambient, &public]), "");
    }
    let azure = json!({"client_secret": null, "endpoint": null, "vault_name": "keys"});
    let resource = |domain| refusal("", "azurekeyvault", &[&azure, &json!({"resource": domain})]);
    assert_eq!(resource("managedhsm.azure.net"), "");
    assert!(resource("keys.example").contains("'resource' must be vault.azure.net"));
}

#[test]
fn invalid_fields_are_named() {
    let federated = json!({
        "type": "external_account", "audience": "a", "token_url": URL,
        "credential_source": {"file": "token"},
    });
    let federated = federated.to_string();
    for (kind, field, value) in [
        ("awskms", "secret_key", ""),
        ("awskms", "region", "keys.example/"),
        ("awskms", "region", "s3"),
        ("awskms", "kms_key", "arn:aws:kms:a/b:1:key/c"),
        ("awskms", "kms_key", "alias/a b"),
        ("awskms", "endpoint", "https://user@127.0.0.1"),
        ("awskms", "key_type", "DSA"),
        ("awskms", "key_bits", "1024"),
        ("awskms", "curve", "P224"),
        ("gcpckms", "credentials", &federated),
        ("gcpckms", "credentials", "{}"),
        ("gcpckms", "crypto_key", ".."),
        ("gcpckms", "crypto_key_version", "1/../2"),
        ("gcpckms", "algorithm", "hmac_sha256"),
        ("gcpckms", "protection_level", "vault"),
        ("azurekeyvault", "tenant_id", ""),
        ("azurekeyvault", "environment", "moon"),
        ("azurekeyvault", "resource", "a/b"),
        ("azurekeyvault", "key_version", "../x"),
        ("azurekeyvault", "key_type", "Ed25519"),
        ("transit", "address", ""),
        ("transit", "address", "http://127.0.0.1/?"),
        ("transit", "token", ""),
        ("transit", "token", "a\nb"),
        ("transit", "mount_path", "transit/../sys"),
        ("transit", "key_type", "hmac"),
        ("transit", "tls_ca_cert", "ca.pem"),
    ] {
        let message = refusal("", kind, &[&json!({field: value})]);
        assert!(message.contains(&format!("'{field}'")), "{kind} {field}: {message:?}");
    }
    let host = json!({"endpoint": null, "vault_name": "keys.example/"});
    assert!(refusal("", "azurekeyvault", &[&host]).contains("'vault_name'"));
}

#[tokio::test]
async fn fields_that_contradict_the_key_are_named() {
    let (ecdsa, gcp) = (json!({"key_type": "ECDSA"}), json!({"algorithm": "ec_sign_ed25519"}));
    for (kind, existing, field, value) in [
        ("awskms", &ecdsa, "key_type", "RSA"),
        ("awskms", &ecdsa, "curve", "P384"),
        ("awskms", &json!({"key_type": "RSA"}), "key_bits", "4096"),
        ("azurekeyvault", &ecdsa, "key_type", "EC-HSM"),
        ("gcpckms", &gcp, "algorithm", "ec_sign_p256_sha256"),
        ("gcpckms", &gcp, "protection_level", "software"),
        ("transit", &json!({"key_type": "ed25519"}), "key_type", "rsa-2048"),
    ] {
        let services = Arc::new(Services::default());
        generate(services.device(kind, existing.clone())).await;
        let found = services.device(kind, json!({field: value})).find("").await;
        let Err(Fault::Unsupported(cause)) = found else { panic!("{kind} {field}: {found:?}") };
        assert!(cause.starts_with(&format!("'{field}' does not match")), "{cause}");
    }
}

#[tokio::test]
async fn nothing_is_generated_for_a_missing_version_or_without_a_type() {
    for (kind, fields) in [
        ("awskms", json!({"kms_key": "1234", "key_type": "ECDSA"})),
        ("gcpckms", json!({"crypto_key_version": "2", "algorithm": "ec_sign_ed25519"})),
        ("azurekeyvault", json!({"key_version": "2", "key_type": "EC"})),
        ("transit", json!({"key_version": "2", "key_type": "ed25519"})),
    ] {
        for fields in [fields, json!({})] {
            let services = Arc::new(Services::default());
            let generated = services.device(kind, fields).generate().await;
            assert!(matches!(generated, Err(Fault::Unsupported(_))), "{kind}: {generated:?}");
            assert_eq!(services.count(""), 0);
        }
    }
}

/// Why a key with these changes to its fields is refused; empty if it is not.
fn refusal(namespace_path: &str, kind: &str, changes: &[&Value]) -> String {
    let fields = fields(kind);
    let layers = [&[&fields][..], changes].concat();
    open(Arc::new(Offline), namespace_path, kind, &layers).err().unwrap_or_default()
}
