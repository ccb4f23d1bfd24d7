//! CAs whose key is on a device.

use std::sync::Arc;

use conclave_mount::ErrorCode;
use conclave_mount::internal::managed_keys::{Fault, MemoryDevice, Presence};
use conclave_x509::{Algorithm, Hash, KeyType};
use der::Encode as _;
use der::asn1::UintRef;
use ssh_key::encoding::Encode;

use super::*;

/// A mount with the role `r` and no CA, and a device that is registered as `hsm`.
fn with_device(
    key_type: Option<KeyType>,
    only: Option<Algorithm>,
) -> (Harness<Router>, Arc<MemoryDevice>) {
    let (mut mount, device) = (Harness::new(crate::engine()), MemoryDevice::empty(key_type, only));
    device.replace_key();
    mount.managed_keys.push(device.register("hsm", &mount.services.ports));
    set_signer(&mut mount, "default");
    (mount, device)
}

fn set_signer(mount: &mut Harness<Router>, algorithm: &str) {
    let role = json!({
        "key_type": "ca", "allow_user_certificates": true, "default_user": "app",
        "algorithm_signer": algorithm,
    });
    block_on(mount.write("roles/r", &role)).unwrap();
}

fn bind(mount: &mut Harness<Router>, path: &str) -> Value {
    block_on(mount.write(path, &json!({"managed_key_name": "hsm"}))).unwrap()
}

/// Signs a key, verifies the certificate with the device's key, and returns the algorithm's name.
fn verified(mount: &mut Harness<Router>, algorithm: Algorithm) -> String {
    let certificate = sign(mount, json!({})).unwrap();
    let (bytes, signature) = (certificate.to_bytes().unwrap(), certificate.signature());
    let message = &bytes[..bytes.len() - signature.encoded_len_prefixed().unwrap()];
    let mut blob = signature.as_bytes().to_vec();
    if let Algorithm::Ecdsa(_) = algorithm {
        let (r, s) = signature.as_bytes()[4..].split_at(signature.as_bytes()[3].into());
        let integers = [r, &s[4..]];
        blob = Vec::from(integers.map(|it| UintRef::new(it).unwrap())).to_der().unwrap();
    }
    let public = mount.managed_keys[0].binding().public_key().unwrap();
    assert!(public.verify(algorithm, message, &blob));
    signature.algorithm().to_string()
}

#[test]
fn each_type_of_key_signs() {
    for (key_type, name) in [
        (KeyType::P256, "ecdsa-sha2-nistp256"),
        (KeyType::P384, "ecdsa-sha2-nistp384"),
        (KeyType::P521, "ecdsa-sha2-nistp521"),
        (KeyType::Ed25519, "ssh-ed25519"),
        (KeyType::Rsa(2048), "rsa-sha2-256"),
    ] {
        let (mut mount, _) = with_device(Some(key_type), None);
        mount.lose_races = true;
        let ca = block_on(mount.write("config/ca", &json!({"managed_key_id": "id-of-hsm"})));
        assert_eq!(ca.unwrap()["managed_key_name"], "hsm");
        assert_eq!(verified(&mut mount, key_type.algorithm()), name);

        let key = conclave_x509::PrivateKey::generate(key_type).unwrap();
        let public = crate::keys::public_to_openssh(key.public_key(), key_type).unwrap();
        assert_eq!(&public, crate::keys::to_openssh(&key).unwrap().public_key());
    }
}

#[test]
fn a_key_with_one_algorithm_uses_it_unless_the_role_names_another() {
    let only = Algorithm::Rsa(Hash::Sha512);
    let (mut mount, _) = with_device(Some(KeyType::Rsa(2048)), Some(only));
    bind(&mut mount, "config/ca");
    assert_eq!(verified(&mut mount, only), "rsa-sha2-512");
    set_signer(&mut mount, "rsa-sha2-256");
    assert!(sign(&mut mount, json!({})).unwrap_err().contains("signs only with"));
}

