//! Restore drills, restores in place, and pausing.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};

use conclave_e2e::{Api, built, run};
use conclave_testkit::{Postgres, Signal, program, signal, wait_for};
use serde_json::{Value, json};

use crate::cluster::deployment::Deployment;

const ACCOUNTS: &str =
    "SELECT rolname, rolpassword, rolvaliduntil FROM pg_authid WHERE rolcanlogin ORDER BY 1";
const DYNAMIC_USERS: &str = "SELECT count(*) FROM pg_roles WHERE rolname LIKE 'v-%'";
const STATUS: &str = "sys/storage/raft/snapshot-auto/status/test";

#[test]
#[ignore = "needs postgres"]
fn a_restored_copy_leaves_the_database_alone_until_it_is_resumed() {
    let postgres = Postgres::start();
    let (production, mut copy) = (start(""), start(""));
    // Paused, so that every change to the database would be the copy's.
    cli(&production, "operator pause");
    let api = production.api(1);
    mount_database(&api, &postgres, "10s");
    api.post("sys/mounts/ldap", json!({"type": "ldap"}));
    let owner = api.post("auth/token/create", json!({}))["auth"]["client_token"].take();
    api.with_token(owner.as_str().unwrap()).get("database/creds/app");
    let lease = json!({"lease_id": api.get("database/creds/app")["lease_id"]});
    let short = api.get("database/creds/app")["lease_id"].take();
    api.post("sys/leases/renew", json!({"lease_id": short, "increment": 1}));
    let timer = api.post("auth/token/create", json!({"ttl": "12s"}))["auth"]["client_token"].take();
    let (backup, accounts) = (save(&production), postgres.query(ACCOUNTS).unwrap());

    let output = cli(&copy, &format!("operator snapshot restore -force {backup}"));
    assert!(output.contains("paused") && output.contains("operator resume"), "{output}");
    copy.kill(1);
    copy.config = schedule(&copy.path("backups"));
    copy.start(1);
    copy.wait(1, "database/static-creds/service", |_| true);
    copy.wait_for_metric(1, "conclave_core_paused", |paused| paused > 0.0);
    copy.wait_for_log(1, "the cluster is paused");
    assert!(cli(&copy, "status").contains("true (by restore, since "));
    let api = copy.api(1);
    wait_for("a token to expire", || {
        let timer = api.with_token(timer.as_str().unwrap());
        (timer.request("GET", "auth/token/lookup-self", Value::Null).0 == 403).then_some(())
    });

    for (path, body) in [
        ("database/rotate-root/main", json!({})),
        ("database/rotate-role/service", json!({})),
        ("ldap/library/shared/check-out", json!({})),
        ("sys/leases/renew", lease.clone()),
    ] {
        let (status, error) = api.request("POST", path, body);
        assert_eq!(status, if path.ends_with("renew") { 503 } else { 400 }, "{path}: {error}");
        assert!(error.to_string().contains("operator resume"), "{path}: {error}");
    }
    let (_, response) = api.request("POST", "sys/leases/revoke", lease);
    assert!(response.to_string().contains("operator resume"), "{response}");
    api.post("auth/token/revoke", json!({"token": owner}));
    let own = api.get("database/creds/app")["lease_id"].take();
    api.post("sys/leases/revoke", json!({"lease_id": own, "sync": true}));
    api.ok("DELETE", "sys/mounts/database", Value::Null);

    // The node keeps its keys in a second drill, and every job is overdue.
    let file = fs::read(&backup).unwrap();
    let response = api.send_raw("POST", "sys/storage/raft/snapshot-force", &[], &file).unwrap();
    assert_eq!(response.status, 204);
    assert_eq!(response.header("x-conclave-paused"), Some("true"));
    copy.wait(1, "sys/leases/failing", |queued| queued.to_string().contains(&short.to_string()));
    assert_eq!(api.get("sys/health")["pause_cause"], "restore");
    assert_eq!(postgres.query(ACCOUNTS).unwrap(), accounts);
    assert!(!copy.path("backups").exists());
    assert_eq!(production.api(1).get("sys/seal-status")["pause_cause"], "operator");

    drop(production);
    cli(&copy, "operator resume");
    assert_eq!(cli(&copy, "status -field=paused"), "false");
    let users = || postgres.query(DYNAMIC_USERS).ok().filter(|count| count != "3");
    assert_eq!(wait_for("the expired user", users), "2");
    wait_for("the root rotation", || postgres.query_as("admin", "initial", "SELECT 1").err());
    copy.wait(1, STATUS, |status| status["last_success"] != "");
}

