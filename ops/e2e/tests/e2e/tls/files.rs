//! The operator's certificate files.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::Duration;

use conclave_testkit::wait_until;
use rcgen::{CertificateParams, KeyPair};
use serde_json::json;

use super::{assert_reports, cli, initialize, start, status, tls_node};
use crate::doctor::{Case, check};

/// Writes a self-signed certificate with `hours` left, and points the link `live` at it, as certbot
/// does.
pub(crate) fn install(directory: &Path, host: &str, hours: i64) {
    let now_s = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let mut params = CertificateParams::new([host.to_owned()]).unwrap();
    params.not_before = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(now_s - 7200);
    params.not_after = rcgen::date_time_ymd(1970, 1, 1)
        + Duration::from_secs(now_s.saturating_add_signed(hours * 3600));
    let (key, archive) = (KeyPair::generate().unwrap(), directory.join(hours.to_string()));
    fs::create_dir(&archive).unwrap();
    fs::write(archive.join("crt"), params.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(archive.join("key"), key.serialize_pem()).unwrap();
    symlink(archive, directory.join("next")).unwrap();
    fs::rename(directory.join("next"), directory.join("live")).unwrap();
}

#[test]
fn expiry_is_reported_until_the_files_are_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let keys = json!({"tls_cert_file": "live/crt", "tls_key_file": "live/key"});
    let mut node = tls_node(directory.path(), "a", keys, "live/crt");
    let mut verify = node.command();
    verify.arg("--verify-only");
    install(node.directory(), "other.example.com", -1);
    node.configure(&json!({"seal": {"static": {"key_file": "absent.key"}}})).unwrap();
    let refusal = verify.output().unwrap();
    node.start().unwrap();
    for message in ["certificate expired at", "not for 127.0.0.1", "absent.key"] {
        assert_reports(&refusal, 1, message);
        node.wait_for_log(message);
    }
    node.wait_for_log("conclaved is up");

    install(node.directory(), "127.0.0.1", 20);
    node.configure(&json!({"seal": null})).unwrap();
    start(&mut node);
    initialize(&mut node);
    let warning = "expires within a day";
    node.wait_for_log(warning);
    assert_reports(&verify.output().unwrap(), 0, warning);
    assert_reports(&cli(&node, &["status", "-ca-cert=live/crt"]), 0, warning);
    let metric =
        format!("conclave_tls_certificate_warning{{listener=\"{}\"}}", node.api.authority());
    assert!(node.api.metrics().contains(&format!("{metric} 1")));

    install(node.directory(), "127.0.0.1", 2000);
    assert_eq!(status(&node)["warnings"], json!([]));
    wait_until("the metric to clear", || node.api.metrics().contains(&format!("{metric} 0")));

    let (before, old_ca) = (status(&node), node.directory().join("2000/crt"));
    node.api = conclave_e2e::Api::new(&node.api.address, "", Some(&old_ca));
    install(node.directory(), "third.example.com", 3000);
    node.wait_for_log("third.example.com");
    assert_eq!(status(&node)["expire_time"], before["expire_time"]);
    assert!(status(&node)["warnings"][0].as_str().unwrap().contains("still served"));
}

#[test]
fn doctor_lists_a_long_lived_certificate_as_not_renewed() {
    let directory = tempfile::tempdir().unwrap();
    let keys = json!({"tls_cert_file": "live/crt", "tls_key_file": "live/key"});
    let mut node = tls_node(directory.path(), "a", keys, "trusted");
    for days in [90, 365] {
        install(node.directory(), "127.0.0.1", days * 24);
    }
    let read = |hours: &str| fs::read(node.directory().join(hours).join("crt")).unwrap();
    fs::write(node.directory().join("trusted"), [read("2160"), read("8760")].concat()).unwrap();
    start(&mut node);
    initialize(&mut node);
    let case = Case::<conclave_e2e::Node> {
        id: "certificate_not_renewed",
        cause: |_| {},
        repair: |node, _| {
            symlink("2160", node.directory().join("next")).unwrap();
            fs::rename(node.directory().join("next"), node.directory().join("live")).unwrap();
        },
    };
    check(&mut node, &[case]);
}

/// The CA certificate is public, so offering it proves nothing.
#[test]
fn a_fingerprint_is_refused_if_its_ca_did_not_issue_the_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let keys = json!({"tls_cert_file": "chain", "tls_key_file": "live/key"});
    let mut node = tls_node(directory.path(), "a", keys, "live/crt");
    let [unrelated, own] = [1000, 2000].map(|hours| {
        install(node.directory(), "127.0.0.1", hours);
        fs::read(node.directory().join("live/crt")).unwrap()
    });
    fs::write(node.directory().join("chain"), [own, unrelated].concat()).unwrap();
    start(&mut node);
    let status = status(&node);
    let output =
        cli(&node, &["operator", "ca", "-fingerprint", status["ca_fingerprint"].as_str().unwrap()]);
    assert!(!output.status.success() && output.stdout.is_empty(), "{output:?}");

    // A client sees the same behind a proxy. A link then works only if the certificate verifies.
    initialize(&mut node);
    let ca = status["ca_fingerprint"].as_str().unwrap();
    let link = format!("{}/ui/#/invitation?token=hvs.unknown&ca={ca}", node.api.address);
    assert_reports(
        &cli(&node, &["login", "-ca-cert=live/crt", &link]),
        2,
        "opening the invitation",
    );
    for flags in [
        &[][..],
        &["-tls-skip-verify"],
        &["-ca-cert=1000/crt"],
        &["-ca-cert=live/crt", "-ca-fingerprint", ca],
    ] {
        let output = cli(&node, &[&["login"], flags, &[&link]].concat());
        assert_reports(&output, 1, "the proxy's CA");
    }
}
