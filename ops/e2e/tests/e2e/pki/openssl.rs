//! OpenSSL reads what the engine writes, and the engine reads what OpenSSL writes.

use conclave_e2e::Cluster;
use serde_json::{Value, json};

use crate::pki::{
    VERIFY, download, expect_ocsp, hierarchy, mount, openssl, post, read, save, text,
};

#[test]
#[ignore = "needs openssl"]
fn openssl_and_the_engine_understand_each_other() {
    let cluster = &Cluster::start(1);
    hierarchy(cluster);
    extensions(cluster);
    delta_crl(cluster);
    key_types(cluster);
    imports(cluster);
    public_roots_are_imported(cluster);
    a_brainpool_root_is_linked_with_a_warning(cluster);
    a_csr_is_signed_or_its_algorithm_is_named(cluster);
}

fn extensions(cluster: &Cluster) {
    let api = cluster.api();
    let role = json!({
        "allow_any_name": true, "key_type": "ec", "require_cn": false, "allowed_uri_sans": "*",
        "allowed_other_sans": "*", "allowed_user_ids": "*", "ext_key_usage": "CodeSigning",
        "policy_identifiers": r#"[{"oid": "1.2.3.4", "cps": "http://ca.test", "notice": "a, b"}]"#,
    });
    api.post("pki/roles/all", role);
    let issue = |body| save(cluster, "leaf.pem", &post(&api, "pki/issue/all", body)["certificate"]);
    issue(json!({
        "common_name": "bücher.example.test", "alt_names": "me@example.test", "user_ids": "u1",
        "uri_sans": "spiffe://example.test/a", "other_sans": "1.3.6.1.4.1.311.20.2.3;UTF8:me@corp",
    }));
    let expected = "DNS:xn--bcher-kva.example.test|email:me@|URI:spiffe:|me@corp|UID|Code Signing|\
                    CPS: http://ca.test|Explicit Text: a, b";
    openssl(cluster, "x509 -in leaf.pem -text", &Vec::from_iter(expected.split('|')));
    issue(json!({"alt_names": "no-subject.example.test", "ip_sans": "127.0.0.1"}));
    openssl(cluster, &format!("{VERIFY} leaf.pem"), &["leaf.pem: OK"]);
    openssl(
        cluster,
        "x509 -in ca.pem -text",
        &["Permitted:", "DNS:example.test", "IP:127.0.0.0/255.0.0.0"],
    );
    for names in [json!({"alt_names": "other.test"}), json!({"ip_sans": "192.0.2.1"})] {
        let (status, body) = api.request("POST", "pki/issue/all", names);
        assert!(status == 400 && body.to_string().contains("name constraints"), "{body}");
    }
}

fn delta_crl(cluster: &Cluster) {
    let api = cluster.api();
    api.post("pki/config/crl", json!({"auto_rebuild": true, "enable_delta": true}));
    let url = format!("{}/v1/pki/crl/delta", api.address);
    api.post("pki/config/urls", json!({"delta_crl_distribution_points": url}));
    let leaf = post(&api, "pki/issue/web", json!({"common_name": "a.example.test"}));
    save(cluster, "leaf.pem", &leaf["certificate"]);
    api.post("pki/revoke", json!({"serial_number": leaf["serial_number"]}));
    download(cluster, &api, "pki/crl/pem", "full.crl");
    download(cluster, &api, "pki/crl/delta/pem", "delta.crl");
    let verify = format!("{VERIFY} -crl_check -CRLfile full.crl");
    openssl(cluster, &format!("{verify} leaf.pem"), &["leaf.pem: OK"]);
    openssl(cluster, &format!("{verify} -use_deltas -CRLfile delta.crl leaf.pem"), &["revoked"]);

    openssl(cluster, "ocsp -sha256 -issuer ca.pem -cert leaf.pem -reqout request.der", &[]);
    let request = openssl(cluster, "base64 -A -in request.der", &[]);
    download(cluster, &api, &format!("pki/ocsp/{}", request.trim()), "response.der");
    openssl(cluster, "ocsp -respin response.der -noverify -resp_text", &["Cert Status: revoked"]);
}