#[test]
fn a_drill_stays_marked_and_calls_nothing_of_production() {
    let logs = tempfile::tempdir().unwrap();
    let config = format!("audit_api_directory = \"{}\"", logs.path().display());
    let (production, mut copy) = (start(&config), start(&config));
    let (api, log) = (production.api(1), logs.path().join("audit.log"));
    let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
    api.post("sys/audit/file", json!({"type": "file", "options": {"file_path": log}}));
    api.post("sys/mounts/database", json!({"type": "database"}));
    let url = format!(
        "postgresql://{{{{username}}}}:{{{{password}}}}@{}/app",
        receiver.local_addr().unwrap()
    );
    let connection = json!({
        "plugin_name": "postgresql-database-plugin", "connection_url": url, "allowed_roles": "*",
        "username": "admin", "password": "secret", "verify_connection": false,
    });
    api.post("database/config/main", connection);
    api.post("database/roles/app", json!({"db_name": "main", "creation_statements": "SELECT 1"}));
    api.post("sys/auth/jwt", json!({"type": "jwt"}));
    let backup = save(&production);
    let file = fs::read(&backup).unwrap();
    let restore = |api: &Api, query: &str| {
        let path = format!("sys/storage/raft/snapshot-force?{query}");
        api.send_raw("POST", &path, &[], &file).unwrap().status
    };
    assert_eq!(restore(&api, "drill=true"), 400, "production cannot be marked");

    let plan = cli(&copy, &format!("operator snapshot restore -force -drill -dry-run {backup}"));
    assert!(plan.contains("would make this cluster a drill"), "{plan}");
    let output = cli(&copy, &format!("operator snapshot restore -force -drill {backup}"));
    assert!(output.contains("is a drill"), "{output}");
    copy.kill(1);
    copy.start(1);
    copy.wait(1, "database/config/main", |_| true);
    let own = save(&copy);
    for later in [backup, own] {
        assert_eq!(restore(&copy.api(1), "resume=true"), 400);
        cli(&copy, &format!("operator snapshot restore -force {later}"));
        copy.wait(1, "database/config/main", |_| true);
        assert!(cli(&copy, "status").contains("true (by drill, since "));
    }
    let keys = format!("http://{}/keys", receiver.local_addr().unwrap());
    for (method, path, body) in [
        ("POST", "sys/resume", json!({"force": true})),
        ("GET", "database/creds/app", Value::Null),
        ("POST", "database/rotate-root/main", json!({})),
        ("POST", "auth/jwt/config", json!({"jwks_url": keys})),
    ] {
        let refusal = copy.api(1).expect(400, method, path, body);
        assert!(refusal.to_string().contains("drill or rehearsal"), "{path}: {refusal}");
    }
    receiver.set_nonblocking(true).unwrap();
    assert!(receiver.accept().is_err());
    assert!(!fs::read_to_string(log).unwrap().contains("database/creds/app"));
    assert!(copy.api(1).get("sys/audit")["data"]["file/"].is_null());
}

#[test]
fn a_new_cluster_refuses_batch_tokens_that_are_newer_than_its_backup() {
    let (old, new) = (start(""), start(""));
    let issue = |nodes: &Deployment| {
        let body = json!({"type": "batch", "policies": ["default"], "ttl": "1h"});
        let mut issued = nodes.api(1).post("auth/token/create-orphan", body);
        // A backup includes the tokens that are older than its last write.
        nodes.write(1, "kv/value", &json!({"is": "newer"}));
        issued["auth"]["client_token"].take()
    };
    let restore = |file: &str| {
        cli(&new, &format!("operator snapshot restore -force -resume {file}"));
        new.wait(1, "kv/value", |_| true);
    };
    let works = |token: &Value| {
        let api = new.api(1).with_token(token.as_str().unwrap());
        api.request("GET", "auth/token/lookup-self", Value::Null).0 == 200
    };
    let (older, backup) = (issue(&old), save(&old));
    // The token must be at least a millisecond newer.
    old.write(1, "kv/value", &json!({"is": "later"}));
    let newer = issue(&old);
    restore(&backup);
    let (later, own) = (issue(&old), issue(&new));
    let tokens = [&older, &newer, &later, &own];
    assert_eq!(tokens.map(works), [true, false, false, true]);
    restore(&save(&new));
    assert_eq!(tokens.map(works), [true, false, false, true]);
    restore(&backup);
    assert_eq!(tokens.map(works), [true, false, false, false]);
}

