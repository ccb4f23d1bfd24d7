//! What a restore in place keeps of the state that it replaces.

use std::fs;
use std::path::Path;
use std::process::Command;

use conclave_e2e::{Api, built, run};
use conclave_fakes::Fake;
use conclave_testkit::{Postgres, faketime_variables, program, wait_until};
use serde_json::{Value, json};

use super::deployment::Deployment;
use super::restores::{cli, crl_number, mount_database, save, start};

const NODES: [u8; 3] = [1, 2, 3];
const DESTINATION: &str = "sys/sync/destinations/webhook/app";
const REPORT: &str = "operator region lost-writes";

#[test]
#[ignore = "needs faketime, openssl and postgres"]
fn a_restore_after_a_week_loses_no_key_or_login_and_sends_no_old_value() {
    let (postgres, mut nodes) = (Postgres::start(), Deployment::new(&NODES, ""));
    let receiver = Fake::start(Vec::new(), |values: &mut Vec<String>, request| {
        values.push(request.json["value"].as_str().unwrap_or("deleted").to_owned());
        (200, json!({}))
    });
    NODES.into_iter().for_each(|node| nodes.start(node));
    nodes.wait_for_voters(&NODES);
    prepare(&nodes.api(1), &postgres, &receiver.url);
    let mut work = vec![Work::of_day(0, &nodes.api(1), &receiver)];
    let (backup, mut new_mounts) = (save(&nodes), Vec::new());

    for (day, offset, namespace) in [(3, "+3d", ""), (7, "+7d", "team/")] {
        let clock = [&faketime_variables()[..], &[("FAKETIME", offset)]].concat();
        NODES.into_iter().for_each(|node| nodes.kill(node));
        NODES.into_iter().for_each(|node| nodes.start_with(node, &clock));
        nodes.wait_for_voters(&NODES);
        nodes.wait_for_metric(1, "conclave_clock_hold", |is_held| is_held > 0.0);
        cli(&nodes, "operator clock confirm");
        work.push(Work::of_day(day, &nodes.api(1), &receiver));
        new_mounts.push(NewMounts::enable(namespace, &nodes.api(1), &postgres));
    }
    nodes
        .api(1)
        .post("sys/leases/revoke", json!({"lease_id": work[1].lease["lease_id"], "sync": true}));
    let (sent, crl) = (receiver.state().clone(), crl_number(&nodes, "crl"));

    let outcome = cli(&nodes, &format!("operator snapshot restore -format=json {backup}"));
    let outcome: Value = outcome.parse().unwrap();
    assert!(crl_number(&nodes, "crl") > crl);
    let leader: u8 = outcome["replaced_state"]["node"].as_str().unwrap()[1..].parse().unwrap();
    nodes.kill(leader);
    let survivor = 1 + leader % 3;
    nodes.write(survivor, "kv/after", &json!({"a": 1}));
    let api = nodes.api(survivor);
    assert_eq!(api.get("secret/data/app/db")["data"]["data"]["day"], 0);
    work.iter().for_each(|it| it.assert_kept(&api));
    new_mounts.iter().for_each(|it| it.assert_carried_over(&nodes, &api, &outcome));

    // Issuing and revoking need the last root password.
    let logs_in = |lease: &Value| logs_in(&postgres, &lease["data"]);
    assert_eq!(Vec::from_iter(work.iter().map(|it| logs_in(&it.lease))), [true, false, true]);
    assert!(logs_in(&api.retrying(&[400, 500, 502, 503]).get("database/creds/app")));
    wait_until("the static password", || logs_in(&api.get("database/static-creds/service")));
    api.post("sys/leases/revoke-prefix/database", json!({"sync": true}));
    for (new, container) in new_mounts.iter().zip(["new-database", "team"]) {
        assert!(logs_in(&new.lease));
        api.post(&format!("sys/lost-writes/purge/{container}"), json!({}));
        wait_until("the revocation", || !logs_in(&new.lease));
    }
    assert_eq!(
        postgres.query("SELECT count(*) FROM pg_roles WHERE rolname LIKE 'v-%'").unwrap(),
        "0"
    );

    nodes.wait(survivor, "sys/sync/status", |it| it["destinations"][0]["counts"]["held"] == 1);
    assert_eq!(*receiver.state(), sent);
    api.post("sys/lost-writes/restore/secret/app/db", json!({}));
    nodes.wait(survivor, "sys/sync/status", |it| it["destinations"][0]["counts"]["synced"] == 1);
    assert_eq!(receiver.state().last(), sent.last());
}

