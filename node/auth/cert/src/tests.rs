//! The method through its API, with certificates, CRLs and OCSP responses made here.

mod crls;
mod paths;
#[path = "../../../lib/x509/tests/paths/table.rs"]
mod table;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_mount::testing::{Harness, START_MS, block_on};
use conclave_mount::{
    EngineError, ErrorCode, Login, Network, Offline, Operation, Router, TlsOptions,
};
use conclave_x509::extension;
use conclave_x509::ocsp::{self, Answer, CertId, Status};
use conclave_x509::{
    AltNames, Certificate, CertificateTemplate, CrlEntry, CrlTemplate, Extension, KeyType, Name,
    Oid, PrivateKey, Serial, Signer, oid, pem,
};
use futures::future::BoxFuture;
use prost::Message;
use serde_json::{Value, json};
use table::{SEQUENCE, directory_name, encode};

const NOW: u64 = START_MS / 1000;

struct Party {
    key: PrivateKey,
    certificate: Certificate,
}

fn template(name: &str, key: &PrivateKey, extensions: Vec<Extension>) -> CertificateTemplate {
    CertificateTemplate::new(
        Serial::new(name.as_bytes()),
        Name::new([(oid::COMMON_NAME, &[name.to_owned()][..])]).unwrap(),
        NOW..=NOW + 86_400,
        key.public_key().clone(),
        extensions,
    )
}

impl Party {
    fn new(name: &str, issuer: Option<&Self>, extensions: Vec<Extension>) -> Self {
        let key = PrivateKey::generate(KeyType::P256).unwrap();
        let template = template(name, &key, extensions);
        let own = Signer {
            name: &template.subject.clone(),
            key: &key,
            algorithm: key.key_type().algorithm(),
        };
        let certificate = template.sign(&issuer.map_or(own, |issuer| issuer.signer())).unwrap();
        Self { key, certificate }
    }

    fn ca(name: &str, issuer: Option<&Self>) -> Self {
        Self::new(name, issuer, vec![extension::basic_constraints(true, None).unwrap()])
    }

    fn issue(&self, name: &str) -> Self {
        let names = AltNames { dns: vec![name.into()], ..AltNames::default() };
        let names = names.to_extension(&self.certificate.subject).unwrap().unwrap();
        let team =
            extension::raw(Oid::new_unwrap("1.2.3.4"), false, b"\x0c\x03ops".to_vec()).unwrap();
        Self::new(name, Some(self), vec![names, team])
    }

    fn signer(&self) -> Signer<'_> {
        Signer {
            name: &self.certificate.subject,
            key: &self.key,
            algorithm: self.key.key_type().algorithm(),
        }
    }

    fn crl(&self, revoked: &str) -> Vec<u8> {
        self.crl_on_base(revoked, None)
    }

    fn crl_on_base(&self, revoked: &str, base_number: Option<u64>) -> Vec<u8> {
        let entry = CrlEntry {
            serial: Serial::new(revoked.as_bytes()),
            revoked_at: NOW,
            extensions: Vec::new(),
        };
        let crl = CrlTemplate {
            number: 1,
            base_number,
            this_update: NOW,
            next_update: NOW + 60,
            extensions: Vec::new(),
        };
        crl.sign([entry], &self.signer()).unwrap()
    }
}

/// Responds to every request with this body.
struct Serves(Vec<u8>);

impl Network for Serves {
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<Vec<SocketAddr>, EngineError>> {
        Offline.resolve(host, port)
    }

    fn http<'a>(
        &'a self,
        _: http::Request<Bytes>,
        _: &'a TlsOptions,
    ) -> BoxFuture<'a, Result<http::Response<Bytes>, EngineError>> {
        Box::pin(async { Ok(http::Response::new(self.0.clone().into())) })
    }
}

fn trusting(parties: &[&Party], mut role: Value) -> Harness<Router> {
    let mut mount = Harness::new(crate::auth());
    let text: String = parties.iter().map(|party| party.certificate.to_pem()).collect();
    role["certificate"] = text.replace('\n', "\r\n").into();
    block_on(mount.write("certs/Web", &role)).unwrap();
    mount
}

