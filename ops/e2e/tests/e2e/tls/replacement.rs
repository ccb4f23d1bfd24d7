//! The staged replacement of the cluster's CA, as its clients see it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use conclave_e2e::{Node, built};
use conclave_testkit::{free_port, wait_until};
use serde_json::{Value, json};

use super::{assert_reports, auto_node, initialize, start, status};
use crate::doctor::Doctor;

/// A user of the CLI, whose profile has pinned the CA.
struct User(PathBuf);

impl User {
    fn log_in(home: &Path, node: &Node, fingerprint: &str) -> Self {
        fs::create_dir(home).unwrap();
        let (user, address) = (Self(home.to_owned()), &node.api.address);
        let token = node.api.token();
        user.ok(&["login", "-address", address, "-ca-fingerprint", fingerprint, token]);
        user
    }

    fn run(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(built("conclave"));
        command.env_clear().env("HOME", &self.0).env("CONCLAVE_MAX_RETRIES", "0");
        command.current_dir(&self.0).args(arguments).output().unwrap()
    }

    #[track_caller]
    fn ok(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command as if the last one had been long ago. Returns the CAs that are then trusted.
    #[track_caller]
    fn work_later(&self) -> String {
        let file = self.0.join(".config/conclave/profiles.json");
        let read = || serde_json::from_slice::<Value>(&fs::read(&file).unwrap()).unwrap();
        let mut all = read();
        let name = all["current"].as_str().unwrap().to_owned();
        all["profiles"][&name]["ca_checked"] = json!(0);
        fs::write(&file, all.to_string()).unwrap();
        self.ok(&["token", "lookup"]);
        fs::read_to_string(read()["profiles"][&name]["tls"]["CACERT"].as_str().unwrap()).unwrap()
    }
}

fn text(node: &Node, field: &str) -> String {
    status(node)[field].as_str().unwrap_or_default().to_owned()
}

#[test]
fn clients_work_through_every_stage_and_end_with_only_the_new_ca() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = auto_node(directory.path(), "a");
    start(&mut node);
    initialize(&mut node);
    wait_until("the cluster's CA", || text(&node, "source") == "auto");
    let (old, old_pem) = (text(&node, "ca_fingerprint"), text(&node, "ca_certificate"));
    let log_in = |name: &str| User::log_in(&directory.path().join(name), &node, &old);
    let [operator, daily, weekly, absent] = ["operator", "daily", "weekly", "absent"].map(log_in);
    let step = |name: &str| operator.run(&["operator", "ca", name]);

    for name in ["switch", "finish", "undo"] {
        assert_reports(&step(name), 2, "the next step is `conclave operator ca stage`");
    }
    operator.ok(&["operator", "ca", "stage"]);
    let abandoned = daily.work_later();
    operator.ok(&["operator", "ca", "undo"]);
    assert!(abandoned.len() > old_pem.len() && daily.work_later() == old_pem);

    operator.ok(&["operator", "ca", "stage"]);
    assert_reports(&step("stage"), 2, "the next step is `conclave operator ca switch`");
    assert_reports(&step("finish"), 2, "does not issue yet");
    let both = daily.ok(&["operator", "ca"]);
    let new_pem = both.strip_prefix(&old_pem).unwrap();
    assert!(new_pem.starts_with("-----BEGIN") && !abandoned.contains(new_pem));
    assert_eq!((text(&node, "ca_fingerprint"), daily.work_later()), (old.clone(), both.clone()));

    for (name, issuer) in [("switch", new_pem), ("undo", &old_pem), ("switch", new_pem)] {
        operator.ok(&["operator", "ca", name]);
        assert_eq!(text(&node, "ca_certificate"), issuer);
        assert_eq!(daily.work_later(), both);
    }
    // Neither has seen the new CA before: the old one's signature on it lets them in.
    assert_eq!(weekly.work_later(), both);
    let invited = log_in("invited");

    operator.ok(&["operator", "ca", "finish"]);
    for user in [operator, daily, weekly, invited] {
        assert_eq!(user.work_later(), new_pem);
    }
    assert_reports(&absent.run(&["token", "lookup"]), 2, "ca-fingerprint");
    assert_eq!(fs::read_to_string(node.api.ca_file().unwrap()).unwrap(), new_pem);
}

