//! Bounds on chain building, templates and allow-lists.

use conclave_mount::Operation;
use conclave_x509::{CertificateTemplate, Name, PrivateKey, Serial, Signer, extension, oid};
use prost::Message;
use serde_json::{Value, json};

use crate::support::{DAY, Pki, new_key, text};

/// A CA certificate without key identifiers.
fn ca(serial: u32, (subject, key): (&str, &PrivateKey), signer: (&str, &PrivateKey)) -> String {
    let name =
        |text: &str| Name::new([(oid::COMMON_NAME, &[text.to_owned()][..])]).expect("a name");
    let now = conclave_mount::testing::START_MS / 1000;
    let template = CertificateTemplate::new(
        Serial::new(&(serial + 1).to_be_bytes()),
        name(subject),
        now..=now + DAY,
        key.public_key().clone(),
        vec![extension::basic_constraints(true, None).expect("an extension")],
    );
    let (name, key) = (&name(signer.0), signer.1);
    let signed = template.sign(&Signer { name, key, algorithm: key.key_type().algorithm() });
    signed.expect("a certificate").to_pem() + "\n"
}

fn bundle(count: u32, make: impl Fn(u32, &PrivateKey) -> String) -> Value {
    json!({"pem_bundle": String::from_iter((0..count).map(|serial| make(serial, &new_key())))})
}

fn import(pki: &mut Pki, bundle: Value) -> String {
    format!("issuer/{}", text(&pki.post(IMPORT, bundle)["imported_issuers"][0]))
}

fn chain_length(pki: &mut Pki, issuer: &str) -> usize {
    pki.get(issuer)["ca_chain"].as_array().expect("a chain").len()
}

/// The stored issuers, with the field that records who signed each.
#[derive(Message)]
struct Catalog {
    #[prost(message, repeated, tag = "1")]
    issuers: Vec<Issuer>,
}

#[derive(Message)]
struct Issuer {
    #[prost(bytes = "vec", tag = "5")]
    origin: Vec<u8>,
}

fn origins(pki: &Pki) -> Vec<String> {
    let catalog = Catalog::decode(pki.0.mount.rows.rows["catalog"].clone()).expect("a catalog");
    catalog.issuers.into_iter().map(|issuer| hex::encode(issuer.origin)).collect()
}

#[test]
fn roots_that_share_a_subject_need_no_checks_against_each_other() {
    let mut pki = Pki::empty();
    let first = import(&mut pki, bundle(200, |serial, key| ca(serial, ("a", key), ("a", key))));
    assert_eq!(chain_length(&mut pki, &first), 1);
    assert!(
        origins(&pki).iter().all(|origin| origin.starts_with("09") && origin.ends_with("1001"))
    );

    let orphans = bundle(21, |serial, key| ca(serial, ("b", key), ("a", key)));
    pki.rejects(IMPORT, orphans, "over 4096 signature checks");
}

#[test]
fn a_parent_that_arrives_later_or_again_completes_the_chain() {
    let (mut pki, root_key) = (Pki::empty(), new_key());
    let child = import(&mut pki, bundle(1, |serial, key| ca(serial, ("b", key), ("a", &root_key))));
    for _ in 0..2 {
        assert_eq!(chain_length(&mut pki, &child), 1);
        let root = import(&mut pki, bundle(1, |_, _| ca(0, ("a", &root_key), ("a", &root_key))));
        assert_eq!(chain_length(&mut pki, &child), 2);
        pki.call(Operation::Delete, &root, Value::Null);
    }
}

#[test]
fn a_chain_has_at_most_a_hundred_certificates() {
    let (mut pki, key) = (Pki::empty(), new_key());
    let reissued = |count| bundle(count, |serial, _| ca(serial, ("a", &key), ("a", &key)));
    pki.rejects(IMPORT, reissued(101), "more than 100 certificates");
    let first = import(&mut pki, reissued(100));
    assert_eq!(chain_length(&mut pki, &first), 100);
    pki.rejects(&first, json!({"manual_chain": vec!["self"; 101]}), "at most 100");
    pki.rejects(&first, json!({"manual_chain": "self,self"}), "twice");
}

#[test]
fn a_job_stores_the_signers_of_a_mount_in_the_first_format() {
    let fixture: Value = serde_json::from_str(include_str!("mount.json")).unwrap();
    let mut pki = Pki::empty();
    for (row, value) in fixture["rows"].as_object().unwrap() {
        pki.0.mount.rows.rows.insert(row.clone(), hex::decode(text(value)).unwrap().into());
    }
    // The fixture has no jobs, and a write starts them.
    pki.post("config/urls", json!({}));
    let before = pki.get("issuer/default");
    assert!(origins(&pki).iter().all(String::is_empty));
    pki.advance(2);
    assert_eq!(origins(&pki), ["09df56d3b72cf304e91001"]);
    assert_eq!(pki.get("issuer/default"), before);
}

#[test]
fn expanded_urls_are_bounded() {
    let mut pki = Pki::new();
    pki.rejects("config/urls", json!({"ocsp_servers": vec!["http://a.test"; 1000]}), "8192 bytes");
    pki.post("config/cluster", json!({"path": format!("http://a.test/{}", "a".repeat(1000))}));
    let urls = json!({"enable_templating": true, "ocsp_servers": "{{cluster_path}}".repeat(10)});
    pki.post("config/urls", urls);
    pki.rejects("issue/any", json!({"common_name": "a.test"}), "8192 bytes");
}

#[test]
fn two_long_lists_are_not_matched_against_each_other() {
    let mut pki = Pki::new();
    let names = |count| Vec::from_iter((0..count).map(|number| format!("host-{number}.test")));
    pki.role("wide", json!({"allowed_domains": names(10_000), "allow_bare_domains": true}));
    let request =
        |count| json!({"common_name": "host-0.test", "alt_names": names(count).join(",")});
    pki.post("issue/wide", request(100));
    pki.rejects("issue/wide", request(1500), "'allowed_domains' is too costly");
}

const IMPORT: &str = "issuers/import/cert";