fn login(mount: &mut Harness<Router>, chain: &[&Party]) -> Result<Login, String> {
    mount.client.certificates = chain.iter().map(|party| party.certificate.der.clone()).collect();
    let response = block_on(mount.respond(Operation::Write, "login", &Value::Null));
    response.map(|response| *response.login.unwrap()).map_err(|error| error.message)
}

fn warnings(mount: &mut Harness<Router>, path: &str, body: &Value) -> Vec<String> {
    block_on(mount.respond(Operation::Write, path, body)).unwrap().warnings
}

#[test]
fn pem_blocks_and_settings_without_effect_are_named() {
    let root = Party::ca("root", None);
    let mut mount = trusting(&[&root], json!({}));
    let [ca, leaf] = [&root, &root.issue("a")].map(|party| party.certificate.to_pem());
    let crl = pem::encode("X509 CRL", &root.crl("a"));
    for (path, body, expected) in [
        ("certs/r", json!({"certificate": ca.clone() + &crl}), "'certificate': 2 (X509 CRL)"),
        ("certs/r", json!({"certificate": leaf + &ca}), "does not trust \"CN=root\""),
        ("certs/web", json!({"ocsp_ca_certificates": crl + &ca}), "1 (X509 CRL)"),
        ("config", json!({"ocsp_cache_size": 9, "role_cache_size": 0}), "'ocsp_cache_size' has no"),
    ] {
        let warnings = warnings(&mut mount, path, &body);
        assert!(warnings.len() == 1 && warnings[0].contains(expected), "{warnings:?}");
    }
    assert!(warnings(&mut mount, "certs/r", &json!({"certificate": ca.repeat(2)})).is_empty());
}

#[test]
fn the_work_of_a_login_is_bounded() {
    let root = Party::ca("root", None);
    let leaf = root.issue("a.test");
    for (name, is_refused) in [("other", false), ("root", true)] {
        let others = Vec::from_iter((0..100).map(|_| Party::ca(name, None)));
        let mut mount = trusting(&Vec::from_iter(others.iter().chain([&root])), json!({}));
        let error = login(&mut mount, &[&leaf]).err();
        assert_eq!(error.map(|error| error.contains("more than 100")), is_refused.then_some(true));
    }
    let large = Party::new(
        "b.test",
        Some(&root),
        vec![extension::raw(Oid::new_unwrap("1.2.3.5"), false, vec![0; 20_000]).unwrap()],
    );
    let mut mount = trusting(&[&root], json!({"allowed_names": vec!["*.test"; 15_000]}));
    assert!(login(&mut mount, &[&leaf]).is_ok());
    assert!(login(&mut mount, &[&large]).err().unwrap().contains("too costly"));
}

#[test]
fn only_a_current_chain_of_cas_is_trusted() {
    let root = Party::ca("root", None);
    let sub = Party::ca("sub", Some(&root));
    let leaf = sub.issue("a.test");
    let mut mount = trusting(&[&root], json!({"allowed_metadata_extensions": "1.2.3.4"}));
    let granted = login(&mut mount, &[&leaf, &root, &sub]).unwrap();
    assert_eq!(
        [&granted.alias, &granted.display_name, &granted.metadata["1-2-3-4"]],
        ["a.test", "web", "ops"]
    );
    let other = Party::ca("root", None);
    let server = Party::new(
        "s",
        Some(&root),
        Vec::from_iter(extension::extended_key_usage(vec![oid::SERVER_AUTH]).unwrap()),
    );
    for chain in [
        &[&leaf][..],
        &[],
        &[&leaf.issue("b"), &leaf, &sub],
        &[&other.issue("b"), &other],
        &[&server],
    ] {
        assert!(login(&mut mount, chain).is_err());
    }
    mount.set_time(START_MS + 86_401_000);
    assert!(login(&mut mount, &[&leaf, &sub]).unwrap_err().contains("expired"));
    assert_eq!(mount.undocumented_fields(), [""; 0]);
}

