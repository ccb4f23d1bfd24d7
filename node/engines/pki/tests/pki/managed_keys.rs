//! CAs whose key is on a device.

use std::sync::Arc;
use std::time::Duration;

use conclave_mount::internal::Claim;
use conclave_mount::internal::managed_keys::{Fault, MemoryDevice, Presence};
use conclave_mount::testing::block_on;
use conclave_mount::{Engine, ErrorCode, Operation, RowCache};
use conclave_x509::{Algorithm, Certificate, CertificateRequest, Hash, KeyType, ocsp};
use prost::encoding::{bytes, fixed64, uint64};
use serde_json::{Value, json};

use crate::acme_client::{BASE, Client, encode};
use crate::support::{DAY, HOUR, Pki, certificate, csr, csr_der, lists, merged, new_key, text};

fn register(pki: &mut Pki, name: &str, device: &Arc<MemoryDevice>) {
    let key = device.register(name, &pki.0.services.ports);
    pki.0.managed_keys.push(key);
}

fn root_fields(name: &str) -> Value {
    json!({"managed_key_name": name, "common_name": name, "issuer_name": name, "ttl": "365d"})
}

/// A mount whose root `hsm` has a key on the device, with the role `any` and a stored CRL.
fn mount(device: &Arc<MemoryDevice>) -> (Pki, Certificate) {
    let mut pki = Pki::empty();
    register(&mut pki, "hsm", device);
    let root = pki.post("root/generate/kms", root_fields("hsm"));
    assert_eq!(root.get("private_key"), None);
    pki.role("any", json!({"allow_any_name": true}));
    settle(&mut pki);
    (pki, certificate(&root))
}

fn p256() -> Arc<MemoryDevice> {
    MemoryDevice::with_key(Some(KeyType::P256))
}

/// Runs the job until every CRL is stored.
fn settle(pki: &mut Pki) {
    for _ in 0..20 {
        pki.advance(5);
    }
    assert!(!pki.0.jobs.contains_key("publish-crl"));
}

fn remove(device: &MemoryDevice) {
    device.set(Presence::Failing(Fault::Unavailable("the token is removed".into())));
}

/// As after a restart, or on another node.
fn forget(pki: &mut Pki) {
    pki.0.services.cache = RowCache::default();
}

#[test]
fn every_key_type_signs_certificates_crls_and_ocsp_responses() {
    for key_type in
        [KeyType::Rsa(2048), KeyType::P256, KeyType::P384, KeyType::P521, KeyType::Ed25519]
    {
        let (mut pki, root) = mount(&MemoryDevice::with_key(Some(key_type)));
        let leaf = pki.issue("1h");
        assert!(root.is_signed_by(&root) && leaf.is_signed_by(&root));
        assert_eq!(pki.ocsp(&leaf), ocsp::Status::Good);
        pki.revoke(&leaf);
        let crl = pki.crl("crl");
        assert!(crl.is_signed_by(&root) && lists(&crl, &leaf));
        let key = pki.get("key/default");
        assert_eq!([&key["key_type"], &key["managed_key_name"]], [key_type.name(), "hsm"]);
    }
}

#[test]
fn a_key_that_is_tied_to_one_algorithm_signs_with_it() {
    let only = Algorithm::RsaPss(Hash::Sha256);
    let device = MemoryDevice::empty(Some(KeyType::Rsa(2048)), Some(only));
    device.replace_key();
    let (mut pki, root) = mount(&device);
    assert!(pki.issue("1h").is_signed_by(&root) && pki.crl("crl").is_signed_by(&root));
    assert_eq!(pki.get("issuer/hsm")["revocation_signature_algorithm"], "SHA256WithRSAPSS");
    pki.role("big", json!({"allow_any_name": true, "signature_bits": 512}));
    pki.warns("issue/big", json!({"common_name": "a.test"}), "signs only with RSA-PSS and SHA-256");
}

