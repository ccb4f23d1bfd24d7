//! `conclaved import-vault` with snapshots of OpenBao 2.7.2, whose keys protect nothing else.
//!
//! `openbao.snap` has one unseal share, two keyring terms, and the namespaces `a/`, `a/b/`, the
//! locked `l/`, and `s/` with a seal of its own. `openbao-static.snap` is a new cluster with a
//! static seal. `openbao-pkcs11.snap` is that snapshot with the type and key ID of the `pkcs11` seal,
//! whose AES-GCM ciphertexts are the same. The takeover of a running Vault is tested in
//! `ops/e2e/tests/e2e/migrate`.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_testkit::{Node, Signal, program, run, signal, wait_until};
use serde_json::{Value, json};

use crate::nodes::{self, CONCLAVED};

const SHARE: &str = "3g4Ory3NxYCdHtqi+jwBhdoPc5vFqDQ7EGSqf3Uujmo=";
const NAMESPACE_SHARE: &str = "3ad571e5cd82132211cde62f34c8606ecf51730ec62cdc1bf0709e6f8b01c727";
const ROOT_TOKEN: &str = "s.T0q06unYt7883n36zn31M28p";
const STATIC_KEY: &str = "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=";
const STATIC_ROOT_TOKEN: &str = "s.JHQMP7QEatFVDBeh5QMfTum7";

#[test]
fn openbao_keeps_its_namespaces_and_its_root_token() {
    let base = tempfile::tempdir().unwrap();
    let mut node = nodes::prepare(base.path(), "node", &json!({}));
    // A package starts the service before anyone can import.
    node.start().unwrap();
    node.wait_until_listening();
    assert_refused(&import(&node, &[], &snapshot(), SHARE), "in use by another process");
    node.stop().unwrap();

    let flags = ["-format=json", "-key-shares=4", "-without-audit"];
    let result =
        succeeded(&import(&node, &flags, &snapshot(), &format!("{SHARE}\n{NAMESPACE_SHARE}")));
    assert_eq!((&result["unseal_shares"], &result["unseal_threshold"]), (&json!(4), &json!(2)));
    assert_eq!(result["namespace_keys_b64"]["s/"].as_array().unwrap().len(), 1);
    assert_refused(&import(&node, &[], &snapshot(), SHARE), "is not empty");

    node.start().unwrap();
    node.unseal(&serde_json::from_value::<Vec<String>>(result["unseal_keys_hex"].clone()).unwrap());
    node.wait_until_active();
    let api = node.api.with_token(ROOT_TOKEN);
    assert_eq!(api.get("sys/namespaces/a")["data"]["id"], "mw2yaq");
    assert_eq!(api.get("sys/namespaces/l")["data"]["locked"], true);
    for namespace in ["a/b", "s"] {
        assert_eq!(api.with_namespace(namespace).get("kv/x")["data"]["y"], "z");
    }
    assert_eq!(api.get("sys/quotas/rate-limit/n")["data"]["path"], "a/");
    assert_eq!(api.get("sys/audit")["data"], json!({}));
    assert!(result["report"]["findings"].to_string().contains("sys/audit/f/"));
}

#[test]
fn a_rehearsal_cannot_be_resumed() {
    let base = tempfile::tempdir().unwrap();
    let mut node = nodes::prepare(base.path(), "node", &nodes::static_seal("07"));
    node.configure(&json!({"seal": {"static": {"current_key": STATIC_KEY}}})).unwrap();
    let snapshot = snapshot().with_file_name("openbao-static.snap");
    let output = import(&node, &["--rehearsal"], &snapshot, "");
    assert!(String::from_utf8_lossy(&output.stdout).contains("is a rehearsal"), "{output:?}");
    node.start().unwrap();
    let api = node.api.with_token(STATIC_ROOT_TOKEN);
    api.retrying(&[503]).get("sys/mounts");
    assert_eq!(api.get("sys/seal-status")["pause_cause"], "drill");
    let refusal = api.expect(400, "POST", "sys/resume", json!({"force": true}));
    assert!(refusal.to_string().contains("drill or rehearsal"), "{refusal}");
}