#[test]
#[ignore = "needs postgres"]
fn leases_of_a_lost_connection_are_revoked_with_or_without_its_restore() {
    let (postgres, nodes) = (Postgres::start(), start(""));
    let api = nodes.api(1);
    api.post("sys/mounts/database", json!({"type": "database"}));
    let restore = format!("operator snapshot restore {}", save(&nodes));
    postgres.query("CREATE ROLE admin LOGIN SUPERUSER PASSWORD 'initial'").unwrap();
    let connection = json!({
        "plugin_name": "postgresql-database-plugin", "connection_url": postgres.connection_url(),
        "username": "admin", "password": "initial", "allowed_roles": "*",
    });
    api.post("database/config/new", connection);
    api.post("database/rotate-root/new", json!({}));
    let create = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#;
    api.post("database/roles/app", json!({"db_name": "new", "creation_statements": create}));
    let [first, second] = [(); 2].map(|()| api.get("database/creds/app"));
    (0..2).for_each(|_| drop(cli(&nodes, &restore)));

    let revoke = |lease: &Value| {
        api.post("sys/leases/lookup", json!({"lease_id": lease["lease_id"]}));
        assert!(logs_in(&postgres, &lease["data"]));
        api.post("sys/leases/revoke", json!({"lease_id": lease["lease_id"], "sync": true}));
        assert!(!logs_in(&postgres, &lease["data"]));
    };
    revoke(&first);
    api.post("sys/lost-writes/restore/database/config/new", json!({}));
    api.post("database/rotate-root/new", json!({}));
    revoke(&second);
}

#[test]
#[ignore = "needs postgres"]
fn repeated_restores_of_a_paused_cluster_keep_the_working_passwords() {
    let (postgres, nodes) = (Postgres::start(), start(""));
    let api = nodes.api(1);
    mount_database(&api, &postgres, "24h");
    let restore = format!("operator snapshot restore {}", save(&nodes));
    cli(&nodes, &restore);
    assert_eq!(api.get("database/static-creds/service")["warnings"], Value::Null);
    api.post("database/rotate-root/main", json!({}));
    api.post("database/rotate-role/service", json!({}));
    let both_work = || {
        ["creds/app", "static-creds/service"].into_iter().all(|path| {
            let (status, response) = api.request("GET", &format!("database/{path}"), Value::Null);
            status == 200 && logs_in(&postgres, &response["data"])
        })
    };
    cli(&nodes, "operator pause");
    for _ in 0..2 {
        let output = cli(&nodes, &restore);
        assert!(both_work() && !output.contains("record"), "{output}");
    }
    // With other settings, only the job can decide, so its candidates must be carried over.
    api.post("database/config/main", json!({"max_open_connections": 3}));
    (0..2).for_each(|_| drop(cli(&nodes, &restore)));
    cli(&nodes, "operator resume");
    wait_until("the repair", both_work);
}

#[test]
fn the_kept_file_undoes_a_restore_until_the_report_is_acknowledged() {
    let nodes = start("");
    let (api, backup) = (nodes.api(1), save(&nodes));
    api.post("kv/later", json!({"a": 1}));
    let restore = |file: &str| {
        let output = cli(&nodes, &format!("operator snapshot restore {file}"));
        output.lines().find_map(|it| it.split_once("is kept on n1: ")).unwrap().1.to_owned()
    };
    let first = restore(&backup);
    api.expect(404, "GET", "kv/later", Value::Null);
    assert!(cli(&nodes, REPORT).contains("kv/later"));
    nodes.wait_for_metric(1, "conclave_lost_writes_unacknowledged", |open| open > 0.0);

    let mut files = vec![restore(&first), first];
    assert_eq!(api.get("kv/later")["data"]["a"], 1);
    assert!(!cli(&nodes, REPORT).contains("kv/later"));
    files.extend([restore(&backup), restore(&backup)]);
    let kept = || Vec::from_iter(files.iter().map(|it| Path::new(it).exists()));
    assert_eq!(kept(), [false, true, true, true], "the oldest and the two newest stay");
    cli(&nodes, &format!("{REPORT} acknowledge"));
    wait_until("the files to be deleted", || kept() == [false; 4]);
}

