//! A root with two intermediates. Verifiers trust the root, and read its CRL and OCSP responder.

use std::path::{Path, PathBuf};
use std::process::Command;

use conclave_e2e::Api;
use conclave_testkit::program;
use serde_json::{Value, json};

use super::{Scenario, get, mount, post, revoke_lease, text};

pub(super) fn fill(scenario: &mut Scenario) {
    let headers = ["Link", "Location", "Replay-Nonce"];
    let config = json!({"max_lease_ttl": "87600h", "allowed_response_headers": headers});
    let (vault, files) = (mount(scenario, "pki", config), scenario.directory.clone());
    scenario.expect_finding("keys-pki/", "allowed_response_headers");
    hierarchy(&vault, &files);
    settings(scenario);
    pending_csr(scenario);

    let issue = |file: &str| {
        let response = vault.post("keys-pki/issue/web", json!({"common_name": "a.example.test"}));
        save(&files, file, &response["data"]["certificate"]);
        response
    };
    let (leased, revoked) = (issue("leased.pem"), issue("revoked.pem")["data"].take());
    vault.post("keys-pki/revoke", json!({"serial_number": revoked["serial_number"]}));
    let serial = text(&revoked["serial_number"]);
    scenario.same(&format!("keys-pki/cert/{serial}"), &["revocation_time_rfc3339"]);
    for list in ["issuers", "keys", "roles", "certs", "certs/revoked"] {
        scenario.same(&format!("keys-pki/{list}?list=true"), &[]);
    }
    for name in ["root", "issuing", "retired"] {
        scenario.same(&format!("keys-pki/issuer/{name}"), &["revocation_time_rfc3339"]);
        scenario.same(&format!("keys-pki/key/{name}"), &[]);
    }
    vault.get("keys-pki/crl/rotate");
    crls(scenario, &files);

    let directory = files.clone();
    scenario.check(move |conclave| {
        let issued = post(conclave, "keys-pki/issue/web", json!({"common_name": "b.example.test"}));
        save(&directory, "new.pem", &issued["certificate"]);
        openssl(&directory, "verify -CAfile root.pem -untrusted issuing.pem new.pem");
        assert!(ocsp(conclave, &directory, "revoked.pem").contains("revoked.pem: revoked"));
        assert!(ocsp(conclave, &directory, "leased.pem").contains("leased.pem: good"));
    });
    scenario.check_resumed(move |conclave| {
        revoke_lease(conclave, &leased);
        assert!(ocsp(conclave, &files, "leased.pem").contains("leased.pem: revoked"));
        let (_, delta) = read_crl(conclave, &files, "issuing", "crl/delta");
        let serial = text(&leased["data"]["serial_number"]).replace(':', "").to_uppercase();
        assert!(delta.iter().any(|entry| entry.contains(&serial)), "{delta:?}");
    });
}

fn hierarchy(vault: &Api, files: &Path) {
    let ca = |name: &str, key_type: &str| json!({"common_name": name, "issuer_name": name, "key_name": name, "key_type": key_type, "ttl": "9000h"});
    let root = post(vault, "keys-pki/root/generate/internal", ca("root", "ec"));
    save(files, "root.pem", &root["certificate"]);
    for (name, key_type) in [("issuing", "rsa"), ("retired", "ed25519")] {
        let csr = post(vault, "keys-pki/intermediate/generate/internal", ca(name, key_type));
        let request = json!({"csr": csr["csr"], "common_name": name, "ttl": "8000h"});
        let signed = post(vault, "keys-pki/root/sign-intermediate", request)["certificate"].take();
        save(files, &format!("{name}.pem"), &signed);
        let added = post(vault, "keys-pki/intermediate/set-signed", json!({"certificate": signed}));
        let path = format!("keys-pki/issuer/{}", text(&added["imported_issuers"][0]));
        vault.post(&path, json!({"issuer_name": name}));
    }
    vault.post("keys-pki/issuer/retired/revoke", json!({}));
}

