//! Odd and malformed names, identifiers and usages.

use conclave_x509::{
    Certificate, CertificateRequest, Name, OtherName, Signer, extension, oid, pem,
};
use serde_json::{Value, json};

use crate::support::{Pki, certificate, csr, merged, new_key};

/// With the role `lax`, which allows every name.
fn lax() -> Pki {
    let mut pki = Pki::new();
    let role = json!({
        "allow_any_name": true, "enforce_hostnames": false, "require_cn": false, "ou": "unit",
        "allowed_uri_sans": "*", "allowed_other_sans": "*",
    });
    pki.role("lax", role);
    pki
}

fn issue_with(pki: &mut Pki, role: Value) -> Certificate {
    pki.role("any", merged(json!({"allow_any_name": true}), role));
    pki.issue("1h")
}

#[test]
fn a_csrs_user_id_is_kept_if_the_role_allows_it() {
    let values = ["jdoe", "a"].map(String::from);
    let name =
        &Name::new([(oid::USER_ID, &values[..1]), (oid::COMMON_NAME, &values[1..])]).unwrap();
    let key = &new_key();
    let der = CertificateRequest::create(
        &Signer { name, key, algorithm: key.key_type().algorithm() },
        Vec::new(),
    );
    let (mut pki, csr) = (Pki::new(), pem::encode("CERTIFICATE REQUEST", &der.unwrap()));
    pki.rejects("sign/any", json!({"csr": csr}), "user_id jdoe");
    pki.role("any", json!({"allow_any_name": true, "allowed_user_ids": "jdoe"}));
    let leaf = certificate(&pki.post("sign/any", json!({"csr": csr})));
    assert_eq!(leaf.subject.values(oid::USER_ID), ["jdoe"]);
}

#[test]
fn malformed_names_are_rejected_even_without_enforce_hostnames() {
    let mut pki = lax();
    for (field, values) in [
        ("alt_names", "DNS:a.test|https://a.test|a.test:443|a..test|*|@a.test|email:me@a.test"),
        ("uri_sans", "://a|https://a b/|https://a.test:x/|https://a.test/%zz|https://a..test|1:a"),
    ] {
        for value in values.split('|') {
            let body = json!({field: value, "common_name": "a"});
            for path in ["issue/lax", "root/generate/internal", "intermediate/generate/internal"] {
                pki.rejects(path, body.clone(), "not a valid");
            }
            pki.rejects("sign/lax", json!({"csr": csr(&body)}), "not a valid");
        }
    }
}

#[test]
fn malformed_urls_and_name_constraints_are_rejected() {
    let mut pki = Pki::new();
    for url in ["a.test/crl", "http:a", "http://a b/", "http://a/%zz", "http://bücher.test"] {
        pki.rejects("config/urls", json!({"ocsp_servers": url}), "ocsp_servers");
        pki.rejects("issuer/root", json!({"ocsp_servers": url}), "ocsp_servers");
        let policies = json!([{"oid": "1.2.3", "cps": url}]).to_string();
        pki.rejects("roles/bad", json!({"policy_identifiers": policies}), "policy_identifiers");
    }
    for (field, value) in [
        ("permitted_dns_domains", "a b"),
        ("permitted_dns_domains", "a.test."),
        ("excluded_dns_domains", "."),
        ("permitted_email_addresses", "@a.test"),
        ("excluded_uri_domains", "192.0.2.1"),
    ] {
        pki.rejects("root/generate/internal", json!({"common_name": "a", field: value}), field);
    }
}

#[test]
fn a_urn_keeps_its_spaces_and_a_path_is_encoded() {
    let mut pki = lax();
    let urn = "urn:plc1:Acme Tools:Server";
    for (sent, issued) in [(urn, urn), ("https://a.test/a b", "https://a.test/a%20b")] {
        let leaf = pki.post("sign/lax", json!({"csr": csr(&json!({"uri_sans": sent}))}));
        assert_eq!(certificate(&leaf).alt_names().unwrap().uris, [issued]);
    }
}