#[test]
fn an_acme_order_is_signed_on_the_device() {
    let (mut pki, root) = mount(&p256());
    let pki = &mut pki;
    pki.post("config/cluster", json!({"path": BASE}));
    pki.post("config/acme", json!({"enabled": true}));
    let client = Client::registered(pki);
    let order = client.order(pki, "a.test");
    client.solve(pki, &order, "http-01", <[u8]>::to_vec);
    let request = json!({"csr": encode(csr_der(&new_key(), &json!({"alt_names": "a.test"})))});
    let done = client.post(pki, text(&order["finalize"]), request);
    let chain = client.post(pki, text(&done["certificate"]), Value::Null);
    let leaf = Certificate::from_pem(text(&chain)).unwrap();
    assert!(leaf.is_signed_by(&root));

    // Revoking needs neither the device nor the registration.
    pki.0.managed_keys.clear();
    assert_eq!(client.post(pki, "acme/revoke-cert", json!({"certificate": encode(&leaf.der)})), "");
}

#[test]
fn a_software_ca_moves_to_a_device_by_cross_signing() {
    let mut pki = Pki::new();
    let (old_root, old_leaf) = (certificate(&pki.get("cert/ca")), pki.issue("1h"));
    register(&mut pki, "hsm", &p256());
    let new = pki.post("root/rotate/kms", root_fields("hsm"));
    let request = pki
        .post("intermediate/cross-sign", json!({"key_ref": new["key_id"], "common_name": "hsm"}));
    let fields = json!({"csr": request["csr"], "use_csr_values": true, "ttl": "300d"});
    let cross = pki.post("issuer/root/sign-intermediate", fields);
    pki.post("issuers/import/cert", json!({"pem_bundle": cross["certificate"]}));
    pki.post("root/replace", json!({"default": "hsm"}));

    let issued = pki.post("issue/any", json!({"common_name": "a.test"}));
    let (leaf, cross) = (certificate(&issued), certificate(&cross));
    assert!(leaf.is_signed_by(&certificate(&new)));
    assert!(leaf.is_signed_by(&cross) && cross.is_signed_by(&old_root));
    pki.revoke(&old_leaf);
    assert!(lists(&pki.crl("issuer/root/crl/der"), &old_leaf));
}

#[test]
fn the_kms_routes_need_one_registered_asymmetric_key() {
    let (mut pki, name) = (Pki::new(), json!({"common_name": "a"}));
    register(&mut pki, "hsm", &p256());
    register(&mut pki, "aes", &MemoryDevice::with_key(None));
    for (fields, cause) in [
        (json!({}), "'managed_key_name' or 'managed_key_id' is required"),
        (json!({"managed_key_name": "hsm", "managed_key_id": "id-of-hsm"}), "only one"),
        (json!({"managed_key_name": "other"}), "no such managed key"),
        (json!({"managed_key_name": "aes"}), "symmetric"),
    ] {
        for path in ["root/generate/kms", "intermediate/generate/kms", "keys/generate/kms"] {
            pki.rejects(path, merged(name.clone(), fields.clone()), cause);
        }
    }
    let by_id = json!({"managed_key_id": "id-of-hsm", "key_name": "k"});
    let key = pki.post("keys/generate/kms", by_id.clone());
    let request = pki.post("intermediate/generate/kms", merged(name.clone(), by_id.clone()));
    assert_eq!(request["key_id"], key["key_id"]);
    assert_eq!(
        CertificateRequest::from_pem(text(&request["csr"])).unwrap().key_type,
        KeyType::P256
    );
    pki.warns("keys/generate/kms", merged(by_id, json!({"key_type": "rsa"})), "key_type");
    pki.warns(
        "keys/generate/internal",
        json!({"key_type": "ec", "managed_key_name": "hsm"}),
        "/kms",
    );

    let Claim::Hook(list) = pki.0.mount.engine.coverage().unwrap().managed_keys else { panic!() };
    let bound = list(&mut pki.0.mount.rows).unwrap();
    assert_eq!(
        Vec::from_iter(bound.iter().map(|it| (&*it.object, &*it.binding.name))),
        [("key/k", "hsm")]
    );
}

