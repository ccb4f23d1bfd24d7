//! What an import reports, and when an imported CA may issue.

use conclave_mount::testing::block_on;
use conclave_mount::{ErrorCode, Operation};
use conclave_x509::extension::{self, Subtrees};
use conclave_x509::{
    AltNames, CertificateTemplate, Extension, Name, PrivateKey, Serial, Signer, oid, pem,
};
use serde_json::{Value, json};

use crate::support::{DAY, Pki, certificate, csr, new_key};

struct Ca {
    name: Name,
    key: PrivateKey,
    pem: String,
}

impl Ca {
    /// Valid for a day.
    fn new(name: &str, parent: Option<&Self>, length: Option<u64>, more: &[Extension]) -> Self {
        let name = Name::new([(oid::COMMON_NAME, &[name.to_owned()][..])]).expect("a name");
        let (key, now) = (new_key(), conclave_mount::testing::START_MS / 1000);
        let template = CertificateTemplate::new(
            Serial::new(&[1]),
            name.clone(),
            now..=now + DAY,
            key.public_key().clone(),
            [&[extension::ca(length).expect("an extension")], more].concat(),
        );
        let (issuer, signing_key) = parent.map_or((&name, &key), |ca| (&ca.name, &ca.key));
        let signer =
            Signer { name: issuer, key: signing_key, algorithm: key.key_type().algorithm() };
        Self { pem: template.sign(&signer).expect("a certificate").to_pem(), name, key }
    }

    /// With its key and the certificates `above` it.
    fn bundle(&self, above: &[&Self]) -> Value {
        let key = pem::encode("PRIVATE KEY", &self.key.pkcs8().expect("a key"));
        let certificates = String::from_iter(above.iter().map(|ca| &*ca.pem));
        json!({"pem_bundle": key + &self.pem + &certificates})
    }
}

fn mount() -> Pki {
    let mut pki = Pki::empty();
    pki.role("any", json!({"allow_any_name": true}));
    pki
}

fn leaf() -> Value {
    json!({"common_name": "a.test"})
}

fn disable(pki: &mut Pki, check: &str) {
    assert_eq!(pki.call(Operation::Patch, "issuer/default", json!({check: true}))[check], true);
}

#[test]
fn a_ca_below_a_path_length_of_zero_is_reported_and_does_not_issue() {
    let (mut pki, root) = (mount(), Ca::new("root", None, Some(0), &[]));
    let ca = Ca::new("ca", Some(&root), None, &[]);
    pki.post("keys/import", ca.bundle(&[]));
    let signed = json!({"certificate": ca.pem + &root.pem});
    pki.warns("intermediate/set-signed", signed, "exceeds the path length of CN=root");
    pki.rejects("issue/any", leaf(), "path length of CN=root");
    disable(&mut pki, "disable_path_length_checks");
    assert_eq!(pki.warnings("issue/any", leaf()), "");
}

#[test]
fn a_purpose_or_policy_that_the_chain_rules_out_gets_a_warning() {
    let (mut pki, root) = (mount(), Ca::new("root", None, None, &[]));
    let limits = [
        extension::extended_key_usage(vec![oid::SERVER_AUTH]).unwrap().unwrap(),
        extension::raw(oid::POLICY_CONSTRAINTS, true, vec![0x30, 3, 0x80, 1, 0]).unwrap(),
    ];
    pki.post("config/ca", Ca::new("ca", Some(&root), None, &limits).bundle(&[&root]));
    pki.warns("issue/any", leaf(), "1.3.6.1.5.5.7.3.2, which CN=ca lacks");
    pki.warns("issue/any", leaf(), "CN=ca requires a certificate policy");
    let role = json!({"allow_any_name": true, "client_flag": false, "policy_identifiers": "1.2.3"});
    pki.role("any", role);
    assert_eq!(pki.warnings("issue/any", leaf()), "");
}

#[test]
fn the_path_length_of_a_ca_further_up_stops_new_cas() {
    let (mut pki, root) = (mount(), Ca::new("root", None, Some(1), &[]));
    assert_eq!(
        pki.warnings("config/ca", Ca::new("ca", Some(&root), None, &[]).bundle(&[&root])),
        ""
    );
    pki.issue("1h");
    pki.rejects("root/sign-intermediate", json!({"csr": csr(&leaf())}), "CN=root leaves");
}