#[test]
fn an_identity_value_outside_ascii_is_a_name_unless_it_imitates_ascii() {
    let mut pki = Pki::new();
    let role = json!({
        "allowed_domains": "{{identity.entity.name}}", "allowed_domains_template": true,
        "allowed_uri_sans": "spiffe://a.test/{{identity.entity.name}}",
        "allowed_uri_sans_template": true, "allow_bare_domains": true, "enforce_hostnames": false,
    });
    pki.role("own", role);
    for name in ["Zoë Müller", "Zoë", "山田"] {
        pki.0.identity.insert("identity.entity.name".into(), name.into());
        let body = json!({"common_name": name, "uri_sans": format!("spiffe://a.test/{name}")});
        assert_eq!(certificate(&pki.post("issue/own", body)).subject.common_name(), name);
    }
    for name in ["ｄｂ", "d\u{ad}b"] {
        pki.0.identity.insert("identity.entity.name".into(), name.into());
        pki.rejects("issue/own", json!({"common_name": "db"}), "not allowed");
    }
}

#[test]
fn long_identifiers_are_issued() {
    let mut pki = lax();
    let long = "1.3.6.1.4.1.311.21.8.16245382.12313948.10571683.3565079.1665071.100.15924968.\
                15384388.1.400";
    for id in [long, "2.999.1"] {
        let role = json!({"policy_identifiers": id, "ext_key_usage_oids": id});
        let leaf = issue_with(&mut pki, role);
        assert_eq!(extension::purposes(&leaf.extensions)[2].to_string(), id);
        assert!(leaf.extension(oid::CERTIFICATE_POLICIES).is_some());
        let leaf = pki.post("issue/lax", json!({"other_sans": format!("{id};UTF8:a")}));
        let names = OtherName::all(&certificate(&leaf).extensions).unwrap();
        assert_eq!(names[0].id().to_string(), id);
    }
}

#[test]
fn a_usage_may_have_gos_prefix() {
    let role =
        json!({"key_usage": "KeyUsageDigitalSignature", "ext_key_usage": "ExtKeyUsageCodeSigning"});
    let leaf = issue_with(&mut Pki::new(), role);
    assert_eq!(leaf.key_usage(), Some(1));
    assert!(leaf.extended_key_usage().contains(&oid::CODE_SIGNING));
}

#[test]
fn the_default_key_usage_fits_the_key_and_any_other_is_obeyed() {
    let mut pki = Pki::new();
    for (key_type, bits) in [("rsa", 0b101), ("ec", 0b1_0001), ("ed25519", 1)] {
        assert_eq!(issue_with(&mut pki, json!({"key_type": key_type})).key_usage(), Some(bits));
    }
    assert_eq!(issue_with(&mut pki, json!({"key_usage": "KeyEncipherment"})).key_usage(), Some(4));
}

#[test]
fn empty_values_mean_the_default() {
    let mut pki = Pki::new();
    let leaf = issue_with(&mut pki, json!({"not_before_duration": 0, "issuer_ref": ""}));
    assert_eq!(leaf.not_before, pki.now() - 30);
    assert_eq!(pki.get("roles/any")["issuer_ref"], "default");
    for (path, empty) in [
        ("config/crl", json!({"expiry": "", "ocsp_expiry": "", "max_crl_entries": 0})),
        ("config/auto-tidy", json!({"interval_duration": 0, "max_startup_backoff_duration": 0})),
    ] {
        assert_eq!(pki.get(path), pki.post(path, empty));
    }
}

#[test]
fn name_constraints_cover_a_lone_common_name_and_may_exclude_everything() {
    for constraints in
        [json!({"permitted_dns_domains": "b.test"}), json!({"excluded_dns_domains": [""]})]
    {
        let mut pki = Pki::empty();
        pki.root("root", constraints);
        pki.role("any", json!({"allow_any_name": true}));
        for is_alone in [false, true] {
            let body = json!({"common_name": "a.test", "exclude_cn_from_sans": is_alone});
            pki.rejects("issue/any", body, "name constraints");
        }
    }
}

#[test]
fn a_subdomain_that_only_go_permits_is_issued_with_a_warning() {
    let mut pki = lax();
    pki.root("narrow", json!({"permitted_uri_domains": "a.test"}));
    pki.warns("issuer/narrow/issue/lax", json!({"uri_sans": "spiffe://b.a.test"}), "OpenSSL");
}
