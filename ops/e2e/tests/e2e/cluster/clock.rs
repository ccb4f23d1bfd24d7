//! A cluster that starts once with clocks that are a year ahead.

use std::fs;
use std::process::Command;

use conclave_e2e::{Api, built, run};
use conclave_testkit::{faketime_variables, program, wait_for, wait_until};
use serde_json::{Value, json};

use crate::cluster::deployment::Deployment;
use crate::doctor::Doctor;

const NODES: [u8; 3] = [1, 2, 3];
const ROLE: &str = "auth/approle/role/ci";

#[test]
#[ignore = "needs faketime and openssl"]
fn a_start_with_wrong_clocks_erases_nothing_and_can_be_undone() {
    let mut nodes = Deployment::new(&NODES, "");
    NODES.into_iter().for_each(|node| nodes.start(node));
    nodes.wait_for_voters(&NODES);
    let old = nodes.api(1);
    let (secret_id, certificate) = prepare(&old);
    let backup = nodes.path("before.snap").display().to_string();
    cli(&nodes, 1, &old, &format!("operator snapshot save {backup}"));

    let wrong = [&faketime_variables()[..], &[("FAKETIME", "+365d")]].concat();
    restart(&mut nodes, &wrong);
    let admin = log_in(&nodes);
    assert_eq!(old.request("GET", "auth/token/lookup-self", Value::Null).0, 403);
    nodes.wait_for_log(1, "clock hold: the cluster time has jumped");
    admin.retrying(&[503]).post("auth/token/tidy", json!({}));
    admin.retrying(&[503]).post("secret/data/during", json!({"data": {"a": 1}}));
    wait_until("the scheduled tidy", || {
        admin.get("pki/tidy-status")["data"]["state"] == "Finished"
    });

    restart(&mut nodes, &[]);
    let admin = log_in(&nodes);
    let status = cli(&nodes, 1, &admin, "status");
    assert!(status.contains("Clock Hold") && status.contains("365d ahead of"), "{status}");
    wait_until("the gauge", || admin.metrics().contains("conclave_clock_hold 1"));
    assert_revoked(&nodes, &admin, &certificate);
    let mut preview = nodes.command(built("conclave"), 1);
    preview.env("VAULT_TOKEN", admin.token()).args(["operator", "snapshot", "restore", "-dry-run"]);
    let preview = preview.arg(backup).output().unwrap();
    let preview = String::from_utf8([preview.stdout, preview.stderr].concat()).unwrap();
    assert!(preview.contains("operator clock set-back"), "{preview}");

    let doctor = Doctor::new(&admin);
    assert!(doctor.wait_for("clock_skew").detail.contains("behind the cluster time"));
    let done = doctor.run_remedy(&doctor.wait_for("clock_hold"), "");
    assert!(done.contains("back by 365d"), "{done}");
    ["clock_hold", "clock_skew"].into_iter().for_each(|id| doctor.wait_until_clear(id));
    let leader = wait_for("a leader", || NODES.into_iter().find(|node| leads(&nodes, *node)));
    nodes.kill(leader);
    let survivor = 1 + leader % 3;
    nodes.write(survivor, "secret/data/after", &json!({"data": {"a": 1}}));
    let api = nodes.api(survivor);
    let status = cli(&nodes, survivor, &api, "status");
    assert!(!status.contains("Clock"), "{status}");
    api.post("auth/approle/login", json!({"role_id": "ci", "secret_id": secret_id}));
    api.post("sys/trash/restore/kv", json!({}));
    assert!(api.get("sys/access/history?path=secret")["data"].to_string().contains("before"));
    let created = |name| api.get(&format!("secret/metadata/{name}"))["data"]["created_time"].take();
    let times =
        ["before", "during", "after"].map(|name| created(name).as_str().unwrap().to_owned());
    assert!(times.is_sorted(), "{times:?}");
    let ttl = api.with_token(admin.token()).get("auth/token/lookup-self")["data"]["ttl"].take();
    assert!((3000..=3600).contains(&ttl.as_u64().unwrap()), "{ttl}");
}