#[test]
fn an_unusable_key_or_request_is_refused() {
    let (p256, pss) = (Some(KeyType::P256), Some(Algorithm::RsaPss(Hash::Sha256)));
    for (key_type, only, mut body, cause) in [
        (None, None, json!({}), "symmetric"),
        (Some(KeyType::Rsa(2048)), pss, json!({}), "SSH does not have"),
        (p256, None, json!({"private_key": "x"}), "'private_key'"),
        (p256, None, json!({"public_key": KEY}), "does not belong to the managed key"),
        (p256, None, json!({"managed_key_id": "x"}), "only one"),
    ] {
        body["managed_key_name"] = "hsm".into();
        let error = block_on(with_device(key_type, only).0.write("config/ca", &body)).unwrap_err();
        assert!(
            error.code == ErrorCode::InvalidRequest && error.message.contains(cause),
            "{error:?}"
        );
    }
    let (mut mount, _) = with_device(p256, None);
    let body = json!({"managed_key_name": "hsm", "key_type": "ed25519"});
    mount.feature_level = 6;
    assert!(block_on(mount.write("config/ca", &body)).unwrap_err().message.contains("level 7"));
    mount.feature_level = 7;
    let response = block_on(mount.respond(Operation::Write, "config/ca", &body)).unwrap();
    assert!(response.warnings[0].contains("'key_type'"));
    let again = block_on(mount.write("issuers/import", &body)).unwrap_err();
    assert!(again.message.contains("already has this key"));
}

#[test]
fn only_signing_needs_the_device_and_the_registration() {
    let (mut mount, device) = with_device(Some(KeyType::Ed25519), None);
    let issuer = bind(&mut mount, "issuers/import/next");
    let bound = |mount: &mut Harness<Router>| {
        let bound = crate::issuers::bound_keys(&mut mount.mount.rows).unwrap();
        Vec::from_iter(bound.iter().map(|it| format!("{} {}", it.object, it.binding.name)))
    };
    block_on(mount.write("config/ca", &json!({"key_type": "ed25519"}))).unwrap();
    assert_eq!(bound(&mut mount), ["issuer/next hsm"]);
    block_on(mount.write("config/issuers", &json!({"default": "next"}))).unwrap();
    assert_eq!(bound(&mut mount), ["config/ca hsm"]);

    let failure = |mount: &mut Harness<Router>| {
        block_on(mount.write("sign/r", &json!({"public_key": KEY}))).unwrap_err()
    };
    device.set(Presence::Failing(Fault::Unavailable("no token".into())));
    let error = failure(&mut mount);
    assert_eq!(
        (error.code, &*error.message),
        (ErrorCode::Unavailable, "managed key \"hsm\": no token")
    );
    device.set(Presence::Present);
    assert_eq!(verified(&mut mount, Algorithm::Ed25519), "ssh-ed25519");
    device.replace_key();
    assert!(failure(&mut mount).message.contains("pinned public key"));
    mount.managed_keys.clear();
    assert!(failure(&mut mount).message.contains("no such managed key"));

    assert_eq!(block_on(mount.read("issuer/next")).unwrap(), issuer);
    assert_eq!(block_on(mount.read("config/ca")).unwrap()["managed_key_id"], "id-of-hsm");
    let listed = block_on(mount.call(Operation::List, "issuers/", &Value::Null)).unwrap();
    assert_eq!(
        listed["key_info"][issuer["issuer_id"].as_str().unwrap()]["managed_key_name"],
        "hsm"
    );
    block_on(mount.call(Operation::Delete, "config/ca", &Value::Null)).unwrap();
    assert_eq!(bound(&mut mount), [""; 0]);
}

#[test]
fn a_deleted_ca_returns_without_its_registration() {
    use conclave_mount::trash::{Item, Trash};
    use conclave_mount::{Context, EngineError, UndoneChanges, post};
    fn item() -> Item<'static> {
        Item::new(crate::trash::CA, "config/ca", "1")
    }
    async fn restore(mut cx: Context<'_>) -> Result<(), EngineError> {
        crate::trash::Deleted.restore(&mut cx, &item(), "config/ca")
    }
    let (mut old, _) = with_device(Some(KeyType::Ed25519), None);
    let ca = bind(&mut old, "config/ca");
    let mut undone = UndoneChanges::since(0, 0);
    crate::issuers::undone(&mut old.mount.rows, &mut undone).unwrap();
    assert_eq!(undone.count(), 1);

    let mut mount = Harness::new(crate::engine().serving([post("restore", "Restore.", restore)]));
    mount.mount.rows.rows.insert(item().row(), old.mount.rows.rows["config/ca"].clone());
    block_on(mount.write("restore", &Value::Null)).unwrap();
    assert_eq!(block_on(mount.read("config/ca")).unwrap(), ca);
    mount.managed_keys = old.managed_keys;
    set_signer(&mut mount, "default");
    assert_eq!(verified(&mut mount, Algorithm::Ed25519), "ssh-ed25519");
}