#[test]
fn while_the_device_is_unavailable_revocations_are_recorded_and_the_last_crl_is_served() {
    let device = p256();
    let (mut pki, root) = mount(&device);
    let [first, second] = [pki.issue("300d"), pki.issue("300d")];
    pki.revoke(&first);
    settle(&mut pki);
    let last = pki.raw(Operation::Read, "crl", b"").body;

    remove(&device);
    forget(&mut pki);
    let error = block_on(pki.0.write("issue/any", &json!({"common_name": "a.test"}))).unwrap_err();
    assert_eq!(
        (error.code, &*error.message),
        (ErrorCode::Unavailable, "managed key \"hsm\": the token is removed")
    );
    pki.warns(
        "revoke",
        json!({"serial_number": second.serial.to_string()}),
        "available again: hsm",
    );
    // The second wait passes the rotation of the CRL.
    for seconds in [HOUR, 3 * DAY] {
        assert!(!block_on(pki.0.advance(Duration::from_secs(seconds))).is_empty());
        forget(&mut pki);
        assert_eq!(pki.raw(Operation::Read, "crl", b"").body, last);
    }
    let status = &pki.get("crl/status")["crls"][0];
    assert_eq!(status["next_update"], pki.crl("crl").next_update.unwrap());
    assert_eq!(status["is_key_available"], false);
    let request = ocsp::request(&second, &root).unwrap();
    assert_eq!(*pki.raw(Operation::Write, "ocsp", &request).body, [0x30, 3, 0x0a, 1, 3]);
    // No delta CRL is stored unless it is enabled, and an anonymous caller learns no cause.
    let error = block_on(pki.0.raw(Operation::Read, "crl/delta", b"")).unwrap_err();
    assert!(error.code == ErrorCode::Unavailable && !error.message.contains("token"), "{error}");

    device.set(Presence::Present);
    settle(&mut pki);
    forget(&mut pki);
    let (calls, crl) = (device.calls(), pki.crl("crl"));
    assert!(lists(&crl, &first) && lists(&crl, &second) && crl.is_signed_by(&root));
    assert_eq!(device.calls(), calls, "a stored CRL needs no signature");
}

#[test]
fn a_rotation_checks_the_device() {
    let device = p256();
    let (mut pki, _) = mount(&device);
    let mut rotate = || {
        let response =
            block_on(pki.0.respond(Operation::Read, "crl/rotate", &Value::Null)).unwrap();
        let data: Value = serde_json::from_slice(&response.data.unwrap()).unwrap();
        assert_eq!(data["success"], response.warnings.is_empty());
        response.warnings
    };
    remove(&device);
    assert!(rotate()[0].contains("the last signed CRL is served"));
    device.set(Presence::Present);
    assert!(rotate().is_empty());
}

#[test]
fn a_swapped_key_signs_nothing() {
    let device = p256();
    let (mut pki, root) = mount(&device);
    let (leaf, rows) = (pki.issue("1h"), pki.rows("certs/"));
    device.replace_key();
    let body = json!({"common_name": "a", "csr": csr(&json!({"common_name": "a"}))});
    for path in ["issue/any", "sign-verbatim", "root/sign-intermediate", "root/generate/existing"] {
        let error = block_on(pki.0.write(path, &body)).unwrap_err();
        assert!(error.message.contains("is not the one that was pinned"), "{path}: {error}");
    }
    assert_eq!(pki.rows("certs/"), rows);
    pki.revoke(&leaf);
    assert!(pki.crl("crl").is_signed_by(&root));
}

#[test]
fn a_key_that_is_unavailable_does_not_hold_up_the_crl_of_another() {
    let (unavailable, present) = (p256(), p256());
    let (mut pki, _) = mount(&unavailable);
    register(&mut pki, "other", &present);
    pki.post("root/generate/kms", root_fields("other"));
    let leaf = certificate(&pki.post("issuer/other/issue/any", json!({"common_name": "a.test"})));
    remove(&unavailable);
    pki.revoke(&leaf);
    for _ in 0..4 {
        block_on(pki.0.advance(Duration::from_secs(5)));
    }
    remove(&present);
    forget(&mut pki);
    assert!(lists(&pki.crl("issuer/other/crl/der"), &leaf));
}

/// Writes revocations of the default issuer without their certificates.
fn add_revocations(pki: &mut Pki, root: &Certificate, shards: u8, each: u32) {
    let hash = Hash::Sha256.digest(&[root.subject.as_bytes(), root.public_key.as_bytes()].concat());
    let authority = u64::from_be_bytes(*hash.first_chunk().expect("32 bytes"));
    for shard in 0..shards {
        let mut row = Vec::new();
        for index in 0..each {
            let (serial, mut entry) =
                ([&[0x40; 15][..], &index.to_be_bytes(), &[shard]].concat(), Vec::new());
            bytes::encode(1, &serial, &mut entry);
            fixed64::encode(2, &authority, &mut entry);
            uint64::encode(3, &(pki.now() * 1000), &mut entry);
            bytes::encode(1, &entry, &mut row);
        }
        pki.0.mount.rows.rows.insert(format!("revoked/{shard:02x}"), row.into());
    }
}