#[test]
#[ignore = "needs script"]
fn a_terminal_is_asked_before_a_copy_is_resumed() {
    let (production, copy) = (start(""), start(""));
    cli(&copy, &format!("operator snapshot restore -force {}", save(&production)));
    copy.wait(1, "sys/mounts", |_| true);
    let (script, conclave) = (program("script"), built("conclave"));
    for (answer, is_paused) in [("n", "true"), ("y", "false")] {
        let (script, conclave) = (script.display(), conclave.display());
        let line =
            format!("echo {answer} | {script} -qc '{conclave} operator resume' /dev/null; :");
        let output = run(copy.command("/bin/sh", 1).args(["-c", &line]));
        assert!(output.contains("[y/N]"), "{output}");
        assert_eq!(output.matches("a resume revokes").count(), 1, "{output}");
        assert_eq!(cli(&copy, "status -field=paused"), is_paused);
    }
}

#[test]
#[ignore = "needs openssl, postgres"]
fn a_restore_that_discards_reports_what_it_undoes_and_raises_crl_numbers() {
    let (postgres, nodes) = (Postgres::start(), start(""));
    let api = nodes.api(1);
    mount_database(&api, &postgres, "24h");
    for kind in ["pki", "transit"] {
        api.post(&format!("sys/mounts/{kind}"), json!({"type": kind}));
    }
    api.post("pki/root/generate/internal", json!({"common_name": "ca", "key_type": "ec"}));
    api.post("pki/roles/web", json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"}));
    let change = || {
        let mut issued = api.post("pki/issue/web", json!({"common_name": "web"}));
        let serial = issued["data"]["serial_number"].take();
        api.post("pki/revoke", json!({"serial_number": serial}));
        api.get("pki/crl/rotate");
        api.post("transit/keys/orders/rotate", json!({}));
        api.post("database/rotate-role/service", json!({}));
        let issued = api.get("database/creds/app");
        let credential = format!("{} ({})", issued["lease_id"], issued["data"]["username"]);
        (serial, credential.replace('"', ""))
    };
    api.post("transit/keys/orders", json!({}));
    change();
    let backup = save(&nodes);
    let (serial, lease) = change();
    let undone = json!({
        "revoked_certificates": {"count": 1, "names": [format!("pki/cert/{}", serial.as_str().unwrap())]},
        "key_versions": {"count": 1, "names": ["transit/keys/orders v3"]},
        "rotated_passwords": {"count": 1, "names": ["database/static-roles/service"]},
        "issued_credentials": {"count": 1, "names": [lease]},
    });
    let restore = |flags: &str| -> Value {
        let command = "operator snapshot restore -discard-replaced -format=json";
        cli(&nodes, &format!("{command} {flags} {backup}")).parse().unwrap()
    };
    let numbers = || ["crl", "crl/delta"].map(|path| crl_number(&nodes, path));
    let before = numbers();

    assert_eq!(restore("-dry-run")["undone"], undone);
    let file = fs::read(&backup).unwrap();
    let post =
        |path: &str| api.send_raw("POST", &format!("sys/storage/raft/{path}"), &[], &file).unwrap();
    assert_eq!(post("snapshot?dry_run=true").status, 400);
    assert_eq!(post("snapshot?resume=maybe").status, 400);
    assert_eq!(post("snapshot-preview?discard_replaced=true").json()["data"]["undone"], undone);
    assert_eq!(numbers(), before, "a preview changes nothing");

    let report = restore("");
    assert_eq!((&report["undone"], &report["paused"]), (&undone, &json!(false)));
    let restored = numbers();
    assert!(restored[0] > before[1] && restored[1] > restored[0], "{before:?} {restored:?}");
    api.get("pki/crl/rotate");
    let rotated = numbers();
    assert!(rotated[0] > restored[1]);

    cli(&nodes, "operator pause");
    assert_eq!(restore("")["paused"], true, "the backup does not end a pause");
    assert!(numbers()[0] > rotated[1]);
    api.post("database/rotate-root/main", json!({}));
    assert_eq!(restore("-resume")["paused"], false);
}

#[test]
#[ignore = "needs postgres"]
fn a_restore_that_discards_reserves_key_names_and_warns_of_old_passwords() {
    let (postgres, nodes) = (Postgres::start(), start(""));
    let api = nodes.api(1);
    mount_database(&api, &postgres, "24h");
    api.post("sys/mounts/transit", json!({"type": "transit"}));
    let backup = save(&nodes);
    api.post("database/rotate-role/service", json!({}));
    let encrypt = || api.request("POST", "transit/encrypt/orders", json!({"plaintext": "YQ=="}));
    assert_eq!(encrypt().0, 200);

    let command = format!("operator snapshot restore -discard-replaced {backup}");
    // A client that keeps encrypting would create the key again.
    let output = std::thread::scope(|scope| {
        let restore = scope.spawn(|| cli(&nodes, &command));
        while !restore.is_finished() {
            encrypt();
        }
        restore.join().unwrap()
    });
    assert!(output.contains("conclave list transit/reserved-keys"), "{output}");
    assert!(encrypt().1.to_string().contains("reserved"));
    let created = api.post("transit/keys/other", json!({}));
    assert!(created["warnings"].to_string().contains("lost history"), "{created}");

    let state = || {
        let secret = api.get("database/static-creds/service");
        let password = secret["data"]["password"].as_str().unwrap();
        let login = postgres.query_as("service", password, "SELECT 1");
        (secret["warnings"].to_string().contains("database/repair-role/service"), login.is_ok())
    };
    assert_eq!(state(), (true, false));
    cli(&nodes, "write -f database/repair-role/service");
    assert_eq!(state(), (false, true));
}

#[test]
fn an_interruption_after_the_upload_still_gets_the_report() {
    let (nodes, silent) = (start(""), TcpListener::bind("127.0.0.1:0").unwrap());
    let (api, backup) = (nodes.api(1), save(&nodes));
    api.post("sys/mounts/database", json!({"type": "database"}));
    let url = format!("postgres://a:b@{}/c?sslmode=disable", silent.local_addr().unwrap());
    let config = json!({"plugin_name": "postgresql-database-plugin", "connection_url": url});
    std::thread::scope(|scope| {
        // The restore waits for this call.
        scope.spawn(|| api.request("POST", "database/config/main", config));
        let connection = silent.accept().unwrap();
        let mut command = nodes.command(built("conclave"), 1);
        command.args(["operator", "snapshot", "restore", &backup]);
        let mut restore = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        nodes.wait_for_log(1, "waits for outside calls");
        signal(restore.id(), Signal::INT).unwrap();
        let mut errors = BufReader::new(restore.stderr.take().unwrap()).lines();
        assert!(errors.any(|line| line.unwrap().contains("cannot be cancelled")));
        drop((silent, connection));
        let output = restore.wait_with_output().unwrap();
        assert!(output.status.success() && output.stdout.starts_with(b"Success!"), "{output:?}");
    });
}

#[test]
fn a_replacement_cluster_does_not_shadow_the_old_backups() {
    let directory = tempfile::tempdir().unwrap();
    let old = start(&schedule(directory.path()));
    old.write(1, "kv/value", &json!({"is": "old"}));
    let mut status = old.wait(1, STATUS, |_| true);
    for _ in 0..2 {
        status = old.wait(1, STATUS, |now| now["last_success"] != status["last_success"]);
    }
    drop(old);
    let files = || {
        let paths = fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().path());
        let mut paths = Vec::from_iter(paths.filter(|path| path.extension().unwrap() == "snap"));
        paths.sort();
        paths
    };
    let before = files();

    let new = start_replacement(schedule(directory.path()));
    new.wait(1, STATUS, |status| status["last_snapshot_error"].to_string().contains("is empty"));
    assert_eq!(files(), before);
    let newest = before.last().unwrap().display();
    let output = cli(&new, &format!("operator snapshot restore -force -resume {newest}"));
    assert!(!output.contains("paused"), "{output}");
    new.wait(1, "kv/value", |value| value["is"] == "old");
    let after = wait_for("a new backup", || Some(files()).filter(|now| *now != before));
    assert!(before.iter().all(|file| after.contains(file)), "{after:?}");
}

