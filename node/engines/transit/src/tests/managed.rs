//! Keys whose versions are on devices.

use std::sync::Arc;

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::signature::{EcdsaKeyPair, KeyPair};
use conclave_mount::internal::managed_keys::{
    Call, Data, Device, DeviceKey, Fault, Link, ManagedKey, MemoryDevice, Plaintext, Presence,
    Usage,
};
use conclave_x509::{Algorithm, CertificateRequest, Hash, KeyType, PublicKey};

use super::*;
use crate::crypto::ecdsa::Curve;

/// Registers a new device, which has a symmetric key unless `key_type` is set.
pub(super) fn register(
    mount: &mut Mount,
    name: &str,
    key_type: Option<KeyType>,
) -> Arc<MemoryDevice> {
    let device = MemoryDevice::with_key(key_type);
    mount.managed_keys.push(device.register(name, &mount.services.ports));
    device
}

pub(super) fn managed(name: &str) -> Value {
    json!({"type": "managed_key", "managed_key_name": name})
}

pub(super) fn unavailable() -> Presence {
    Presence::Failing(Fault::Unavailable("no token".into()))
}

/// A mount whose key `k` is the managed key `a`.
fn with_key(key_type: Option<KeyType>) -> (Mount, Arc<MemoryDevice>) {
    let mut mount = mount();
    mount.lose_races = true;
    let device = register(&mut mount, "a", key_type);
    mount.post("keys/k", managed("a"));
    (mount, device)
}

/// Signs with `k`, and verifies with the key `verifier`.
#[track_caller]
fn round_trip(mount: &mut Mount, options: Value, verifier: &str) -> Value {
    let request = merged(&json!({"input": DATA}), options);
    let signature = mount.post("sign/k", request.clone())["signature"].take();
    let request = merged(&request, json!({"signature": signature}));
    assert_eq!(
        mount.post(&format!("verify/{verifier}"), request.clone())["valid"],
        true,
        "{request}"
    );
    request
}

#[test]
fn a_software_key_verifies_the_signatures_of_each_type() {
    for (key_type, kind, name) in [
        (KeyType::Rsa(2048), "rsa-2048", "rsa-2048"),
        (KeyType::P256, "ecdsa-p256", "P-256"),
        (KeyType::P384, "ecdsa-p384", "P-384"),
        (KeyType::P521, "ecdsa-p521", "P-521"),
        (KeyType::Ed25519, "ed25519", "ed25519"),
    ] {
        let (mut mount, _) = with_key(Some(key_type));
        let key = mount.get("keys/k");
        let version = &key["keys"]["1"];
        assert!(key["type"] == "managed_key" && key["supports_signing"] == true);
        assert_eq!([&version["name"], &version["managed_key_id"]], [name, "id-of-a"]);
        mount
            .post("keys/public/import", json!({"type": kind, "public_key": version["public_key"]}));
        assert_eq!(
            mount.get("export/public-key/k")["keys"],
            mount.get("export/public-key/public")["keys"]
        );
        for options in [
            json!({}),
            json!({"hash_algorithm": "sha2-384", "salt_length": "hash"}),
            json!({"hash_algorithm": "sha2-512", "signature_algorithm": "pkcs1v15"}),
            json!({"marshaling_algorithm": "jws"}),
        ] {
            let request = round_trip(&mut mount, options, "public");
            assert_eq!(mount.post("verify/k", request.clone())["valid"], true);
            assert_eq!(
                mount.post("verify/k", merged(&request, json!({"input": OTHER})))["valid"],
                false
            );
        }
        let csr = mount.post("keys/k/csr", json!({}));
        CertificateRequest::from_pem(csr["csr"].as_str().unwrap()).unwrap();
    }
}

#[test]
fn a_version_takes_only_its_own_certificate() {
    use conclave_x509::{CertificateTemplate, Name, PrivateKey, Serial, Signer, pem};
    let (mut mount, _) = with_key(Some(KeyType::P256));
    let (key, name) = (PrivateKey::generate(KeyType::P256).unwrap(), Name::new([]).unwrap());
    let signer = Signer { name: &name, key: &key, algorithm: KeyType::P256.algorithm() };
    let chain = |public| {
        let template =
            CertificateTemplate::new(Serial::new(&[1]), name.clone(), 0..=1, public, Vec::new());
        json!({"certificate_chain": pem::encode("CERTIFICATE", &template.sign(&signer).unwrap().der)})
    };
    mount.refuses("keys/k/set-certificate", chain(key.public_key().clone()), "does not match");
    let own = chain(mount.managed_keys[0].binding().public_key().unwrap());
    let stored = mount.post("keys/k/set-certificate", own);
    assert_eq!(mount.get("keys/k")["keys"]["1"]["certificate_chain"], stored["certificate-chain"]);
    round_trip(&mut mount, json!({}), "k");
}

