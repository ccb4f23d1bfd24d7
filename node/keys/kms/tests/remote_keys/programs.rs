//! The devices against Moto and a real Vault.

use std::sync::Arc;

use conclave_network::{AddressRule, Outbound};
use conclave_signer::internal::{Data, Device, Fault};
use conclave_testkit::{Moto, start_vault};
use conclave_x509::{Algorithm, Hash};
use serde_json::{Value, json};

use crate::support::{adopt, generate, open};

/// Unlike AWS, Moto hashes a digest again and gives PSS the longest salt, so only the fake covers those.
#[tokio::test]
#[ignore = "needs moto"]
async fn against_moto() {
    let directory = tempfile::tempdir().unwrap();
    let moto = Moto::start(directory.path());
    let access = json!({
        "endpoint": moto.endpoint, "access_key": moto.access_key, "secret_key": moto.secret_key,
    });
    for (name, key_type) in [("alias/ec", "ECDSA"), ("alias/rsa", "RSA")] {
        let fields = json!({"kms_key": name, "key_type": key_type});
        let pinned = generate(device("awskms", &access, fields)).await;
        for algorithm in
            pinned.algorithms().into_iter().filter(|it| !matches!(it, Algorithm::RsaPss(_)))
        {
            let signature = pinned.key.sign(algorithm, Data::Message(b"text")).await.unwrap();
            assert!(pinned.public_key.as_ref().unwrap().verify(algorithm, b"text", &signature));
        }
    }
    let symmetric = device("awskms", &access, json!({"key_type": "AES"}));
    let pinned = generate(symmetric.clone()).await;
    pinned.check_encryption().await;

    let id = symmetric.find("").await.unwrap().unwrap().version;
    adopt(device("awskms", &access, json!({"kms_key": id}))).await.check_encryption().await;
    moto.call("kms", "disable_key", &json!({"KeyId": id}).to_string());
    let disabled = Fault::Unavailable("the key's state in AWS KMS is Disabled".into());
    assert_eq!(pinned.key.probe().await, Err(disabled));
    let denied = device("awskms", &access, json!({"secret_key": "wrong"})).find("").await;
    assert!(matches!(denied, Err(Fault::Unavailable(_))), "{denied:?}");
}

#[tokio::test]
#[ignore = "needs vault"]
async fn against_vault() {
    let directory = tempfile::tempdir().unwrap();
    let (_vault, api) = start_vault(directory.path(), "root");
    api.post("sys/mounts/team/keys", json!({"type": "transit"}));
    let access = json!({"address": api.address, "token": "root", "mount_path": "team/keys/"});
    for name in
        ["rsa-2048", "ecdsa-p256", "ecdsa-p521", "ed25519", "aes256-gcm96", "chacha20-poly1305"]
    {
        let fields = json!({"key_name": name, "key_type": name});
        let pinned = generate(device("transit", &access, fields)).await;
        api.post(&format!("team/keys/keys/{name}/rotate"), json!({}));
        assert_eq!(pinned.key.probe().await, Ok(()));
        if pinned.public_key.is_some() {
            pinned.check_signatures().await;
        }
        if pinned.public_key.is_none() || name == "rsa-2048" {
            pinned.check_encryption().await;
            let empty = pinned.key.encrypt(&[], &[]).await.unwrap();
            assert!(pinned.key.decrypt(&empty, &[]).await.unwrap().unwrap().is_empty());
        }
    }
    let key = adopt(device("transit", &access, json!({"key_name": "ecdsa-p256"}))).await.key;
    key.sign(Algorithm::Ecdsa(Hash::Sha384), Data::Message(b"text")).await.unwrap();
    for (field, value) in [("mount_path", "missing"), ("token", "wrong"), ("key_version", "3")] {
        let fields = json!({"key_name": "ed25519", field: value});
        let found = device("transit", &access, fields).find("").await;
        assert!(matches!(found, Err(Fault::Unavailable(_))), "{field}: {found:?}");
    }
}

/// A tenant's device, which takes nothing from the environment.
fn device(kind: &str, access: &Value, fields: Value) -> Arc<dyn Device> {
    let network = Outbound::new(conclave_system::ports(), AddressRule::default());
    open(Arc::new(network), "sales/", kind, &[access, &fields]).unwrap()
}