#[test]
fn a_sealed_member_stays_trusted_and_delays_the_finish() {
    let directory = tempfile::tempdir().unwrap();
    let [mut first, mut second] = ["a", "b"].map(|name| auto_node(directory.path(), name));
    start(&mut first);
    let shares = initialize(&mut first);
    second.join(&[&first]).unwrap();
    start(&mut second);
    wait_until("the join", || second.api.get("sys/seal-status")["initialized"] == true);
    second.unseal(&shares);
    wait_until("the cluster's CA", || text(&second, "source") == "auto");
    second.api = second.api.with_token(first.api.token());
    Node::wait_for_voters(&[&first, &second]);
    let old = text(&first, "ca_fingerprint");

    first.api.with_token("").expect(403, "POST", "sys/rotate/tls-ca/stage", json!({}));
    first.api.expect(400, "POST", "sys/rotate/tls-ca/stage", json!({"domains": "https://a.org"}));
    for step in ["stage", "undo"].repeat(3) {
        let state = first.api.post(&format!("sys/rotate/tls-ca/{step}"), json!({}));
        let published = second.api.send("GET", "sys/tls/ca", &Value::Null).unwrap();
        assert_eq!(state["data"]["ca_bundle"], *published.text(), "a follower after {step}");
    }
    let both = first.api.post("sys/rotate/tls-ca/stage", json!({}))["data"]["ca_bundle"].take();
    let saved = |node: &Node| fs::read_to_string(node.api.ca_file().unwrap()).unwrap();
    wait_until("both CAs", || both == saved(&second));
    start(&mut second);
    assert_eq!(both, saved(&second), "a sealed start keeps the staged CA");
    let (sealed, unsealed) = (&second.api.address, &first.api.address);
    let ca_file = format!("-ca-cert={}", second.api.ca_file().unwrap().display());
    let print = |addresses: &str, trust: &str| {
        let mut command = Command::new(built("conclave"));
        command.env_clear().env("CONCLAVE_MAX_RETRIES", "0");
        command.args(["operator", "ca", "-address", addresses, trust]).output().unwrap()
    };
    let down = format!("https://127.0.0.1:{}", free_port());
    let wrong = format!("-fingerprint={}", "0".repeat(64));
    for addresses in [format!("{down},{unsealed}"), format!("{unsealed},{down}")] {
        assert_reports(&print(&addresses, &wrong), 1, "does not match the fingerprint");
    }
    for trust in [ca_file, format!("-fingerprint={old}")] {
        assert_reports(&print(sealed, &trust), 0, "is sealed");
        for addresses in [format!("{sealed},{unsealed}"), format!("{unsealed},{sealed}")] {
            let output = print(&addresses, &trust);
            let printed = String::from_utf8_lossy(&output.stdout);
            assert_eq!(printed.matches("BEGIN CERTIFICATE").count(), 2, "{trust} {addresses}");
            assert!(!String::from_utf8_lossy(&output.stderr).contains("is sealed"), "{output:?}");
        }
    }

    let retrying = first.api.retrying(&[503]);
    let new = retrying.post("sys/rotate/tls-ca/switch", json!({}))["data"]["ca_fingerprint"].take();
    assert_eq!(text(&second, "ca_fingerprint"), old);
    let refused = first.api.send("POST", "sys/rotate/tls-ca/finish", &json!({})).unwrap();
    let refused = refused.text();
    assert!(refused.contains("would be erased: b;"), "{refused}");
    second.unseal(&shares);
    wait_until("the switch", || new == text(&second, "ca_fingerprint"));
    retrying.post("sys/rotate/tls-ca/finish", json!({}));
    wait_until("the finish", || status(&second)["retired_ca_fingerprints"][3] == old);
}

#[test]
fn the_immediate_form_erases_both_cas_and_a_restore_revives_neither() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = auto_node(directory.path(), "a");
    start(&mut node);
    initialize(&mut node);
    let staged = node.api.post("sys/rotate/tls-ca/stage", json!({}))["data"].take();
    let backup = node.api.send("GET", "sys/storage/raft/snapshot", &Value::Null).unwrap().body;
    let new = node.api.post("sys/rotate/tls-ca", json!({}))["data"].take();
    let restored = node.api.send_raw("POST", "sys/storage/raft/snapshot", &[], &backup).unwrap();
    assert!(restored.is_success(), "{}", restored.text());

    // A step reads the stored CAs, whereas `sys/tls` could still show those from before the restore.
    let now = node.api.retrying(&[503]).post("sys/rotate/tls-ca/stage", json!({}))["data"].take();
    assert_eq!(now["ca_fingerprint"], new["ca_fingerprint"]);
    let retired = json!([staged["other_ca_fingerprint"], staged["ca_fingerprint"]]);
    assert_eq!(status(&node)["retired_ca_fingerprints"], retired);
}

#[test]
fn doctor_leads_from_a_staged_ca_to_the_finish() {
    const ID: &str = "ca_replacement_unfinished";
    let directory = tempfile::tempdir().unwrap();
    let mut node = auto_node(directory.path(), "a");
    start(&mut node);
    initialize(&mut node);
    let staged = node.api.post("sys/rotate/tls-ca/stage", json!({}))["data"].take();
    let doctor = Doctor::new(&node.api);
    for _ in ["switch", "finish"] {
        doctor.run_remedy(&doctor.wait_for(ID), "");
    }
    doctor.wait_until_clear(ID);
    assert_eq!(status(&node)["ca_fingerprint"], staged["other_ca_fingerprint"]);
}
