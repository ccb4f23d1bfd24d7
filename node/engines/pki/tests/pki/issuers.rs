//! Hierarchies, rotation, cross-signing and import.

use conclave_mount::Operation::{Delete, Patch};
use conclave_x509::Certificate;
use serde_json::{Value, json};

use crate::support::{DAY, Pki, certificate, csr, lists, text};

/// Signs a CSR with `parent` and imports the result. Returns the new issuer's ID.
fn certify(pki: &mut Pki, parent: &str, csr: &Value) -> String {
    let signed =
        pki.post(&format!("issuer/{parent}/sign-intermediate"), json!({"csr": csr["csr"]}));
    text(&pki.post("intermediate/set-signed", signed)["imported_issuers"][0]).to_owned()
}

/// Each certificate of an issuer's chain as `SUBJECT<ISSUER`.
fn chain(pki: &mut Pki, issuer: &str) -> Vec<String> {
    let link = |pem| {
        let one = Certificate::from_pem(text(pem)).expect("a certificate");
        format!("{}<{}", one.subject.common_name(), one.issuer.common_name())
    };
    let issuer = pki.get(&format!("issuer/{issuer}"));
    issuer["ca_chain"].as_array().expect("a chain").iter().map(link).collect()
}

#[test]
fn a_rotated_root_is_cross_signed_and_shares_its_crl() {
    let mut pki = Pki::new();
    let next = pki.post("root/rotate/internal", json!({"common_name": "new", "key_type": "ec"}));
    assert_eq!(pki.issue("1h").issuer.common_name(), "root");
    let request = json!({"common_name": "new", "key_ref": next["key_id"]});
    let csr = pki.post("intermediate/cross-sign", request);
    let crossed = certify(&mut pki, "root", &csr);
    assert_eq!(chain(&mut pki, "next"), ["new<new", "new<root", "root<root"]);

    let root = pki.get("cert/ca");
    let back = pki.post("issuer/next/sign-self-issued", root);
    pki.post("issuers/import/cert", json!({"pem_bundle": back["certificate"]}));
    assert_eq!(chain(&mut pki, "next"), ["new<new", "new<root", "root<root", "root<new"]);
    pki.call(Patch, "issuer/next", json!({"manual_chain": "self,root"}));
    assert_eq!(chain(&mut pki, "next"), ["new<new", "root<root"]);

    pki.post("root/replace", json!({}));
    let leaf = pki.issue("1h");
    pki.revoke(&leaf);
    for (issuer, is_listed) in [("next", true), (&crossed, true), ("root", false)] {
        assert_eq!(lists(&pki.crl(&format!("issuer/{issuer}/crl/der")), &leaf), is_listed);
    }
}

#[test]
fn an_intermediate_obeys_its_path_length_and_its_revocation() {
    let mut pki = Pki::new();
    pki.root("short", json!({"max_path_length": "1"}));
    let request = json!({"common_name": "mid", "key_type": "ec"});
    let request = pki.post("intermediate/generate/internal", request);
    let issuer = format!("issuer/{}", certify(&mut pki, "short", &request));
    let deeper = json!({"csr": csr(&json!({"common_name": "deep"}))});
    pki.rejects(&format!("{issuer}/sign-intermediate"), deeper, "path length of zero");

    let revoked = certificate(&pki.post(&format!("{issuer}/revoke"), json!({})));
    assert!(lists(&pki.crl("issuer/short/crl/pem"), &revoked));
    pki.rejects(&format!("{issuer}/issue/any"), json!({"common_name": "a"}), "lacks the usage");
    pki.rejects(&issuer, json!({"usage": "issuing-certificates"}), "revoked");
}

#[test]
fn revocations_survive_deleting_and_importing_their_issuer() {
    let mut pki = Pki::new();
    let root = pki.root("second", json!({"format": "pem_bundle"}));
    pki.post("config/issuers", json!({"default": "second"}));
    let leaf = pki.issue("1h");
    pki.call(Delete, "root", Value::Null);
    assert_eq!(pki.rows("keys/"), 0);
    pki.revoke(&leaf);

    let bundle = json!({"pem_bundle": root["certificate"]});
    pki.rejects("issuers/import/cert", bundle.clone(), "no private keys");
    pki.rejects("config/ca", json!({"pem_bundle": leaf.to_pem()}), "not a CA");
    let first = pki.post("config/ca", bundle.clone());
    assert_eq!(pki.post("config/ca", bundle)["existing_issuers"], first["imported_issuers"]);
    assert!(lists(&pki.crl("crl"), &leaf));
}