fn settings(scenario: &mut Scenario) {
    let vault = scenario.vault.clone();
    let url = format!("{}/v1/keys-pki", vault.address);
    let issuer_id = get(&vault, "keys-pki/issuer/issuing")["issuer_id"].take();
    let role = json!({
        "issuer_ref": issuer_id, "allowed_domains": "example.test", "allow_subdomains": true,
        "key_type": "ec", "ttl": "72h", "max_ttl": "720h", "generate_lease": true, "ou": "a,b",
        "allow_localhost": false, "ext_key_usage": "EmailProtection", "signature_bits": 384,
        "policy_identifiers": r#"[{"oid": "1.2.3", "notice": "one, two"}]"#,
    });
    let tidy = json!({
        "enabled": true, "tidy_cert_store": true, "tidy_acme": true, "interval_duration": "48h",
        "safety_buffer": "100h", "pause_duration": "2s",
    });
    for (path, body) in [
        ("config/cluster", json!({"path": url, "aia_path": "http://ca.example.test"})),
        (
            "config/urls",
            json!({"ocsp_servers": "{{cluster_path}}/ocsp", "enable_templating": true}),
        ),
        ("config/crl", json!({"expiry": "96h", "auto_rebuild": true, "enable_delta": true})),
        ("config/issuers", json!({"default": "issuing"})),
        ("config/keys", json!({"default": "retired"})),
        ("config/auto-tidy", tidy),
        ("roles/web", role),
        ("roles/any", json!({"allow_any_name": true, "no_store": true})),
    ] {
        vault.post(&format!("keys-pki/{path}"), body);
        scenario.same(&format!("keys-pki/{path}"), &[]);
    }
    let issuer = json!({
        "leaf_not_after_behavior": "truncate", "manual_chain": "self,root",
        "revocation_signature_algorithm": "SHA384WithRSAPSS", "enable_aia_url_templating": true,
        "crl_distribution_points": "{{cluster_aia_path}}/{{issuer_id}}.crl",
    });
    vault.ok("PATCH", "keys-pki/issuer/issuing", issuer);
}

/// Vault makes the CSR, and its certificate arrives after the takeover.
fn pending_csr(scenario: &mut Scenario) {
    let request = json!({"common_name": "pending", "key_type": "ec"});
    let csr = post(&scenario.vault, "keys-pki/intermediate/generate/internal", request);
    scenario.check(move |conclave| {
        let request = json!({"csr": csr["csr"], "common_name": "pending", "ttl": "1h"});
        let signed = post(conclave, "keys-pki/issuer/root/sign-intermediate", request);
        let request = json!({"certificate": signed["certificate"]});
        let added = post(conclave, "keys-pki/intermediate/set-signed", request);
        assert_eq!(added["mapping"][text(&added["imported_issuers"][0])], csr["key_id"]);
    });
}

fn crls(scenario: &mut Scenario, files: &Path) {
    for issuer in ["root", "issuing"] {
        let files = PathBuf::from(files);
        scenario.before_snapshot(move |scenario| {
            let (number, entries) = read_crl(&scenario.vault, &files, issuer, "crl");
            assert_eq!(entries.len(), 1);
            scenario.check(move |conclave| {
                let (new_number, new_entries) = read_crl(conclave, &files, issuer, "crl");
                assert!(new_number > number);
                assert_eq!(new_entries, entries);
            });
        });
    }
}

/// Downloads and verifies a CRL. Returns its number, and each entry's serial number and time.
fn read_crl(api: &Api, files: &Path, issuer: &str, kind: &str) -> (u64, Vec<String>) {
    let crl = get(&api.with_token(""), &format!("keys-pki/issuer/{issuer}/{kind}"))["crl"].take();
    save(files, "crl.pem", &crl);
    let output =
        openssl(files, &format!("crl -in crl.pem -CAfile {issuer}.pem -noout -crlnumber -text"));
    let number = output.lines().find_map(|line| line.strip_prefix("crlNumber=0x"));
    let entries = output.split("Serial Number: ").skip(1);
    let entries = entries.map(|entry| entry.lines().take(2).collect()).collect();
    (u64::from_str_radix(number.expect("a CRL number"), 16).expect("hexadecimal"), entries)
}

fn ocsp(api: &Api, files: &Path, file: &str) -> String {
    let trust = "-CAfile root.pem -verify_other issuing.pem -issuer issuing.pem";
    openssl(files, &format!("ocsp {trust} -cert {file} -url {}/v1/keys-pki/ocsp", api.address))
}

fn save(files: &Path, name: &str, content: &Value) {
    std::fs::write(files.join(name), text(content)).expect("the file is written");
}

#[track_caller]
fn openssl(files: &Path, arguments: &str) -> String {
    let mut command = Command::new(program("openssl"));
    let output = command.current_dir(files).args(arguments.split(' ')).output().expect("it runs");
    let all = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "openssl {arguments}:\n{all}");
    all
}