#[test]
fn the_static_seal_of_openbao_opens_its_snapshot() {
    let base = tempfile::tempdir().unwrap();
    let mut node = nodes::prepare(base.path(), "node", &nodes::static_seal("07"));
    let snapshot = snapshot().with_file_name("openbao-static.snap");
    assert_refused(&import(&node, &[], &snapshot, ""), "--vault-config");
    let config = base.path().join("openbao.hcl");
    let text = format!(r#"storage "consul" {{}} seal "static" {{ current_key = "{STATIC_KEY}" }}"#);
    fs::write(&config, text).unwrap();
    let output = import(&node, &["--vault-config", config.to_str().unwrap()], &snapshot, "");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains("\nRecovery Key 5: "), "{output:?}");
    node.start().unwrap();
    node.api.with_token(STATIC_ROOT_TOKEN).retrying(&[503]).get("sys/mounts");
}

#[test]
#[ignore = "needs softhsm2-util"]
fn an_hsm_opens_the_snapshot_with_the_key_that_it_names() {
    let base = tempfile::tempdir().unwrap();
    let node = nodes::prepare(base.path(), "node", &json!({}));
    let [settings, key, config] = ["softhsm.conf", "key", "bao.hcl"].map(|it| base.path().join(it));
    let tokens = tempfile::tempdir().unwrap();
    fs::write(&settings, format!("directories.tokendir = {}\n", tokens.path().display())).unwrap();
    fs::write(&key, STANDARD.decode(STATIC_KEY).unwrap()).unwrap();
    let seal = r#"seal "pkcs11" {
        lib = "/usr/lib/softhsm/libsofthsm2.so" token_label = "bao" pin = "1234" key_label = "second"
    }"#;
    fs::write(&config, seal).unwrap();
    let softhsm = |flags: &str, paths: &[&Path]| {
        let mut util = Command::new(program("softhsm2-util"));
        run(util.env("SOFTHSM2_CONF", &settings).args(flags.split(' ')).args(paths));
    };
    let dry_run = || {
        let flags = ["--dry-run", "--format=json", "--vault-config", config.to_str().unwrap()];
        let mut command = command(&node, &flags, &snapshot().with_file_name("openbao-pkcs11.snap"));
        command.env("SOFTHSM2_CONF", &settings).output().unwrap()
    };
    softhsm("--init-token --free --label bao --pin 1234 --so-pin 4321", &[]);
    assert_refused(&dry_run(), "no configured seal has its key");
    softhsm("--token bao --pin 1234 --label first --id 01 --aes --import", &[key.as_path()]);
    assert!(succeeded(&dry_run())["report"]["imported"]["auth/token/"].is_u64());
}

#[test]
fn a_vault_with_an_audit_log_needs_the_audit_block_that_the_error_shows() {
    let base = tempfile::tempdir().unwrap();
    let node = nodes::prepare(base.path(), "node", &json!({}));
    let shares = format!("{SHARE} {NAMESPACE_SHARE}");
    let refused = import(&node, &[], &snapshot(), &shares);
    assert_refused(&refused, "--without-audit");
    assert!(!node.directory().join("data").exists());
    let (error, config) = (String::from_utf8_lossy(&refused.stderr), base.path().join("audit.hcl"));
    fs::write(&config, error.lines().last().unwrap()).unwrap();
    let flags = ["--format=json", "--config", config.to_str().unwrap()];
    let result = succeeded(&import(&node, &flags, &snapshot(), &shares));
    assert!(!result["report"]["findings"].to_string().contains("audit"), "{}", result["report"]);
}