#[test]
fn open_choices_follow_a_device_with_one_algorithm() {
    for only in [Algorithm::Rsa(Hash::Sha512), Algorithm::RsaPss(Hash::Sha384)] {
        let (mut mount, device) =
            (mount(), MemoryDevice::empty(Some(KeyType::Rsa(2048)), Some(only)));
        device.replace_key();
        mount.managed_keys.push(device.register("a", &mount.services.ports));
        mount.post("keys/k", managed("a"));
        let request = round_trip(&mut mount, json!({"salt_length": "hash"}), "k");
        mount.refuses("sign/k/sha2-256", json!({"input": DATA}), "signs only with");
        mount.refuses("sign/k/sha3-256", json!({"input": DATA}), "'hash_algorithm'");
        if let Algorithm::RsaPss(_) = only {
            mount.refuses("sign/k", json!({"salt_length": 32}), "as long as the digest");
        } else {
            let csr = mount.post("keys/k/csr", json!({}));
            CertificateRequest::from_pem(csr["csr"].as_str().unwrap()).unwrap();
        }
        mount.refuses(
            "encrypt/k",
            json!({"plaintext": DATA, "padding_scheme": "pkcs1v15"}),
            "oaep",
        );
        mount.refuses("encrypt/k", json!({"plaintext": DATA, "associated_data": DATA}), "non-AEAD");
        let sealed = mount.post("encrypt/k", json!({"plaintext": DATA}));
        assert_eq!(mount.post("decrypt/k", sealed)["plaintext"], DATA);
        mount.managed_keys.clear();
        assert_eq!(mount.post("verify/k", request)["valid"], true);
    }
}

/// Signs digests with P-256, and does nothing else.
struct DigestSigner(EcdsaKeyPair);

impl Device for DigestSigner {
    fn sign<'a>(
        &'a self,
        _: &'a DeviceKey,
        algorithm: Algorithm,
        data: Data<'a>,
    ) -> Call<'a, Vec<u8>> {
        Box::pin(
            async move { Ok(Curve::P256.sign(&self.0, &data.input(algorithm), false).unwrap()) },
        )
    }

    fn find<'a>(&'a self, _: &'a str) -> Call<'a, Option<DeviceKey>> {
        unreachable!()
    }

    fn generate(&self) -> Call<'_, DeviceKey> {
        unreachable!()
    }

    fn encrypt<'a>(&'a self, _: &'a DeviceKey, _: &'a [u8], _: &'a [u8]) -> Call<'a, Vec<u8>> {
        unreachable!()
    }

    fn decrypt<'a>(
        &'a self,
        _: &'a DeviceKey,
        _: &'a [u8],
        _: &'a [u8],
    ) -> Call<'a, Option<Plaintext>> {
        unreachable!()
    }
}

#[test]
fn a_digest_is_signed_as_cosign_and_jsign_send_it() {
    let (mut mount, pair) = (mount(), EcdsaKeyPair::generate(Curve::P256.signing()).unwrap());
    let public_key = PublicKey::from_der(pair.public_key().as_der().unwrap().as_ref()).ok();
    let link = Link::new("a", Arc::new(DigestSigner(pair)), mount.services.ports.clone());
    let key = DeviceKey { public_key, ..DeviceKey::default() };
    let binding = block_on(ManagedKey::pin("a", "id", &key, &link)).unwrap();
    mount.managed_keys.push(ManagedKey::new(binding, key, Usage::ALL.into(), link.into()));
    mount.refuses("keys/k", json!({"type": "rsa-2048", "managed_key_id": "id"}), "is ecdsa-p256");
    let key = mount.post("keys/k", json!({"type": "ecdsa-p256", "managed_key_id": "id"}));
    assert!(key["type"] == "ecdsa-p256" && key["keys"]["1"]["managed_key_name"] == "a");

    for (path, hash, name) in
        [("sign/k/sha2-256", Hash::Sha256, "sha2-256"), ("sign/k", Hash::Sha512, "sha2-512")]
    {
        let request = json!({
            "input": text::encode(&hash.digest(&bytes(&DATA.into()))), "prehashed": true,
            "key_version": "0", "signature_algorithm": "pkcs1v15",
        });
        let signature = mount.post(path, request)["signature"].take();
        let request = json!({"input": DATA, "signature": signature, "hash_algorithm": name});
        assert_eq!(mount.post("verify/k", request)["valid"], true);
    }
    mount.refuses("sign/k", json!({"input": DATA, "prehashed": true}), "must be a digest");
    register(&mut mount, "b", Some(KeyType::P384));
    mount.refuses("keys/k/rotate", json!({"managed_key_name": "b"}), "'type' is ecdsa-p256");
}