#[test]
fn a_large_crl_is_stored_in_parts_and_replaced_only_when_it_is_complete() {
    let device = p256();
    let (mut pki, root) = mount(&device);
    add_revocations(&mut pki, &root, 2, 7000);
    pki.get("crl/rotate");
    pki.advance(0);
    // A new leader has other signed bytes, so it must not continue with the stored part.
    forget(&mut pki);
    remove(&device);
    assert!(pki.crl("crl").entries.is_empty());
    device.set(Presence::Present);
    settle(&mut pki);
    assert_eq!(pki.rows("published/parts/"), 2);
    remove(&device);
    forget(&mut pki);
    let crl = pki.crl("crl");
    assert!(crl.entries.len() == 14_000 && crl.is_signed_by(&root));
}

#[test]
fn a_node_that_leads_again_keeps_the_newer_crl_of_another_leader() {
    let device = p256();
    let (mut pki, _) = mount(&device);
    let [first, second, third] = [(); 3].map(|()| pki.issue("1h"));
    pki.revoke(&first);
    pki.advance(5);
    let cache_of_first_leader = std::mem::take(&mut pki.0.services.cache);
    pki.revoke(&second);
    settle(&mut pki);
    pki.0.services.cache = cache_of_first_leader;
    remove(&device);
    pki.revoke(&third);
    block_on(pki.0.advance(Duration::from_secs(5)));
    forget(&mut pki);
    assert!(lists(&pki.crl("crl"), &second));
}

#[test]
fn an_algorithm_that_the_device_would_not_use_is_refused() {
    let device = MemoryDevice::empty(Some(KeyType::P256), Some(Algorithm::Ecdsa(Hash::Sha256)));
    device.replace_key();
    let (mut pki, _) = mount(&device);
    let body = |name| json!({"issuer_name": "hsm", "revocation_signature_algorithm": name});
    pki.rejects("issuer/hsm", body("ECDSAWithSHA384"), "the device signs only with");
    pki.post("issuer/hsm", body("ECDSAWithSHA256"));
}

#[test]
fn the_private_key_of_a_managed_key_is_not_imported() {
    let device = p256();
    let (mut pki, _) = mount(&device);
    let pem = conclave_x509::pem::encode("PRIVATE KEY", &device.pkcs8());
    pki.rejects("keys/import", json!({"pem_bundle": pem}), "is this key on a device");
}

#[test]
fn only_a_mount_with_managed_keys_stores_crls() {
    let mut pki = Pki::new();
    let leaf = pki.issue("1h");
    pki.revoke(&leaf);
    settle(&mut pki);
    assert_eq!(pki.rows("published/"), 0);

    let (mut pki, _) = mount(&p256());
    pki.post("config/crl", json!({"auto_rebuild": true, "enable_delta": true}));
    settle(&mut pki);
    assert_eq!(pki.rows("published/heads/"), 2);
    pki.call(Operation::Delete, "root", Value::Null);
    settle(&mut pki);
    assert_eq!(pki.rows("published/"), 0);
}

#[test]
fn a_mount_with_a_managed_key_in_its_first_format_opens() {
    // Never regenerate this file.
    let rows: Value = serde_json::from_str(include_str!("managed_mount.json")).unwrap();
    let mut pki = Pki::empty();
    for (row, value) in rows.as_object().unwrap() {
        pki.0.mount.rows.rows.insert(row.clone(), hex::decode(text(value)).unwrap().into());
    }
    assert_eq!(pki.get("key/default")["managed_key_id"], "id-of-hsm");
    let (root, crl) = (certificate(&pki.get("cert/ca")), pki.crl("crl"));
    assert!(crl.is_signed_by(&root));
    assert_eq!(pki.get("crl/status")["crls"][0]["next_update"], crl.next_update.unwrap());
}