#[test]
fn a_pinned_certificate_admits_only_itself() {
    let root = Party::ca("root", None);
    let mut leaf = root.issue("a");
    let mut mount = trusting(&[&root, &leaf], json!({}));
    assert!(login(&mut mount, &[&leaf]).is_ok());
    assert!(login(&mut mount, &[&root.issue("a")]).is_err(), "same serial and issuer, another key");
    let mut renamed = template("victim", &leaf.key, Vec::new());
    renamed.serial = leaf.certificate.serial.clone();
    leaf.certificate = renamed.sign(&leaf.signer()).unwrap();
    assert!(login(&mut mount, &[&leaf]).is_err(), "same key, another name");
}

#[test]
fn every_constraint_is_applied() {
    let root = Party::ca("root", None);
    let leaf = root.issue("a.test");
    for (field, met, unmet) in [
        ("allowed_names", "a.*", "b.*"),
        ("allowed_common_names", "b,a.test", "a"),
        ("allowed_dns_sans", "*.test", "*.example"),
        ("allowed_email_sans", "", "*"),
        ("allowed_uri_sans", "", "*"),
        ("allowed_organizations", "", "*"),
        ("allowed_organizational_units", "", "*"),
        ("required_extensions", "1.2.3.4:o*,hex:1.2.3.4:0C03*", "1.2.3.4:ops,1.2.3.5:*"),
    ] {
        let verdicts = [met, unmet]
            .map(|value| login(&mut trusting(&[&root], json!({field: value})), &[&leaf]).is_ok());
        assert_eq!(verdicts, [true, false], "{field}");
    }
}

#[test]
fn without_a_common_name_the_alias_is_a_name_that_the_role_lists() {
    let root = Party::ca("root", None);
    let (mut leaf, subject) = (root.issue("a"), Name::new([]).unwrap());
    let uris = vec!["spiffe://b.test/admin".into(), "spiffe://a.test/web".into()];
    let names = AltNames { dns: vec!["a.test".into()], uris, ..AltNames::default() };
    let extensions = Vec::from_iter(names.to_extension(&subject).unwrap());
    let mut unnamed = template("a", &leaf.key, extensions);
    unnamed.subject = subject;
    leaf.certificate = unnamed.sign(&root.signer()).unwrap();
    let alias = |role| login(&mut trusting(&[&root], role), &[&leaf]).map(|login| login.alias);
    let by_uri = json!({"allowed_uri_sans": "spiffe://a.test/*"});
    assert_eq!(alias(by_uri).unwrap(), "spiffe://a.test/web");
    assert_eq!(alias(json!({"allowed_dns_sans": "*.test"})).unwrap(), "a.test");
    assert!(alias(json!({})).unwrap_err().contains("no common name"));
}

#[test]
fn a_renewal_needs_the_same_unrevoked_certificate() {
    let root = Party::ca("root", None);
    let mut mount = trusting(&[&root], json!({}));
    let granted = login(&mut mount, &[&root.issue("a")]).unwrap();
    block_on(mount.renew_login(&granted)).unwrap();
    let body = |der: &[u8]| json!({"crl": pem::encode("X509 CRL", der)});
    block_on(mount.write("crls/c", &body(&root.crl("a")))).unwrap();
    assert!(block_on(mount.write("crls/c", &body(&root.crl("b")[..70]))).is_err());
    assert!(block_on(mount.renew_login(&granted)).unwrap_err().message.contains("revoked"));
    mount.client.certificates = vec![root.issue("b").certificate.der];
    assert_eq!(
        block_on(mount.renew_login(&granted)).unwrap_err().code,
        ErrorCode::PermissionDenied
    );
    block_on(mount.write("config", &json!({"disable_binding": true}))).unwrap();
    block_on(mount.renew_login(&granted)).unwrap();
}