/// Creates what a wrong time would erase. Returns a secret ID and a revoked certificate.
fn prepare(api: &Api) -> (Value, Value) {
    let post = |path: &str, body| api.retrying(&[503]).post(path, body);
    post("sys/auth/approle", json!({"type": "approle"}));
    post(
        "auth/approle/role/admin",
        json!({
            "role_id": "admin", "bind_secret_id": false, "secret_id_bound_cidrs": "127.0.0.0/8",
            "token_policies": "admin", "token_ttl": "1h",
        }),
    );
    post(ROLE, json!({"role_id": "ci", "secret_id_ttl": "720h"}));
    post("sys/mounts/secret", json!({"type": "kv-v2"}));
    post("secret/data/before", json!({"data": {"a": 1}}));
    api.ok("DELETE", "sys/mounts/kv", Value::Null);
    post("sys/mounts/pki", json!({"type": "pki"}));
    post("pki/root/generate/internal", json!({"common_name": "ca", "key_type": "ec"}));
    post("pki/roles/any", json!({"allow_any_name": true, "key_type": "ec"}));
    post("pki/config/crl", json!({"auto_rebuild": true}));
    let tidy = json!({
        "enabled": true, "interval_duration": "1h", "tidy_cert_store": true, "tidy_revoked_certs": true,
    });
    post("pki/config/auto-tidy", tidy);
    let issued = post("pki/issue/any", json!({"common_name": "a", "ttl": "600h"}))["data"].take();
    post("pki/revoke", json!({"serial_number": issued["serial_number"]}));
    api.get("pki/crl/rotate");
    let secret_id = post(&format!("{ROLE}/secret-id"), json!({}))["data"]["secret_id"].take();
    // A query stores the history that the nodes have in memory.
    api.get("sys/access/history?path=secret");
    (secret_id, issued)
}

fn restart(nodes: &mut Deployment, variables: &[(&str, &str)]) {
    NODES.into_iter().for_each(|node| nodes.kill(node));
    NODES.into_iter().for_each(|node| nodes.start_with(node, variables));
}

/// A new administrator's client, because older tokens look expired.
fn log_in(nodes: &Deployment) -> Api {
    let api = nodes.api(1);
    let body = json!({"role_id": "admin"});
    let login = api.retrying(&[501, 503]).post("auth/approle/login", body);
    api.with_token(login["auth"]["client_token"].as_str().unwrap())
}

fn leads(nodes: &Deployment, node: u8) -> bool {
    nodes.api(node).get("sys/leader")["is_self"] == true
}

fn cli(nodes: &Deployment, node: u8, api: &Api, arguments: &str) -> String {
    let mut command = nodes.command(built("conclave"), node);
    run(command.env("VAULT_TOKEN", api.token()).args(arguments.split_whitespace()))
}

/// Requires that OpenSSL accepts the CRL, and finds the certificate in it.
fn assert_revoked(nodes: &Deployment, api: &Api, issued: &Value) {
    let crl = api.get("pki/cert/crl")["data"]["certificate"].take();
    let [ca, crl, leaf] =
        [&issued["issuing_ca"], &crl, &issued["certificate"]].map(|pem| pem.as_str().unwrap());
    fs::write(nodes.path("trust.pem"), format!("{ca}\n{crl}\n")).unwrap();
    fs::write(nodes.path("leaf.pem"), leaf).unwrap();
    let mut verify = Command::new(program("openssl"));
    verify.args(["verify", "-crl_check", "-CAfile", "trust.pem", "leaf.pem"]);
    let errors = verify.current_dir(nodes.path("")).output().unwrap().stderr;
    let errors = String::from_utf8_lossy(&errors);
    assert!(errors.contains("certificate revoked") && !errors.contains("yet valid"), "{errors}");
}
