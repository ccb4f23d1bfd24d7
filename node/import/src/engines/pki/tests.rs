//! Records that the current Vault does not write: old, damaged, and those of OpenBao.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_x509::{
    Certificate, CertificateTemplate, Crl, Hash, KeyType, Name, PrivateKey, Serial, Signer,
};
use conclave_x509::{extension, oid, pem};
use serde_json::{Value, json};

use crate::testing::{Imported, Vault};

/// A CA whose certificates have no key identifiers.
struct Ca {
    key: PrivateKey,
    certificate: Certificate,
}

impl Ca {
    fn new(name: &str, parent: Option<&Self>) -> Self {
        let key = PrivateKey::generate(KeyType::P256).unwrap();
        let mut template = template(name, 1, &key);
        template.extensions.push(extension::basic_constraints(true, None).unwrap());
        let name = template.subject.clone();
        let own = Signer { name: &name, key: &key, algorithm: KeyType::P256.algorithm() };
        let certificate = template.sign(&parent.map_or(own, Self::signer)).unwrap();
        Self { key, certificate }
    }

    fn signer(&self) -> Signer<'_> {
        let algorithm = KeyType::P256.algorithm();
        Signer { name: &self.certificate.subject, key: &self.key, algorithm }
    }

    fn key_pem(&self) -> String {
        pem::encode("PRIVATE KEY", &self.key.pkcs8().unwrap())
    }

    fn bundle(&self) -> Value {
        let (certificate, key) = (self.certificate.to_pem(), self.key_pem());
        json!({"certificate": certificate, "private_key": key, "private_key_type": "ec"})
    }

    /// A revocation as releases before 0.7 stored it.
    fn revocation(&self, serial: u8) -> Value {
        let leaf = template("leaf", serial, &self.key).sign(&self.signer()).unwrap();
        json!({"certificate_bytes": STANDARD.encode(leaf.der), "revocation_time": 1_500_000_000})
    }
}

fn template(name: &str, serial: u8, key: &PrivateKey) -> CertificateTemplate {
    CertificateTemplate::new(
        Serial::new(&[0x10, serial]),
        Name::new([(oid::COMMON_NAME, &[name.to_owned()][..])]).unwrap(),
        0..=4_000_000_000,
        key.public_key().clone(),
        Vec::new(),
    )
}

fn import<const N: usize>(records: [(&str, Value); N]) -> Imported {
    let mut vault = Vault::default();
    let prefix = vault.mount("pki/", "pki");
    records.into_iter().for_each(|(key, value)| vault.put(&format!("{prefix}{key}"), value));
    vault.import()
}

fn crl(imported: &Imported, issuer: &str) -> Crl {
    let response = imported.read(&format!("pki/issuer/{issuer}/crl"));
    Crl::parse(response["crl"].as_str().unwrap().as_bytes()).unwrap()
}

fn listed(crl: &Crl) -> Vec<String> {
    let mut serials = Vec::from_iter(crl.entries.iter().map(|entry| entry.serial.to_string()));
    serials.sort();
    serials
}

#[test]
fn a_single_bundle_with_an_old_role_issues_and_keeps_its_revocations() {
    let root = Ca::new("root", None);
    let ca = Ca::new("issuing", Some(&root));
    let mut bundle = ca.bundle();
    bundle["issuing_ca"] = root.certificate.to_pem().into();
    let role = json!({
        "lease": "1h", "lease_max": "7200", "allowed_base_domain": "b.test", "allow_base_domain": true,
        "allowed_domains": "a.test", "key_usage": "DigitalSignature,KeyAgreement", "ou": "x,y",
        "key_type": "ec", "key_bits": 256, "allowed_domains_list": null,
    });
    let imported = import([
        ("config/ca_bundle", bundle),
        ("config/crl", json!({"expiry": "48h"})),
        ("config/auto-tidy", json!({"enabled": true, "tidy_cert_store": true, "safety_buffer": 0})),
        ("role/old", role),
        ("revoked/10:02", ca.revocation(2)),
    ]);
    assert_eq!(imported.findings(), [""; 0]);

    let role = imported.read("pki/roles/old");
    let expected = json!({
        "ttl": 3600, "max_ttl": 7200, "allowed_domains": ["a.test", "b.test"], "ou": ["x", "y"],
        "key_usage": ["DigitalSignature", "KeyAgreement"], "allow_bare_domains": true,
        "generate_lease": true, "allow_wildcard_certificates": true, "allow_localhost": false,
        "allow_ip_sans": false, "issuer_ref": "default",
    });
    expected.as_object().unwrap().iter().for_each(|(name, value)| assert_eq!(&role[name], value));
    let issued = imported.write("pki/issue/old", json!({"common_name": "b.test"})).unwrap();
    let chain = json!([ca.certificate.to_pem(), root.certificate.to_pem()]);
    assert_eq!(issued["data"]["ca_chain"], chain);
    assert_eq!(listed(&crl(&imported, "default")), ["10:02"]);
    assert_eq!(imported.read("pki/cert/10-02")["revocation_time"], 1_500_000_000);
}

