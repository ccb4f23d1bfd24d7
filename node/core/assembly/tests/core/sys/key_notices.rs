//! What `doctor`, backups, the trash and leak reports state about managed keys.

use conclave_core::Operation;
use conclave_core::internal::managed_key_findings;
use conclave_core::testing::{Bench, code};
use conclave_history::Flush;
use conclave_kernel::ErrorCode;
use conclave_kernel::testing::finish;
use conclave_mount::internal::managed_keys::{Fault, Presence};
use serde_json::{Value, json};

use super::managed_keys::{bench, register};
use crate::stored_problems::{Listed, NONE, listed};

const KEY: &str = "sys/managed-keys/pkcs11/ca";

/// Registers the key `ca`, and makes a root of it. Returns the issuer's path.
fn add_root(bench: &Bench) -> String {
    register(bench, "ca");
    let root = json!({
        "managed_key_name": "ca", "key_name": "hsm", "issuer_name": "main", "common_name": "Root",
        "ttl": "300d",
    });
    bench.write("sys/mounts/pki/tune", &json!({"max_lease_ttl": "300d"})).unwrap();
    let root = bench.write("pki/root/generate/kms", &root).unwrap();
    format!("pki/issuer/{}", root["issuer_id"].as_str().unwrap())
}

fn add_transit_key(bench: &Bench) {
    register(bench, "signing");
    bench.write("sys/mounts/transit", &json!({"type": "transit"})).unwrap();
    let key = json!({"type": "managed_key", "managed_key_name": "signing"});
    bench.write("transit/keys/release", &key).unwrap();
}

fn warnings(bench: &Bench, operation: Operation, path: &str) -> String {
    bench.send(&bench.json_request(operation, path, &json!({}))).unwrap().warnings.join("\n")
}

fn purge(bench: &Bench, path: &str) -> String {
    warnings(bench, Operation::Write, &format!("sys/trash/purge/{path}"))
}

fn unavailable() -> Presence {
    Presence::Failing(Fault::Unavailable("hsm.example is down".into()))
}

#[test]
fn a_nodes_finding_has_no_name_and_no_cause() {
    let (bench, devices) = bench();
    register(&bench, "payroll");
    assert_eq!(managed_key_findings(&bench.core), []);
    devices.get("payroll").set(unavailable());
    bench.write("sys/managed-keys/pkcs11/payroll/test/sign", &json!({})).unwrap_err();
    let findings = managed_key_findings(&bench.core);
    let text = format!("{findings:?}");
    assert!(findings.len() == 1 && !text.contains("payroll") && !text.contains("hsm.example"));
    let read = bench.read("sys/managed-keys/pkcs11/payroll").unwrap();
    assert!(read.to_string().contains(&findings[0].subject), "{read}");
}