fn key_types(cluster: &Cluster) {
    let api = cluster.api();
    api.post("pki/config/issuers", json!({"default_follows_latest_issuer": true}));
    for (key_type, bits, pss, algorithm, label) in [
        ("rsa", 2048, false, "sha384WithRSA", "BEGIN RSA PRIVATE"),
        ("rsa", 2048, true, "rsassaPss", "BEGIN RSA PRIVATE"),
        ("ec", 384, false, "ecdsa-with-SHA384", "BEGIN EC PRIVATE"),
        ("ec", 521, false, "ecdsa-with-SHA512", "BEGIN EC PRIVATE"),
        ("ed25519", 0, false, "ED25519", "BEGIN PRIVATE"),
    ] {
        let fields = json!({
            "key_type": key_type, "key_bits": bits, "use_pss": pss, "signature_bits": 384,
            "common_name": algorithm, "allow_any_name": true,
        });
        let root = post(&api, "pki/root/generate/internal", fields.clone());
        save(cluster, "ca.pem", &root["certificate"]);
        api.post("pki/roles/typed", fields);
        for (format, label) in [("der", label), ("pkcs8", "BEGIN PRIVATE")] {
            let request = json!({
                "common_name": "a", "ttl": "1h", "format": "pem_bundle", "private_key_format": format,
            });
            let leaf = post(&api, "pki/issue/typed", request);
            assert!(text(&leaf["private_key"]).contains(label));
            save(cluster, "leaf.pem", &leaf["certificate"]);
            let public_key = openssl(cluster, "pkey -in leaf.pem -pubout", &[]);
            openssl(cluster, "x509 -in leaf.pem -pubkey -text", &[&public_key, algorithm]);
        }
        download(cluster, &api, "pki/crl/pem", "full.crl");
        let verify =
            "verify -x509_strict -check_ss_sig -CAfile ca.pem -crl_check -CRLfile full.crl";
        openssl(cluster, &format!("{verify} leaf.pem"), &["leaf.pem: OK"]);
        expect_ocsp(cluster, &api, "leaf.pem", "good");
    }
}

fn imports(cluster: &Cluster) {
    let api = cluster.api();
    mount(&api, "own");
    api.post("own/roles/any", json!({"allow_any_name": true, "key_type": "any", "ttl": "1h"}));
    for generate in [
        "genrsa -traditional",
        "genpkey -algorithm RSA",
        "ecparam -name secp384r1 -genkey",
        "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256",
        "genpkey -algorithm ed25519",
    ] {
        openssl(cluster, &format!("{generate} -out key.pem"), &[]);
        let request = "req -new -key key.pem -text -utf8 -subj";
        let ca = openssl(cluster, &format!("{request} /O=Bücher/CN=Own -x509"), &[]);
        let csr = openssl(cluster, &format!("{request} /CN=a -addext subjectAltName=DNS:b"), &[]);
        let pasted = |pem: &str| format!("\u{feff}{pem}").replace('\n', "\r\n  ");
        api.ok("DELETE", "own/root", Value::Null);
        let bundle = pasted(&(ca.clone() + &read(cluster, "key.pem")));
        api.post("own/config/ca", json!({"pem_bundle": bundle}));
        let leaf = post(&api, "own/sign/any", json!({"csr": pasted(&csr), "format": "der"}));
        save(cluster, "ca.pem", &ca.into());
        save(cluster, "leaf.base64", &leaf["certificate"]);
        openssl(cluster, "base64 -d -A -in leaf.base64 -out leaf.der", &[]);
        openssl(cluster, "verify -CAfile ca.pem -verify_hostname b leaf.der", &["leaf.der: OK"]);
    }
}

fn public_roots_are_imported(cluster: &Cluster) {
    let api = cluster.api();
    mount(&api, "public");
    let bundle = std::fs::read_to_string("/etc/ssl/certs/ca-certificates.crt").expect("the roots");
    let imported = post(&api, "public/issuers/import/cert", json!({"pem_bundle": bundle}));
    let count = |field: &str| imported[field].as_array().map_or(0, Vec::len);
    let expected = bundle.matches("BEGIN CERTIFICATE").count();
    assert_eq!(count("imported_issuers") + count("existing_issuers"), expected);
}

fn a_brainpool_root_is_linked_with_a_warning(cluster: &Cluster) {
    let api = cluster.api();
    mount(&api, "below");
    let new = "req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve";
    let root = "-subj /CN=Brainpool -addext 2.999.1=ASN1:NULL -keyout top.key -out top.pem";
    openssl(cluster, &format!("{new}:brainpoolP256r1 {root}"), &[]);
    let ca = "-subj /CN=Below -CA top.pem -CAkey top.key -keyout below.key -out below.pem";
    openssl(cluster, &format!("{new}:P-256 {ca}"), &[]);
    let bundle = ["below.key", "below.pem", "top.pem"].map(|file| read(cluster, file)).concat();
    let warnings = api.post("below/config/ca", json!({"pem_bundle": bundle}))["warnings"].take();
    assert!(text(&warnings[0]).contains("CN=Brainpool"), "{warnings}");
    assert_eq!(api.get("below/issuer/default")["data"]["ca_chain"][1], read(cluster, "top.pem"));
}

fn a_csr_is_signed_or_its_algorithm_is_named(cluster: &Cluster) {
    for (options, expected) in [
        ("P-384 -sha1", "BEGIN CERTIFICATE"),
        ("P-521 -sha1", "BEGIN CERTIFICATE"),
        ("P-256 -sha224", "ECDSA with SHA-224"),
    ] {
        let new = "req -new -nodes -subj /CN=a -keyout key.pem -out a.csr -newkey ec";
        openssl(cluster, &format!("{new} -pkeyopt ec_paramgen_curve:{options}"), &[]);
        let request = json!({"csr": read(cluster, "a.csr")});
        let (_, body) = cluster.api().request("POST", "own/sign/any", request);
        assert!(body.to_string().contains(expected), "{options}: {body}");
    }
}
