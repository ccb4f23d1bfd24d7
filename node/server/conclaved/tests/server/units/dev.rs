//! The files of `conclaved dev`.

use std::path::Path;

use conclave_dev::internal::{Layout, log_tail};
use conclave_dev::{DevOptions, DevSeal};

#[test]
fn the_end_of_a_log_is_shown() {
    let directory = tempfile::tempdir().expect("a folder");
    let log = directory.path().join("node.log");
    assert_eq!(log_tail(&log), "", "there is no log yet");
    let long = "x".repeat(10_000);
    std::fs::write(&log, format!("{long}\none\ntwo\n\nthree\nfour\n")).expect("written");
    assert_eq!(log_tail(&log), "\n  two\n  three\n  four");
}

fn prepare(base: &Path, base_port: Option<u16>, seal: Option<DevSeal>) -> anyhow::Result<()> {
    let data_dir = base.to_path_buf();
    let options = DevOptions { nodes: 1, data_dir, base_port, seal, ..DevOptions::default() };
    Layout::prepare(&options, &conclave_system::ports()).map(drop)
}

#[test]
fn a_cluster_without_tls_keeps_that_setting_and_has_no_ca() {
    let temporary = tempfile::tempdir().expect("a folder");
    let options = |plain_http| DevOptions {
        nodes: 1,
        data_dir: temporary.path().to_path_buf(),
        plain_http,
        ..DevOptions::default()
    };
    for plain_http in [true, false] {
        let layout = Layout::prepare(&options(plain_http), &conclave_system::ports());
        let layout = layout.expect("made, then found again");
        assert_eq!(layout.ca_file, None);
        assert!(layout.nodes[0].api_addr().starts_with("http://127.0.0.1:"));
    }
    assert!(!temporary.path().join("ca.pem").exists());
}

#[test]
fn options_that_contradict_an_existing_cluster_are_rejected() {
    let temporary = tempfile::tempdir().expect("a folder");
    prepare(temporary.path(), Some(41_200), None).expect("made");
    prepare(temporary.path(), None, None).expect("no options");
    prepare(temporary.path(), Some(41_200), Some(DevSeal::Shamir)).expect("the same options");
    let plain_http = DevOptions {
        nodes: 1,
        data_dir: temporary.path().to_path_buf(),
        plain_http: true,
        ..DevOptions::default()
    };
    let error = Layout::prepare(&plain_http, &conclave_system::ports()).map(drop);
    let error = error.expect_err("it has TLS");
    assert!(error.to_string().contains("omit --plain-http"), "{error}");
    let error = prepare(temporary.path(), Some(41_300), None).expect_err("another port");
    assert!(error.to_string().contains("first port is 41200"), "{error}");
    let error = prepare(temporary.path(), None, Some(DevSeal::Static)).expect_err("another seal");
    assert!(error.to_string().contains("use --seal shamir"), "{error}");
}