#[test]
fn a_failure_or_a_dry_run_leaves_nothing_behind() {
    let base = tempfile::tempdir().unwrap();
    let node = nodes::prepare(base.path(), "node", &json!({}));
    let (data, cut) = (node.directory().join("data"), base.path().join("cut.snap"));
    let refuses = |output: Output, text: &str| {
        assert_refused(&output, text);
        assert!(!data.exists(), "{text}: {:?}", Vec::from_iter(data.read_dir().unwrap()));
    };
    fs::write(&cut, &fs::read(snapshot()).unwrap()[..20_000]).unwrap();
    refuses(import(&node, &[], &cut, SHARE), "incomplete");
    refuses(import(&node, &[], &node.config_file, SHARE), "not a Raft snapshot");
    refuses(import(&node, &[], &snapshot(), NAMESPACE_SHARE), "do not unseal");
    refuses(import(&node, &["-n", "2", "-t", "3"], &snapshot(), SHARE), "threshold");

    for (device, text) in [("/dev/full", "cannot print"), ("/dev/null", "shares would be lost")] {
        let mut unprintable = command(&node, &["--without-audit"], &snapshot());
        unprintable.stdout(File::options().write(true).open(device).unwrap());
        refuses(finish(unprintable.spawn().unwrap(), SHARE), text);
    }

    let mut interrupted = waiting_for_shares(&node);
    let _open_input = interrupted.stdin.take();
    signal(interrupted.id(), Signal::INT).unwrap();
    refuses(interrupted.wait_with_output().unwrap(), "interrupted");

    let dry_run = import(&node, &["--dry-run"], &snapshot(), SHARE);
    let report = String::from_utf8_lossy(&dry_run.stdout);
    assert!(report.contains("give its unseal shares too\n  s/\n"), "{dry_run:?}");
    assert!(report.contains("or pass --without-audit\n  sys/audit\n"), "{dry_run:?}");
    assert!(dry_run.status.code() == Some(2) && !report.contains("Root Token") && !data.exists());

    node.configure(&json!({"storage": {"raft": {"data_bytes_max": 64 << 20}}})).unwrap();
    let filler = File::create(fs::create_dir(&data).map(|()| data.join(".filler")).unwrap());
    filler.unwrap().write_all(&vec![1; 60 << 20]).unwrap();
    assert_refused(&import(&node, &["--without-audit"], &snapshot(), SHARE), "is full");
    assert_eq!(data.read_dir().unwrap().count(), 1);
}

#[test]
fn a_killed_import_does_not_start_as_a_cluster_and_can_be_repeated() {
    let base = tempfile::tempdir().unwrap();
    let mut node = nodes::prepare(base.path(), "node", &json!({}));
    let kill_an_import = |node: &Node| {
        let mut child = waiting_for_shares(node);
        child.kill().and_then(|()| child.wait()).unwrap();
    };
    kill_an_import(&node);
    node.start().unwrap();
    node.wait_until_listening();
    assert_eq!(node.api.get("sys/seal-status")["initialized"], false);
    node.stop().unwrap();
    kill_an_import(&node);
    let shares = format!("{SHARE} {NAMESPACE_SHARE}");
    succeeded(&import(&node, &["--format=json", "--without-audit"], &snapshot(), &shares));
}

fn snapshot() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/server/import_vault/openbao.snap")
}

fn command(node: &Node, flags: &[&str], snapshot: &Path) -> Command {
    let mut command = Command::new(CONCLAVED);
    command.args(["import-vault", "--config"]).arg(&node.config_file).args(flags).arg(snapshot);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn import(node: &Node, flags: &[&str], snapshot: &Path, shares: &str) -> Output {
    finish(command(node, flags, snapshot).spawn().unwrap(), shares)
}

fn finish(mut child: Child, shares: &str) -> Output {
    // A command that fails early does not read its input.
    let _ = child.stdin.take().unwrap().write_all(shares.as_bytes());
    child.wait_with_output().unwrap()
}

/// An import that has begun to create its cluster, and gets no shares.
fn waiting_for_shares(node: &Node) -> Child {
    let child = command(node, &[], &snapshot()).spawn().unwrap();
    wait_until("the node's certificate", || node.directory().join("data/tls/ca.crt").exists());
    child
}

#[track_caller]
fn succeeded(output: &Output) -> Value {
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[track_caller]
fn assert_refused(output: &Output, text: &str) {
    let is_explained = String::from_utf8_lossy(&output.stderr).contains(text);
    assert!(output.status.code() == Some(1) && is_explained, "{text}: {output:?}");
}