#[test]
#[ignore = "needs script"]
fn a_terminal_sees_the_plan_and_chooses_whether_removals_are_repeated() {
    let nodes = start("");
    let api = nodes.api(1);
    api.post("sys/auth/userpass", json!({"type": "userpass"}));
    api.post("auth/userpass/users/left", json!({"password": "first"}));
    let backup = save(&nodes);
    api.ok("DELETE", "auth/userpass/users/left", Value::Null);
    let exists = || api.request("GET", "auth/userpass/users/left", Value::Null).0 == 200;
    let (script, conclave) = (program("script"), built("conclave"));
    for (answers, is_restored, is_back) in
        [("n n", false, false), ("y y", true, false), ("n y", true, true)]
    {
        api.post("kv/later", json!({"a": 1}));
        let (script, conclave) = (script.display(), conclave.display());
        let command = format!("{conclave} operator snapshot restore {backup}");
        let line = format!("printf '%s\\n' {answers} | {script} -qc '{command}' /dev/null; :");
        let output = run(nodes.command("/bin/sh", 1).args(["-c", &line]));
        let plan = output.split("Repeat all removals of access (1)").next().unwrap();
        assert!(plan.contains("auth/userpass/users/left") && plan.contains("kv/later"), "{output}");
        let later = api.request("GET", "kv/later", Value::Null).0;
        assert_eq!((later == 404, exists()), (is_restored, is_back), "{output}");
    }
    let (script, conclave) = (script.display(), conclave.display());
    let line = format!("echo n | {script} -qc '{conclave} {REPORT} acknowledge' /dev/null; :");
    let output = run(nodes.command("/bin/sh", 1).args(["-c", &line]));
    assert!(output.contains("stays undone: auth/userpass/users/left"), "{output}");
    let output = cli(&nodes, &format!("{REPORT} repeat"));
    assert!(output.contains("Success!") && !exists(), "{output}");
}

#[test]
fn a_foreign_backup_names_what_it_replaces_and_keeps_it() {
    let (other, nodes) = (start(""), start(""));
    nodes.api(1).post("kv/mine", json!({"a": 1}));
    let restore = |flags: &str, file: &str| -> Value {
        let command = format!("operator snapshot restore -force -format=json {flags} {file}");
        cli(&nodes, &command).parse().unwrap()
    };
    let backup = save(&other);
    let warnings = restore("-dry-run", &backup)["warnings"].to_string();
    assert!(warnings.contains("not empty") && warnings.contains("kv/"), "{warnings}");
    let outcome = restore("", &backup);
    nodes.wait(1, "sys/mounts", |_| true);
    nodes.api(1).expect(404, "GET", "kv/mine", Value::Null);
    restore("", outcome["replaced_state"]["path"].as_str().unwrap());
    nodes.wait(1, "kv/mine", |value| value["a"] == 1);
}

/// What clients and other systems hold from one day.
struct Work {
    ciphertexts: [(String, Value); 2],
    lease: Value,
    revoked_serial: String,
}

impl Work {
    fn of_day(day: u32, api: &Api, receiver: &Fake<Vec<String>>) -> Self {
        let value = json!({"day": day});
        api.retrying(&[503]).post("secret/data/app/db", json!({"data": value}));
        let text = value.to_string();
        wait_until("the copy", || receiver.state().last() == Some(&text));
        for path in [
            "transit/keys/orders/rotate",
            "database/rotate-root/main",
            "database/rotate-role/service",
        ] {
            api.post(path, json!({}));
        }
        let ciphertexts = ["orders".to_owned(), format!("day-{day}")].map(|key| {
            let body = json!({"plaintext": "YQ=="});
            let ciphertext =
                api.post(&format!("transit/encrypt/{key}"), body)["data"]["ciphertext"].take();
            (key, ciphertext)
        });
        let serial =
            api.post("pki/issue/web", json!({"common_name": "web"}))["data"]["serial_number"]
                .take();
        api.post("pki/revoke", json!({"serial_number": serial}));
        let revoked_serial = serial.as_str().unwrap().to_owned();
        Self { ciphertexts, lease: api.get("database/creds/app"), revoked_serial }
    }

    fn assert_kept(&self, api: &Api) {
        for (key, ciphertext) in &self.ciphertexts {
            let body = json!({"ciphertext": ciphertext});
            assert_eq!(
                api.post(&format!("transit/decrypt/{key}"), body)["data"]["plaintext"],
                "YQ=="
            );
        }
        let certificate = api.get(&format!("pki/cert/{}", self.revoked_serial));
        assert_ne!(certificate["data"]["revocation_time"], 0);
    }
}

/// What clients hold from mounts that the backup lacks.
struct NewMounts {
    namespace: &'static str,
    ciphertext: Value,
    certificate: Value,
    lease: Value,
}

