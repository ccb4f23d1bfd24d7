//! The ways back after a lost administrator or a lost machine.

use std::fs;
use std::process::Command;

use conclave_e2e::run;
use conclave_testkit::wait_until;
use serde_json::{Value, json};

use super::machine::{Machine, check_no_root_token, fails, notes, text, token_of};

#[test]
fn the_shares_bring_back_an_administrator_however_the_last_was_lost() {
    let machine = Machine::new();
    let printed = machine.set_up("--admin anna --invitation-ttl 1s");
    let (shares, other) = (&printed["shares"], Machine::new().set_up("--admin ben"));
    fails(machine.recover_admin("anna", shares), "is the server running?");
    let _server = machine.start();
    machine.wait_until_ready();
    let lookup = json!({"token": token_of(text(&printed["link"]))});
    wait_until("the invitation's expiry", || {
        machine.api().request("POST", "sys/invitation/lookup", lookup.clone()).0 == 400
    });
    fails(conclave(&machine, "", "operator generate-root -init"), "conclaved recover-admin");
    fails(machine.recover_admin("anna", &json!([shares[0], shares[0]])), "the input has 1");
    fails(machine.recover_admin("anna", &other), "shares");

    assert!(!notes(&mut machine.recover_admin("anna", shares)).contains("keeps these roles"));
    let recover = || {
        let anna = machine.accept(&run(&mut machine.recover_admin("anna", shares)));
        check_no_root_token(&anna);
        anna
    };
    for (method, path, body) in [
        ("POST", "auth/token/revoke-self", Value::Null),
        ("POST", "sys/people/anna/roles", json!({"remove": ["admin"], "force": true})),
        ("POST", "sys/people/anna/remove", json!({"force": true})),
        ("DELETE", "sys/policies/acl/administrator", Value::Null),
        ("DELETE", "identity/group/name/administrators", Value::Null),
        ("DELETE", "auth/userpass/users/anna", Value::Null),
        ("DELETE", "sys/auth/userpass", Value::Null),
    ] {
        recover().ok(method, path, body);
        println!("after {method} {path}");
    }
    let (policy, group) = ("sys/policies/acl/administrator", "identity/group/name/administrators");
    for (path, damage) in [
        (policy, json!({"policy": r#"path "nothing" { capabilities = ["read"] }"#})),
        (group, json!({"policies": ["admins"]})),
    ] {
        recover().post(path, damage);
        fails(machine.recover_admin("anna", shares), "--root-token");
        let root =
            machine.api().with_token(&run(&mut machine.recover_admin("--root-token", shares)));
        root.ok("DELETE", path, Value::Null);
        root.post("auth/token/revoke-self", Value::Null);
    }
    recover();
}

#[test]
fn a_new_machine_with_the_old_key_restores_a_backup() {
    let (old, new) = (Machine::new(), Machine::new());
    let printed = old.set_up("--admin anna");
    let server = old.start();
    let anna = old.accept(text(&printed["link"]));
    anna.post("secret/data/app", json!({"data": {"key": "value"}}));
    assert_eq!(anna.get("sys/config/safeguards")["data"]["enabled"], false);
    let backup = old.home.path().join("backup.snap");
    run(conclave(&old, anna.token(), "operator snapshot save").arg(&backup));
    drop(server);
    fs::copy(&backup, old.path("backups/a.snap")).unwrap();
    fs::remove_dir_all(old.path("data")).unwrap();
    fails(old.setup("--admin anna"), "The newest backup of cluster");

    fs::create_dir(new.path("")).unwrap();
    fs::copy(old.path("seal.key"), new.path("seal.key")).unwrap();
    let printed = new.set_up("--admin temporary");
    let _server = new.start();
    let temporary = new.accept(text(&printed["link"]));
    let mut restore = conclave(&new, temporary.token(), "operator snapshot restore -force");
    assert!(notes(restore.arg(&backup)).contains("login -ca-fingerprint"));
    super::joining::wait_for_ca(&new, &old);
    let secret = new.api().with_token(anna.token()).retrying(&[503]).get("secret/data/app");
    assert_eq!(secret["data"]["data"]["key"], "value");
}

#[test]
fn a_lost_key_or_data_directory_is_not_taken_for_a_new_server() {
    let machine = Machine::new();
    machine.set_up("--admin anna");
    fails(machine.setup("--admin anna --new-cluster"), "has a cluster");
    fs::rename(machine.path("seal.key"), machine.path("away")).unwrap();
    fails(machine.setup("--admin anna"), "seal.key does not exist");
    fails(machine.verify(), "seal.key does not exist");
    fs::rename(machine.path("away"), machine.path("seal.key")).unwrap();

    fs::write(machine.path("backups/old.snap"), "").unwrap();
    fs::remove_dir_all(machine.path("data")).unwrap();
    fails(machine.setup("--admin anna"), "snapshot restore");
    assert_eq!(machine.set_up("--admin anna --new-cluster")["changed"], true);
}

fn conclave(machine: &Machine, token: &str, arguments: &str) -> Command {
    let mut command = machine.conclave(arguments);
    command.env("CONCLAVE_TOKEN", token);
    command.env("CONCLAVE_ADDR", format!("https://127.0.0.1:{}", machine.port));
    command.env("CONCLAVE_CACERT", machine.path("data/tls/api-ca.crt"));
    command
}
