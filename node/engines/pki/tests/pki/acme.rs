//! What the ACME server refuses.

use conclave_mount::Operation::{Read, Write};
use conclave_x509::{
    AltNames, Certificate, CertificateTemplate, Hash, Name, Serial, Signer, extension, oid,
};
use serde_json::{Value, json};

use crate::acme_client::{Client, enabled, encode, outcome};
use crate::support::{DAY, HOUR, Pki, csr_der, lists, merged, new_key, text};

#[test]
fn an_account_needs_an_unused_binding_for_its_own_key_and_directory() {
    let (pki, client, other) = (&mut enabled(), Client::new(), Client::new());
    let [binding, foreign] =
        ["acme/new-eab", "roles/any/acme/new-eab"].map(|at| pki.post(at, json!({})));
    let (path, rows) = ("acme/new-account", pki.rows(""));
    assert_eq!(client.post(pki, path, json!({})), "externalAccountRequired");
    let guessed = merged(binding.clone(), json!({"key": "AAAA"}));
    for body in [client.bound(&foreign), client.bound(&guessed), other.bound(&binding)] {
        assert_eq!(client.post(pki, path, body), "unauthorized");
    }
    assert_eq!(pki.rows(""), rows);
    assert_eq!(client.post(pki, path, client.bound(&binding))["status"], "valid");
    assert_eq!(other.post(pki, path, other.bound(&binding)), "unauthorized");

    pki.post("config/acme", json!({"eab_policy": "not-required"}));
    assert_eq!(other.post(pki, path, json!({}))["status"], "valid");
    pki.post("config/acme", json!({"eab_policy": "always-required"}));
    assert_eq!(other.post(pki, path, json!({})), "externalAccountRequired");
}

#[test]
fn a_request_is_bound_to_its_key_url_and_nonce() {
    let pki = &mut enabled();
    let (client, other, path) = (Client::registered(pki), Client::registered(pki), "acme/orders");
    let send = |pki: &mut Pki, message: &Value| {
        outcome(&pki.raw(Write, path, message.to_string().as_bytes()))
    };
    for (header, problem) in [
        (json!({"alg": "none"}), "badSignatureAlgorithm"),
        (json!({"alg": "HS256"}), "badSignatureAlgorithm"),
        (json!({"url": "https://other.test/"}), "unauthorized"),
        (json!({"kid": other.kid}), "unauthorized"),
        (json!({"jwk": client.jwk()}), "malformed"),
        (json!({"nonce": encode([255; 56])}), "badNonce"),
    ] {
        let message = client.sign(pki, path, &Value::Null, header);
        assert_eq!(send(pki, &message), problem);
    }
    assert_eq!(client.post(pki, "roles/any/acme/orders", Value::Null), "accountDoesNotExist");
    let message = client.sign(pki, path, &Value::Null, json!({}));
    assert_eq!(send(pki, &message), json!({"orders": []}));
    assert_eq!(send(pki, &message), "badNonce");
    pki.advance(HOUR);
    assert_eq!((send(pki, &message), pki.rows("acme/nonces/")), (json!("badNonce"), 0));
}

#[test]
fn a_certificate_has_only_validated_names_and_only_its_owner_revokes_it() {
    let (pki, key) = (&mut enabled(), new_key());
    let (client, other) = (Client::registered(pki), Client::registered(pki));
    let order = client.order(pki, "a.test");
    let (finalize, names) = (text(&order["finalize"]), json!({"alt_names": "a.test"}));
    let request = |extra| json!({"csr": encode(csr_der(&key, &merged(names.clone(), extra)))});
    assert_eq!(client.post(pki, finalize, request(json!({}))), "orderNotReady");
    client.solve(pki, &order, "http-01", <[u8]>::to_vec);
    assert_eq!(other.post(pki, finalize, request(json!({}))), "malformed");
    for (field, value) in [
        ("common_name", "b.test"),
        ("alt_names", "a.test,b.test"),
        ("alt_names", "*.a.test"),
        ("alt_names", "a.test,me@a.test"),
        ("ip_sans", "192.0.2.1"),
        ("uri_sans", "spiffe://a.test"),
        ("other_sans", "1.2.3.4;UTF8:admin"),
    ] {
        assert_eq!(client.post(pki, finalize, request(json!({field: value}))), "badCSR", "{value}");
    }
    let done = client.post(pki, finalize, request(json!({"serial_number": "7"})));
    assert_eq!(client.post(pki, finalize, request(json!({}))), "orderNotReady");
    let chain = client.post(pki, text(&done["certificate"]), Value::Null);
    let leaf = Certificate::from_pem(text(&chain)).unwrap();
    assert_eq!(leaf.subject.to_string(), "");
    assert_eq!(leaf.extended_key_usage(), [oid::SERVER_AUTH]);

    let (stranger, body) = (Client::new(), json!({"certificate": encode(&leaf.der)}));
    let results = [&other, &stranger, &client, &client]
        .map(|who| who.post(pki, "acme/revoke-cert", body.clone()));
    assert_eq!(results, ["unauthorized", "unauthorized", "", "alreadyRevoked"]);
    assert!(lists(&pki.crl("crl"), &leaf));
}