#[test]
fn a_bundle_whose_issuer_was_deleted_after_its_migration_stays_deleted() {
    let ca = Ca::new("deleted", None);
    let hash = hex::encode(Hash::Sha256.digest(ca.certificate.to_pem().as_bytes()));
    let log = json!({"hash": hash, "migrationVersion": 2});
    let imported =
        import([("config/ca_bundle", ca.bundle()), ("config/legacyMigrationBundleLog", log)]);
    assert_eq!(imported.read("pki/config/issuers")["default"], "");
    assert_eq!(imported.read("pki/config/keys")["default"], "");
    assert_eq!(imported.findings(), [""; 0]);
}

#[test]
fn every_revocation_reaches_a_crl_with_a_higher_number() {
    let [first, second, deleted] = ["same", "same", "deleted"].map(|name| Ca::new(name, None));
    let issuer = |ca: &Ca| json!({"certificate": ca.certificate.to_pem(), "usage": 6});
    let damaged = json!({"certificate_bytes": "AAAA", "revocation_time": 1, "issuer_id": "b"});
    let imported = import([
        ("config/issuer/a", issuer(&first)),
        ("config/issuer/b", issuer(&second)),
        ("config/key/a", json!({"private_key": first.key_pem()})),
        ("config/key/b", json!({"private_key": second.key_pem()})),
        ("config/issuers", json!({"default": "a"})),
        ("crls/config", json!({"crl_number_map": {"x": 3, "y": 1_u64 << 62}})),
        ("revoked/10-02", first.revocation(2)),
        ("revoked/10:02", first.revocation(2)),
        ("revoked/10-03", second.revocation(3)),
        ("revoked/10-04", deleted.revocation(4)),
        ("revoked/10-05", damaged),
    ]);
    assert_eq!(listed(&crl(&imported, "a")), ["10:02", "10:04"]);
    assert_eq!(listed(&crl(&imported, "b")), ["10:03", "10:05"]);
    assert!(crl(&imported, "a").number() > Some(1 << 62));
    assert!(imported.read("pki/issuer/a")["usage"].as_str().unwrap().contains("ocsp-signing"));
    assert_eq!(imported.findings().len(), 2, "{:?}", imported.findings());
}

#[test]
fn no_other_issuer_replaces_a_default_that_is_not_imported() {
    let ca = Ca::new("other", None);
    let imported = import([
        ("config/issuer/a", json!({"certificate": "damaged", "usage": 14})),
        ("config/issuer/b", json!({"certificate": ca.certificate.to_pem(), "usage": 14})),
        ("config/key/a", json!({"private_key_type": "ManagedPrivateKey", "private_key": "x"})),
        ("config/key/b", json!({"private_key": ca.key_pem()})),
        ("config/issuers", json!({"default": "a"})),
    ]);
    assert_eq!(imported.read("pki/config/issuers")["default"], "");
    let findings = imported.findings().join("\n");
    assert!(findings.contains("pki/issuer/a: ") && findings.contains("pki/key/a: "));
    assert!(findings.contains("`conclave write pki/keys/generate/kms managed_key_name=NAME`"));
}

#[test]
fn the_restrictions_of_openbao_are_kept_or_their_role_is_left_out() {
    let networks = json!([{"IP": "10.0.0.0", "Mask": "/wAAAA=="}]);
    let key = json!({"kty": "OKP", "crv": "Ed25519", "x": "A".repeat(43)}).to_string();
    let account = json!({
        "status": "deactivated", "jwk": STANDARD.encode(key), "acme-directory": "roles/a/acme/",
        "eab": {"key-type": "hs"},
    });
    let acme = json!({"enabled": true, "allowed_issuers=": ["gone"], "allowed_roles": ["gone"]});
    let imported = import([
        ("config/ca_bundle", Ca::new("root", None).bundle()),
        ("role/a", json!({"key_type": "ec", "allowed_ip_sans_cidr": networks})),
        ("role/b", json!({"key_type": "ec", "not_after_bound": "forbid"})),
        ("config/acme", acme),
        ("acme/accounts/id", account),
    ]);
    assert_eq!(imported.read("pki/roles/a")["allowed_ip_sans_cidr"], json!(["10.0.0.0/8"]));
    assert_eq!(imported.read("pki/config/acme")["allowed_issuers"], json!(["gone"]));
    let account = imported.read("pki/acme/mgmt/account/keyid/id");
    assert_eq!([&account["status"], &account["eab"]["eab_id"]], ["deactivated", "unknown"]);
    assert!(imported.findings().is_empty(), "{:?}", imported.findings());
    assert_eq!(imported.read("pki/roles/a")["not_after_bound"], "permit");
    assert_eq!(imported.read("pki/roles/b")["not_after_bound"], "forbid");
}

#[test]
fn a_certificate_near_vaults_size_limit_is_stored_and_stays_revoked() {
    let ca = Ca::new("root", None);
    let mut large = template("large", 2, &ca.key);
    let padding = extension::raw("1.2.3.4".parse().unwrap(), false, vec![0; 750_000]);
    large.extensions.push(padding.unwrap());
    let large = large.sign(&ca.signer()).unwrap();
    let revocation =
        json!({"certificate_bytes": STANDARD.encode(&large.der), "revocation_time": 1});
    let imported = import([("config/ca_bundle", ca.bundle()), ("revoked/10-02", revocation)]);
    assert_eq!(imported.findings(), [""; 0]);
    let stored = imported.read("pki/cert/10-02")["certificate"].take();
    assert!(Certificate::from_pem(stored.as_str().unwrap()).unwrap().der == large.der);
    assert_eq!(listed(&crl(&imported, "default")), ["10:02"]);
}