#[test]
fn the_attempt_that_wrote_a_restored_backup_is_not_in_progress() {
    let directory = tempfile::tempdir().unwrap();
    let config = schedule(directory.path()).replace(r#""1s""#, r#""1h""#);
    let saved = start(&config).wait(1, STATUS, |status| status["last_success"] != "");
    let file = saved["last_snapshot_url"].as_str().unwrap().trim_start_matches("file://");

    let new = start_replacement(config);
    new.wait(1, STATUS, |status| status["last_snapshot_end"] != "");
    cli(&new, &format!("operator snapshot restore -force {file}"));
    let status = new.wait(1, STATUS, |now| {
        now["last_snapshot_start"] == saved["last_snapshot_start"] && now["in_progress"] == false
    });
    assert_eq!(status["last_snapshot_end"], "");
    assert_eq!(cli(&new, "status -field=paused"), "true");
}

pub(super) fn start(config: &str) -> Deployment {
    let mut nodes = Deployment::new(&[], config);
    nodes.start(1);
    nodes.wait(1, "sys/mounts", |_| true);
    nodes
}

/// Adds the schedule after the first start, which would refuse a destination with backups.
fn start_replacement(schedule: String) -> Deployment {
    let mut nodes = start("");
    nodes.kill(1);
    nodes.config = schedule;
    nodes.start(1);
    nodes.wait(1, "sys/mounts", |_| true);
    nodes
}

fn schedule(directory: &Path) -> String {
    format!(
        r#"backup "test" {{ interval = "1s" retain = 2 storage_type = "local" path_prefix = "{}" }}"#,
        directory.display()
    )
}

pub(super) fn cli(nodes: &Deployment, arguments: &str) -> String {
    run(nodes.command(built("conclave"), 1).args(arguments.split_whitespace()))
}

pub(super) fn save(nodes: &Deployment) -> String {
    let file = nodes.path("backup.snap").display().to_string();
    cli(nodes, &format!("operator snapshot save {file}"));
    file
}

/// A dynamic role, and a static role and a root password that rotate with this period.
pub(super) fn mount_database(api: &Api, postgres: &Postgres, period: &str) {
    let users = "CREATE ROLE service LOGIN; CREATE ROLE admin LOGIN SUPERUSER PASSWORD 'initial'";
    postgres.query(users).expect("the users are created");
    api.post("sys/mounts/database", json!({"type": "database"}));
    let connection = json!({
        "plugin_name": "postgresql-database-plugin", "connection_url": postgres.connection_url(),
        "username": "admin", "password": "initial", "allowed_roles": "*", "rotation_period": period,
    });
    api.post("database/config/main", connection);
    let create = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#;
    api.post("database/roles/app", json!({"db_name": "main", "creation_statements": create}));
    let role = json!({"db_name": "main", "username": "service", "rotation_period": period});
    api.post("database/static-roles/service", role);
}

pub(super) fn crl_number(nodes: &Deployment, path: &str) -> u64 {
    let file = nodes.path("crl.der");
    let crl = nodes.api(1).send_raw("GET", &format!("pki/{path}"), &[], &[]).expect("a response");
    fs::write(&file, crl.body).expect("the CRL is written");
    let arguments = ["crl", "-inform", "DER", "-noout", "-crlnumber", "-in"];
    let line = run(Command::new(program("openssl")).args(arguments).arg(file));
    u64::from_str_radix(line.trim_start_matches("crlNumber=").trim_start_matches("0x"), 16)
        .expect("a CRL number")
}