#[test]
fn an_imported_token_is_bound_to_the_certificate_in_its_metadata() {
    let root = Party::ca("root", None);
    let mut mount = trusting(&[&root], json!({}));
    let granted = login(&mut mount, &[&root.issue("a")]).unwrap();
    mount.login.private = Bytes::new();
    block_on(mount.renew_login(&granted)).unwrap();
    mount.client.certificates = vec![root.issue("b").certificate.der];
    let refusal = block_on(mount.renew_login(&granted)).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::PermissionDenied);
}

#[test]
fn a_crl_url_is_refreshed_only_with_lists_that_the_issuer_signed() {
    let root = Party::ca("root", None);
    let sub = Party::ca("sub", Some(&root));
    let (mut mount, leaf) = (trusting(&[&root], json!({})), sub.issue("a"));
    mount.services.network = Arc::new(Serves(root.crl("x")));
    block_on(mount.write("crls/c", &json!({"url": "http://127.0.0.1/crl"}))).unwrap();
    assert!(login(&mut mount, &[&leaf, &sub]).is_ok());
    for (crl, failures) in [
        (root.crl("sub"), 0),
        (root.crl_on_base("x", Some(1)), 1),
        (Party::ca("root", None).crl("x"), 1),
        (sub.crl("x"), 1),
    ] {
        mount.services.network = Arc::new(Serves(crl));
        assert_eq!(block_on(mount.advance(Duration::from_secs(60))).len(), failures);
        assert!(login(&mut mount, &[&leaf, &sub]).unwrap_err().contains("revoked"));
    }
}

#[test]
fn only_a_fresh_signed_ocsp_response_about_the_certificate_counts() {
    let root = Party::ca("root", None);
    let respond = |signer: &Party, serial: &str, answer| -> Arc<dyn Network> {
        let id = CertId::new(&Serial::new(serial.as_bytes()), &root.certificate).unwrap();
        Arc::new(Serves(ocsp::respond(&[(id, answer)], None, &signer.signer()).unwrap()))
    };
    // Whether a role that fails closed, and one that fails open, accepts the login.
    let verdicts =
        |network: Arc<dyn Network>| {
            [false, true].map(|fails_open| {
        let mut mount = trusting(&[&root], json!({
            "ocsp_enabled": true, "ocsp_fail_open": fails_open, "ocsp_max_retries": 1,
            "ocsp_servers_override": "http://127.0.0.1/", "ocsp_this_update_max_age": 60,
        }));
        mount.services.network = network.clone();
        login(&mut mount, &[&root.issue("a")]).is_ok()
    })
        };
    let good = Answer { status: Status::Good, this_update: NOW - 9, next_update: None };
    assert_eq!(verdicts(respond(&root, "a", good)), [true, true]);
    for next_update in [None, Some(NOW - 1)] {
        let revoked = Answer { status: Status::Revoked(NOW), next_update, ..good };
        assert_eq!(verdicts(respond(&root, "a", revoked)), [false, false]);
    }
    for unusable in [
        respond(&Party::ca("root", None), "a", good),
        respond(&root, "b", good),
        respond(&root, "a", Answer { next_update: Some(NOW - 1), ..good }),
        respond(&root, "a", Answer { this_update: NOW - 61, ..good }),
        respond(&root, "a", Answer { status: Status::Unknown, ..good }),
        Arc::new(Serves(ocsp::UNAUTHORIZED.to_vec())),
        Arc::new(Offline),
    ] {
        assert_eq!(verdicts(unusable), [false, true]);
    }
}

#[test]
fn golden_layouts() {
    let config = json!({"disable_binding": true, "enable_identity_alias_metadata": false, "role_cache_size": 5});
    let config: crate::config::Config = serde_json::from_value(config).unwrap();
    assert_eq!(hex::encode(config.encode_to_vec()), "080110002805");
    let stored = "1a01432201442a01453201463a01474201484a014952014a5a014b62014c6a014d72030a014e78\
        01820101508a010151900101980101a00114a80115";
    let role = crate::roles::RoleRecord::decode(&*hex::decode(stored).unwrap()).unwrap();
    assert_eq!(
        json!(role),
        serde_json::from_str::<Value>(include_str!("golden_role.json")).unwrap()
    );
}