fn alpn_certificate(
    names: &str,
    is_critical: bool,
    proof: &[u8],
) -> conclave_x509::Result<Vec<u8>> {
    let (key, name) = (&new_key(), &Name::new([])?);
    let alt = AltNames { dns: names.split(',').map(Into::into).collect(), ..AltNames::default() };
    let value = [vec![4, 32], Hash::Sha256.digest(proof)].concat();
    let mut extensions = vec![extension::raw(oid::ACME_IDENTIFIER, is_critical, value)?];
    extensions.extend(alt.to_extension(name)?);
    let (serial, subject, public_key) = (Serial::new(&[1]), name.clone(), key.public_key().clone());
    let template = CertificateTemplate::new(serial, subject, 0..=1, public_key, extensions);
    Ok(template.sign(&Signer { name, key, algorithm: key.key_type().algorithm() })?.der)
}

#[test]
fn a_challenge_needs_the_exact_proof() {
    let pki = &mut enabled();
    let client = Client::registered(pki);
    let mut status = |name, kind, respond: &dyn Fn(&[u8]) -> Vec<u8>| {
        let order = client.order(pki, name);
        let authorization = client.solve(pki, &order, kind, respond);
        assert!(!authorization.to_string().contains("private page"));
        authorization["status"].clone()
    };
    for kind in ["http-01", "dns-01", "tls-alpn-01"] {
        assert_eq!(status("a.test", kind, &|_| b"private page".to_vec()), "invalid");
    }
    assert_eq!(status("*.a.test", "http-01", &<[u8]>::to_vec), "pending");
    assert_eq!(
        status("*.a.test", "dns-01", &|proof| encode(Hash::Sha256.digest(proof)).into()),
        "valid"
    );
    for (names, is_critical, skip, expected) in [
        ("a.test", true, 0, "valid"),
        ("a.test", true, 1, "invalid"),
        ("a.test", false, 0, "invalid"),
        ("b.test", true, 0, "invalid"),
        ("a.test,b.test", true, 0, "invalid"),
    ] {
        let respond = |proof: &[u8]| alpn_certificate(names, is_critical, &proof[skip..]).unwrap();
        assert_eq!(status("a.test", "tls-alpn-01", &respond), expected);
    }
}

#[test]
fn the_configuration_limits_names_roles_and_issuers() {
    let pki = &mut enabled();
    let client = Client::registered(pki);
    for name in ["", "a.test/x", "a.test:8200", "me@a.test", "*.*.test", "w*.test", "0xc0.0.2.1"] {
        assert_eq!(client.order(pki, name), "rejectedIdentifier", "{name}");
    }
    pki.root("narrow", json!({"excluded_dns_domains": "a.test"}));
    pki.post("config/issuers", json!({"default": "narrow"}));
    assert_eq!(client.order(pki, "a.test"), "rejectedIdentifier");
    pki.post("config/issuers", json!({"default": "root"}));
    pki.role("web", json!({"allowed_domains": "web.test", "allow_subdomains": true}));
    pki.root("other", json!({}));
    let config = json!({"default_directory_policy": "role:web", "allowed_roles": "web", "allowed_issuers": "root"});
    pki.post("config/acme", config);
    assert_eq!(client.order(pki, "a.test"), "rejectedIdentifier");
    assert_eq!(client.order(pki, "a.web.test")["status"], "pending");
    for (prefix, status) in
        [("issuer/root/roles/web", 200), ("roles/any", 400), ("issuer/other", 400)]
    {
        assert_eq!(pki.raw(Read, &format!("{prefix}/acme/directory"), b"").status, status);
    }
    pki.post("config/acme", json!({"enabled": false}));
    assert_eq!(pki.raw(Read, "acme/directory", b"").status, 404);
}

#[test]
fn an_account_changes_its_key_is_revoked_and_is_tidied() {
    let pki = &mut enabled();
    let (old, mut new) = (Client::registered(pki), Client::new());
    let change = json!({"account": old.kid, "oldKey": old.jwk()});
    let inner = new.sign(pki, "acme/key-change", &change, json!({"nonce": null}));
    assert_eq!(old.post(pki, "acme/key-change", inner)["status"], "valid");
    assert_eq!(old.order(pki, "a.test"), "unauthorized");
    new.kid.clone_from(&old.kid);

    let admin = format!("acme/mgmt/account/keyid/{}", old.kid.unwrap().rsplit('/').next().unwrap());
    pki.post(&admin, json!({"status": "revoked"}));
    assert_eq!(new.order(pki, "a.test"), "unauthorized");
    pki.post(&admin, json!({"status": "valid"}));
    (0..25).for_each(|_| assert_eq!(new.order(pki, "a.test")["status"], "pending"));
    pki.post("acme/new-eab", json!({}));
    for (days, counter, count) in [
        (1, "acme_orders_deleted_count", 0),
        (4, "acme_orders_deleted_count", 25),
        (31, "acme_account_revoked_count", 1),
        (31, "acme_account_deleted_count", 1),
    ] {
        pki.advance(days * DAY);
        assert_eq!(pki.tidy(json!({"tidy_acme": true}))[counter], count);
    }
    assert_eq!(pki.rows("acme/"), 2, "only the settings and the nonce key remain");
}