impl NewMounts {
    fn enable(namespace: &'static str, api: &Api, postgres: &Postgres) -> Self {
        if !namespace.is_empty() {
            api.post(&format!("sys/namespaces/{}", namespace.trim_end_matches('/')), json!({}));
        }
        let post = |path: &str, body| api.post(&[namespace, path].concat(), body)["data"].take();
        for kind in ["transit", "pki", "ssh", "database"] {
            post(&format!("sys/mounts/new-{kind}"), json!({"type": kind}));
        }
        post("sys/auth/new", json!({"type": "userpass"}));
        post("auth/new/users/ada", json!({"password": "first"}));
        post("new-ssh/config/ca", json!({"key_type": "ed25519"}));
        post("new-pki/root/generate/internal", json!({"common_name": "new", "key_type": "ec"}));
        post("new-pki/roles/web", json!({"allow_any_name": true, "key_type": "ec", "ttl": "400h"}));
        let user = format!("admin_{}", namespace.len());
        postgres.query(&format!("CREATE ROLE {user} LOGIN SUPERUSER PASSWORD 'initial'")).unwrap();
        let connection = json!({
            "plugin_name": "postgresql-database-plugin", "connection_url": postgres.connection_url(),
            "username": user, "password": "initial", "allowed_roles": "*",
        });
        post("new-database/config/main", connection);
        post("new-database/rotate-root/main", json!({}));
        let create = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#;
        post("new-database/roles/app", json!({"db_name": "main", "creation_statements": create}));
        Self {
            namespace,
            ciphertext: post("new-transit/encrypt/k", json!({"plaintext": "YQ=="}))["ciphertext"]
                .take(),
            certificate: post("new-pki/issue/web", json!({"common_name": "web"})),
            lease: api.get(&format!("{namespace}new-database/creds/app")),
        }
    }

    fn assert_carried_over(&self, nodes: &Deployment, api: &Api, outcome: &Value) {
        let path = |path: &str| [self.namespace, path].concat();
        for key in ["new-transit/keys/k", "new-pki/key/", "new-ssh/config/ca"] {
            let is_key = |it: &Value| {
                it["namespace"] == self.namespace && it["object"].as_str().unwrap().starts_with(key)
            };
            assert!(outcome["merge"]["findings"].as_array().unwrap().iter().any(is_key), "{key}");
        }
        let body = json!({"ciphertext": self.ciphertext});
        assert_eq!(api.post(&path("new-transit/decrypt/k"), body)["data"]["plaintext"], "YQ==");
        api.expect(404, "POST", &path("new-pki/issue/web"), json!({"common_name": "web"}));
        api.expect(404, "POST", &path("auth/new/login/ada"), json!({"password": "first"}));

        let assert_verifies_as = |expected: &str| {
            let pem =
                |name| api.get(&path(name))["data"]["certificate"].as_str().unwrap().to_owned();
            let (trusted, leaf) = (nodes.path("trusted.pem"), nodes.path("leaf.pem"));
            fs::write(&trusted, ["new-pki/cert/ca", "new-pki/cert/crl"].map(pem).join("\n"))
                .unwrap();
            fs::write(&leaf, self.certificate["certificate"].as_str().unwrap()).unwrap();
            // A week and a minute, because OpenSSL's clock is coarser than that of the nodes.
            let output = Command::new(program("openssl"))
                .envs(faketime_variables())
                .env("FAKETIME", "+10081m")
                .args(["verify", "-crl_check", "-CAfile"])
                .args([trusted, leaf])
                .output()
                .unwrap();
            let output = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert!(output.contains(expected), "{output}");
        };
        assert_verifies_as(": OK");
        api.post(
            &path("new-pki/revoke"),
            json!({"serial_number": self.certificate["serial_number"]}),
        );
        assert_verifies_as("certificate revoked");
    }
}

fn prepare(api: &Api, postgres: &Postgres, receiver: &str) {
    mount_database(api, postgres, "720h");
    for (path, kind) in [("pki", "pki"), ("transit", "transit"), ("secret", "kv-v2")] {
        api.post(&format!("sys/mounts/{path}"), json!({"type": kind}));
    }
    api.post("pki/root/generate/internal", json!({"common_name": "ca", "key_type": "ec"}));
    api.post("pki/roles/web", json!({"allow_any_name": true, "key_type": "ec", "ttl": "400h"}));
    api.post("transit/keys/orders", json!({}));
    api.post(DESTINATION, json!({"url": receiver, "signing_secret": "s".repeat(32)}));
    api.post(&format!("{DESTINATION}/associations/set"), json!({"path": "secret/app/"}));
}

fn logs_in(postgres: &Postgres, credential: &Value) -> bool {
    let [user, password] = ["username", "password"].map(|it| credential[it].as_str().unwrap());
    postgres.query_as(user, password, "SELECT 1").is_ok()
}