#[test]
fn references_are_unambiguous_and_a_request_cannot_choose_the_issuer() {
    let mut pki = Pki::new();
    let other = pki.root("other", json!({}));
    for name in ["other", "default", "a/b", text(&other["issuer_id"])] {
        pki.rejects("issuer/root", json!({"issuer_name": name}), "name");
    }
    pki.rejects("issuer/ROOT", json!({}), "unable to find");
    let leaf = pki.post("issue/any", json!({"common_name": "a", "issuer_ref": "other"}));
    assert_eq!(certificate(&leaf).issuer.common_name(), "root");
}

#[test]
fn url_templates_are_expanded_and_an_issuers_own_urls_win() {
    let mut pki = Pki::new();
    let urls = json!({"ocsp_servers": "{{cluster_aia_path}}/ocsp"});
    pki.rejects("config/urls", urls.clone(), "ocsp_servers");
    pki.post("config/urls", json!({"enable_templating": true}));
    pki.post("config/urls", urls);
    pki.rejects("issue/any", json!({"common_name": "a"}), "config/cluster");
    pki.post("config/cluster", json!({"aia_path": "http://ca.test/"}));
    assert_eq!(pki.issue("1h").ocsp_urls(), ["http://ca.test/ocsp"]);
    pki.call(Patch, "issuer/root", json!({"ocsp_servers": "http://own.test"}));
    assert_eq!(pki.issue("1h").ocsp_urls(), ["http://own.test"]);
}

#[test]
fn tidy_deletes_expired_issuers_except_the_default() {
    let mut pki = Pki::new();
    pki.root("old", json!({}));
    pki.root("live", json!({"ttl": "999d"}));
    pki.advance(800 * DAY);
    pki.tidy(json!({"tidy_expired_issuers": true}));
    pki.rejects("issuer/old", json!({}), "unable to find");
    assert_eq!([chain(&mut pki, "root"), chain(&mut pki, "live")], [["root<root"], ["live<live"]]);
}

#[test]
fn an_issuer_becomes_usable_when_its_key_follows() {
    let (mut pki, root) = (Pki::empty(), Pki::empty().root("moved", json!({})));
    pki.role("any", json!({"allow_any_name": true}));
    pki.post("issuers/import/cert", json!({"pem_bundle": root["certificate"]}));
    pki.rejects("issue/any", json!({"common_name": "a"}), "no default issuer");
    pki.post("keys/import", json!({"pem_bundle": root["private_key"]}));
    assert!(pki.issue("1h").is_signed_by(&certificate(&root)));
}

#[test]
fn names_must_meet_the_constraints_of_the_cas_above() {
    let mut pki = Pki::empty();
    let constraints = json!({
        "permitted_dns_domains": "a.test,.b.test", "excluded_dns_domains": "no.a.test",
        "permitted_ip_ranges": "10.0.0.0/8", "permitted_uri_domains": "a.test",
        "permitted_email_addresses": "a.test,me@b.test",
    });
    pki.root("root", constraints);
    let request = json!({"common_name": "Issuing CA", "key_type": "ec"});
    let request = pki.post("intermediate/generate/internal", request);
    let issuer = certify(&mut pki, "root", &request);
    pki.post("config/issuers", json!({"default": issuer}));
    pki.role("any", json!({"allow_any_name": true, "require_cn": false, "allowed_uri_sans": "*"}));
    for (field, allowed, forbidden) in [
        ("alt_names", "A.test", "xa.test"),
        ("alt_names", "*.b.test", "b.test"),
        ("alt_names", "xno.a.test", "x.NO.a.test"),
        ("alt_names", "you@a.test,me@b.test", "x.me@b.test"),
        ("ip_sans", "10.1.2.3", "11.0.0.1"),
        ("uri_sans", "spiffe://a.test/web", "spiffe://c.test/a.test"),
    ] {
        let body = |name: &str| json!({field: name, "csr": csr(&json!({field: name}))});
        for path in ["issue/any", "sign/any", "sign-verbatim/any", "root/sign-intermediate"] {
            pki.post(path, body(allowed));
            pki.rejects(path, body(forbidden), "name constraints of \"CN=root\"");
        }
    }
}

#[test]
fn a_cross_signer_does_not_constrain_a_root() {
    let mut pki = Pki::new();
    pki.root("narrow", json!({"permitted_dns_domains": "b.test"}));
    let root = pki.get("cert/ca");
    let crossed = pki.post("issuer/narrow/sign-self-issued", root);
    pki.post("issuers/import/cert", json!({"pem_bundle": crossed["certificate"]}));
    assert_eq!(pki.issue("1h").subject.common_name(), "a.test");
}