#[test]
fn a_path_length_may_exceed_a_byte() {
    let mut pki = mount();
    pki.post("config/ca", Ca::new("root", None, Some(2_147_483_647), &[]).bundle(&[]));
    let signed = pki.post("root/sign-intermediate", json!({"csr": csr(&leaf())}));
    assert_eq!(certificate(&signed).max_path_length(), Some(2_147_483_646));
}

#[test]
fn a_ca_without_cert_sign_is_reported_and_does_not_issue() {
    let (mut pki, usage) = (mount(), extension::key_usage(extension::CRL_SIGN).unwrap());
    pki.warns("config/ca", Ca::new("root", None, None, usage.as_slice()).bundle(&[]), "CertSign");
    pki.rejects("issue/any", leaf(), "CertSign");
}

#[test]
fn a_ca_outside_its_parents_name_constraints_is_reported_and_does_not_issue() {
    let permitted = Subtrees { dns: vec!["a.test".into()], ..Subtrees::default() };
    let constraints = extension::name_constraints(permitted, Subtrees::default()).unwrap();
    let (mut pki, root) = (mount(), Ca::new("root", None, None, constraints.as_slice()));
    let names = AltNames { dns: vec!["b.test".into()], ..AltNames::default() };
    let ca = Ca::new("ca", Some(&root), None, names.to_extension(&root.name).unwrap().as_slice());
    pki.warns("config/ca", ca.bundle(&[&root]), "b.test");
    pki.rejects("issue/any", leaf(), "b.test");
    disable(&mut pki, "disable_name_constraint_checks");
    pki.post("issue/any", json!({"common_name": "c.test"}));
}

#[test]
fn an_unknown_critical_extension_is_reported_until_the_check_is_disabled() {
    let unknown = extension::raw("1.2.3.4".parse().unwrap(), true, vec![5, 0]).unwrap();
    let mut pki = mount();
    pki.warns("config/ca", Ca::new("root", None, None, &[unknown]).bundle(&[]), "1.2.3.4");
    pki.warns("issue/any", leaf(), "1.2.3.4");
    disable(&mut pki, "disable_critical_extension_checks");
    assert_eq!(pki.warnings("issue/any", leaf()), "");
}

#[test]
fn an_unrelated_ca_in_a_manual_chain_is_reported_until_the_check_is_disabled() {
    let mut pki = Pki::new();
    pki.root("other", json!({}));
    pki.warns("issuer/default", json!({"manual_chain": "self,other"}), "CN=other");
    pki.warns("issue/any", leaf(), "CN=other");
    disable(&mut pki, "disable_name_checks");
    assert_eq!(pki.warnings("issue/any", leaf()), "");
}

#[test]
fn an_import_names_what_it_cannot_use() {
    let (mut pki, root) = (mount(), Ca::new("root", None, None, &[]));
    pki.warns("intermediate/set-signed", json!({"certificate": root.pem}), "no key of this mount");
    pki.warns("config/ca", json!({"pem_bundle": root.pem.clone() + &csr(&leaf())}), "REQUEST");
    pki.warns("keys/import", root.bundle(&[]), "CERTIFICATE");
    let stranger = Ca::new("ca", Some(&Ca::new("root", None, None, &[])), None, &[]);
    pki.warns("config/ca", stranger.bundle(&[]), "the chain of CN=ca lacks CN=root");
    pki.advance(2 * DAY);
    pki.warns("config/ca", root.bundle(&[]), "(CN=root) expired");
}

#[test]
fn a_missing_issuer_key_or_crl_has_vaults_status_and_text() {
    let mut pki = mount();
    let imported = pki.post("config/ca", json!({"pem_bundle": Ca::new("a", None, None, &[]).pem}));
    let keyless = format!("issuer/{}/crl", imported["imported_issuers"][0].as_str().unwrap());
    let issuers = ["", "/pem", "/der", "/json", "/crl", "/crl/der", "/crl/delta/pem"]
        .map(|suffix| (format!("issuer/x{suffix}"), "unable to find PKI issuer for reference: x"));
    let crls = ["", "/pem"].map(|end| (format!("{keyless}{end}"), "unable to find CRL for issuer"));
    let key = ("key/x".to_owned(), "unable to find PKI key for reference: x");
    for (path, text) in issuers.into_iter().chain(crls).chain([key]) {
        let error = block_on(pki.0.call(Operation::Read, &path, &Value::Null)).unwrap_err();
        assert!(error.code == ErrorCode::Internal && error.message.contains(text), "{error:?}");
    }
}