#[test]
fn data_moves_to_another_managed_key() {
    let (mut mount, first) = with_key(None);
    let bound = |text: &Value| json!({"ciphertext": text["ciphertext"], "associated_data": OTHER});
    let old = mount.post("encrypt/k", json!({"plaintext": DATA, "associated_data": OTHER}));
    mount.refuses("decrypt/k", old.clone(), "authentication failed");
    register(&mut mount, "ec", Some(KeyType::P256));
    mount.refuses("keys/k/rotate", json!({}), "'managed_key_name' or 'managed_key_id' is required");
    mount.refuses("keys/k/rotate", json!({"managed_key_name": "a"}), "already has");
    mount.refuses("keys/k/rotate", json!({"managed_key_name": "ec"}), "'type' is symmetric");
    // A real device's check value differs for each key.
    let second = MemoryDevice::with_key(None);
    second.register("unused", &mount.services.ports);
    mount.managed_keys.push(second.register("c", &mount.services.ports));
    let key = mount.post("keys/k/rotate", json!({"managed_key_id": "id-of-c"}));
    assert_eq!(key["keys"]["2"]["managed_key_name"], "c");

    let new = mount.post("rewrap/k", bound(&old));
    let data_key = mount.post("datakey/plaintext/k", json!({"key_version": 1}));
    assert!(new["key_version"] == 2 && data_key["key_version"] == 1);
    let request = json!({"ciphertext": data_key["ciphertext"]});
    assert_eq!(mount.post("decrypt/k", request)["plaintext"], data_key["plaintext"]);
    first.replace_key();
    assert_eq!(mount.send("POST", "decrypt/k", &bound(&old)).0, 503);

    mount.managed_keys.remove(0);
    let batch = json!({"batch_input": [bound(&old), bound(&new)]});
    let (status, data) = mount.send("POST", "decrypt/k", &batch);
    assert_eq!((status, &data["batch_results"][1]["plaintext"]), (400, &json!(DATA)));
    assert_eq!(data["batch_results"][0]["error"], "no such managed key");
    mount.post("keys/k/config", json!({"min_decryption_version": 2, "min_encryption_version": 2}));
    mount.refuses("decrypt/k", bound(&old), "too old");
    mount.refuses("encrypt/k", json!({"plaintext": DATA, "key_version": 1}), "minimum");
}

#[test]
fn an_outage_fails_a_batch_after_one_call_and_verification_continues() {
    let (mut mount, device) = with_key(Some(KeyType::Ed25519));
    mount.lose_races = false;
    let request = round_trip(&mut mount, json!({}), "k");
    let item =
        |n: usize| json!({"input": if n == 1 { "!" } else { DATA }, "reference": n.to_string()});
    let batch = json!({"batch_input": Vec::from_iter((0..40).map(item))});
    device.set(unavailable());
    for _ in 0..4 {
        let calls = device.calls();
        assert_eq!(
            mount.send("POST", "sign/k", &batch),
            (503, json!("managed key \"a\": no token"))
        );
        assert_eq!(device.calls(), calls + 1);
    }
    assert_eq!(mount.post("verify/k", request.clone())["valid"], true);
    device.set(Presence::Present);
    let results = mount.post("sign/k", batch.clone())["batch_results"].take();
    assert!(results[1]["error"].is_string() && results[39]["reference"] == "39");
    assert_eq!(results[39]["signature"], request["signature"]);
    device.replace_key();
    assert_eq!(mount.send("POST", "sign/k", &batch).0, 503);
}

#[test]
fn what_needs_key_material_is_refused() {
    let (mut mount, _) = with_key(Some(KeyType::P256));
    for (field, value) in [
        ("exportable", json!(true)),
        ("allow_plaintext_backup", json!(true)),
        ("auto_rotate_period", json!("24h")),
        ("derived", json!(true)),
        ("convergent_encryption", json!(true)),
    ] {
        mount.refuses("keys/new", merged(&managed("a"), json!({field: value})), field);
        if !["derived", "convergent_encryption"].contains(&field) {
            mount.refuses("keys/k/config", json!({field: value}), field);
        }
    }
    mount.post("keys/soft", portable("aes256-gcm96"));
    for path in ["export/signing-key/k", "export/hmac-key/k", "backup/k", "byok-export/soft/k"] {
        mount.refuses(path, Value::Null, "only on its device");
    }
    for (path, body, cause) in [
        ("keys/new/import", json!({"type": "managed_key"}), "only on its device"),
        ("keys/k/import_version", json!({}), "only on its device"),
        ("keys/new", json!({"type": "managed_key"}), "'managed_key_name'"),
        ("keys/soft/rotate", json!({"managed_key_name": "a"}), "type=managed_key"),
        ("encrypt/new", json!({"type": "managed_key", "plaintext": DATA}), "keys/NAME"),
        ("encrypt/k", json!({"plaintext": DATA}), "encryption not supported"),
        ("hmac/k", json!({"batch_input": [{"input": DATA}]}), "HMAC not supported"),
        ("verify/k", json!({"hmac": "vault:v1:AAAA"}), "HMAC not supported"),
    ] {
        mount.refuses(path, body, cause);
    }
    let backup = String::from_utf8(bytes(&mount.get("backup/soft")["backup"])).unwrap();
    let backup = text::encode(backup.replace("\"type\":0", "\"type\":10").as_bytes());
    mount.refuses("restore/new", json!({"backup": backup}), "managed key is not supported");

    assert_eq!(warnings(&mut mount, "keys/k", &managed("a")), [""; 0]);
    assert!(warnings(&mut mount, "keys/k", &managed("b"))[0].contains("'managed_key_name'"));
    mount.feature_level = 6;
    let error = block_on(mount.write("keys/new", &managed("a"))).unwrap_err();
    assert!(error.message.contains("level 7"));
}