#[test]
fn a_crl_that_cannot_be_signed_is_a_problem_until_its_key_returns() {
    let (bench, devices) = bench();
    let (issuer, run_jobs) = (add_root(&bench), || (0..3).for_each(|_| bench.tend_after(2)));
    let detail = || Listed::of(&bench, "").get("crl_expiring").detail.clone();
    let expected = ["job_failing :pki/".to_owned(), format!("crl_expiring :{issuer}")];
    devices.get("ca").set(unavailable());
    run_jobs();
    assert_eq!(listed(&bench, ""), expected);
    assert!(detail().contains(r#""main" could not be stored, and its managed key "ca""#));

    let repair = || {
        devices.get("ca").set(Presence::Present);
        bench.read("pki/crl/rotate").unwrap();
        run_jobs();
        assert_eq!(listed(&bench, ""), NONE);
    };
    repair();
    devices.get("ca").set(unavailable());
    for (hours, verb) in [(65, "expires at"), (10, "expired at")] {
        bench.advance_clock_s(hours * 3600);
        run_jobs();
        assert_eq!(listed(&bench, ""), expected);
        assert!(detail().contains(verb) && detail().contains("is down"), "{}", detail());
    }
    repair();
}

#[test]
fn a_restore_names_the_objects_of_the_backup_that_need_a_device() {
    let (bench, _) = bench();
    assert!(!bench.restore(bench.back_up())["warnings"].to_string().contains("managed"));
    add_root(&bench);
    add_transit_key(&bench);
    let text = bench.preview_restore(&bench.back_up(), &[]).unwrap()["warnings"].to_string();
    assert!(text.contains("needs their devices: pki/key/hsm, transit/keys/release"), "{text}");
}

#[test]
fn deletions_and_purges_state_that_the_key_stays() {
    let (bench, _) = bench();
    let plan = |path: &str| -> Value {
        let body = json!({"operation": "delete", "path": path});
        bench.write("sys/internal/ui/consequences", &body).unwrap()
    };
    assert!(!plan("pki/root").to_string().contains("device"));
    add_root(&bench);
    add_transit_key(&bench);
    bench.write("transit/keys/release/config", &json!({"deletion_allowed": true})).unwrap();
    for path in ["pki/root", "transit/keys/release", "sys/mounts/pki"] {
        assert!(plan(path).to_string().contains("device"), "{path}: {}", plan(path));
    }
    bench.delete("transit/keys/release").unwrap();
    assert!(purge(&bench, "transit/keys/release").contains("stays on its device"));
    let kept = "stay on their devices: pki/key/hsm";
    assert!(warnings(&bench, Operation::Delete, "sys/mounts/pki").contains(kept));
    assert!(purge(&bench, "pki").contains(kept));
    assert_eq!(warnings(&bench, Operation::Delete, "sys/mounts/transit"), "");

    bench.write("sys/namespaces/team", &json!({})).unwrap();
    let key = json!({"key_label": "team", "allow_generate_key": true});
    bench.write(&format!("team/{KEY}"), &key).unwrap();
    let kept = "managed keys stay on their devices";
    assert!(warnings(&bench, Operation::Delete, "sys/namespaces/team").contains(kept));
    assert!(purge(&bench, "team").contains(kept));
}

#[test]
fn a_registration_is_restored_with_update_and_purged_with_delete() {
    let (bench, _) = bench();
    register(&bench, "ca");
    let [updates, deletes] = ["update", "delete"].map(|capability| {
        let trash = r#"path "sys/trash*" { capabilities = ["read", "list", "update"] }"#;
        let own = format!(r#"path "{KEY}" {{ capabilities = ["{capability}"] }}"#);
        bench.write_policy(capability, &format!("{trash}\n{own}"));
        bench.create_token(&json!({"policies": [capability]}))
    });
    let send = |token: &str, action: &str| {
        bench.post_as(token, &format!("sys/trash/{action}/{KEY}"), &json!({}))
    };
    bench.delete(KEY).unwrap();
    let entry = &bench.read("sys/trash").unwrap()["entries"][0];
    assert_eq!([&entry["kind"], &entry["path"]], ["managed-key", KEY]);
    assert_eq!(code(send(&deletes, "restore")), ErrorCode::PermissionDenied);
    send(&updates, "restore").unwrap();
    bench.delete(KEY).unwrap();
    assert_eq!(code(send(&updates, "purge")), ErrorCode::PermissionDenied);
    assert!(send(&deletes, "purge").unwrap().warnings.concat().contains("stays on its device"));
}

#[test]
fn a_leak_report_distrusts_signatures_and_replaces_only_an_entered_pin() {
    let (bench, _) = bench();
    add_transit_key(&bench);
    bench.write("transit/keys/software", &json!({"type": "ed25519"})).unwrap();
    let history = bench.core.history();
    let flush = || finish(history.flush(Flush::Now, |batch| history.append("a", batch))).unwrap();
    history.start();
    flush();
    bench.wait_ms(1000);
    bench.write_policy("all", r#"path "*" { capabilities = ["create", "update"] }"#);
    let token = bench.create_token(&json!({"policies": ["all"]}));
    for name in ["release", "software"] {
        bench.post_as(&token, &format!("transit/sign/{name}"), &json!({"input": "YQ=="})).unwrap();
    }
    let key = json!({"key_label": "ca", "pin": "pin-1357", "allow_generate_key": true});
    bench.post_as(&token, KEY, &key).unwrap();
    flush();

    let report = bench.write("sys/access/leak/report", &json!({"token": token})).unwrap();
    let tasks = report["manual"].as_array().unwrap();
    let line = |task: &Value| format!("{} {}", task["kind"], task["path"]).replace('"', "");
    let expected = [
        format!("configuration {KEY}"),
        format!("review {KEY}"),
        "review transit/keys/release".into(),
    ];
    assert_eq!(Vec::from_iter(tasks.iter().map(line)), expected, "{report:#}");
    assert!(tasks[2]["action"].as_str().unwrap().contains("need not be replaced"));
}

/// The state after an import, and the commands of its report.
#[test]
fn imported_issuers_and_reserved_names_get_their_keys_back() {
    let (bench, _) = bench();
    let certificate = bench.read(&add_root(&bench)).unwrap()["certificate"].take();
    let attach = json!({"type": "managed_key", "managed_key_name": "ca"});
    bench.write("sys/mounts/imported", &json!({"type": "pki"})).unwrap();
    bench.write("imported/issuers/import/cert", &json!({"pem_bundle": certificate})).unwrap();
    let key = bench.write("imported/keys/generate/kms", &attach).unwrap();
    let issuer = format!("imported/issuer/{}", bench.keys("imported/issuers")[0]);
    assert_eq!(bench.read(&issuer).unwrap()["key_id"], key["key_id"]);
    bench
        .write(&format!("{issuer}/sign-self-issued"), &json!({"certificate": certificate}))
        .unwrap();

    bench.write("sys/mounts/transit", &json!({"type": "transit"})).unwrap();
    bench.write("transit/reserved-keys/release", &json!({})).unwrap();
    bench.delete("transit/reserved-keys/release").unwrap();
    bench.write("transit/keys/release", &attach).unwrap();
    bench.write("transit/sign/release", &json!({"input": "YQ=="})).unwrap();
}
