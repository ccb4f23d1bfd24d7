//! Revocations and rotations that fail, against PostgreSQL and through the CLI.

use conclave_e2e::{Api, Cluster, run};
use conclave_testkit::{Postgres, wait_for};
use serde_json::{Value, json};

/// Mounts `database/` with a connection and a role for each name. Each has its own administrator.
fn mount(api: &Api, postgres: &Postgres, namespace: &str, names: &[&str]) {
    api.post(&format!("{namespace}sys/mounts/database"), json!({"type": "database"}));
    for name in names {
        postgres.query(&format!("CREATE ROLE {name} SUPERUSER LOGIN PASSWORD 'first'")).unwrap();
        let connection = json!({
            "plugin_name": "postgresql-database-plugin", "allowed_roles": "*",
            "connection_url": postgres.connection_url(), "username": name, "password": "first",
        });
        api.post(&format!("{namespace}database/config/{name}"), connection);
        let create = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#;
        let role = json!({"db_name": name, "creation_statements": create});
        api.post(&format!("{namespace}database/roles/{name}"), role);
    }
}

/// Changes an administrator's password without the engine's knowledge, and ends its sessions.
fn lock_out(postgres: &Postgres, name: &str) {
    postgres.query(&format!("ALTER ROLE {name} PASSWORD 'second'")).unwrap();
    let sessions = format!("FROM pg_stat_activity WHERE usename = '{name}'");
    postgres.query(&format!("SELECT pg_terminate_backend(pid, 5000) {sessions}")).unwrap();
}

fn issue(api: &Api, path: &str, count: usize) -> Vec<String> {
    let user = |_| api.get(path)["data"]["username"].as_str().unwrap().to_owned();
    (0..count).map(user).collect()
}

fn existing(postgres: &Postgres, users: &[String]) -> usize {
    let query = format!("SELECT count(*) FROM pg_roles WHERE rolname IN ('{}')", users.join("','"));
    postgres.query(&query).unwrap().trim().parse().unwrap()
}

/// Waits until `count` leases are listed with a refused login.
fn wait_for_failing(cluster: &Cluster, count: usize) -> Vec<Value> {
    wait_for("failing leases", || {
        let output = cluster.cli(&["lease", "failing", "-format=json"]).output().unwrap();
        let leases: Vec<Value> = serde_json::from_slice(&output.stdout).ok()?;
        let is_refused = |lease: &Value| lease["error"].to_string().contains("authentication");
        (leases.len() == count && leases.iter().all(is_refused)).then_some(leases)
    })
}

fn wait_for_metric(cluster: &Cluster, start: &str) {
    let metrics = || cluster.nodes[cluster.leader()].api.metrics();
    wait_for(start, || metrics().lines().find(|line| line.starts_with(start)).map(drop));
}

#[test]
#[ignore = "needs postgres"]
fn failing_revocations_outlive_their_mount_and_leader_until_repaired() {
    let (mut cluster, postgres) = (Cluster::start(3), Postgres::start());
    let api = cluster.api();
    mount(&api, &postgres, "", &["broken", "healthy"]);
    let stuck = issue(&api, "database/creds/broken", 40);
    let others = issue(&api, "database/creds/healthy", 5);
    lock_out(&postgres, "broken");
    run(&mut cluster.cli(&["lease", "revoke", "-prefix", "database/creds/broken"]));
    let accessor = wait_for_failing(&cluster, 40)[0]["mount_accessor"].as_str().unwrap().to_owned();
    wait_for("a log line for each user", || {
        stuck.iter().all(|user| cluster.log().contains(user)).then_some(())
    });

    // Terraform's order: the role, the connection, the mount.
    api.ok("DELETE", "database/roles/healthy", Value::Null);
    api.ok("DELETE", "database/config/healthy", Value::Null);
    assert_eq!(existing(&postgres, &others), 0);
    let (status, refusal) = api.request("DELETE", "database/config/broken", Value::Null);
    assert!(status == 400 && refusal.to_string().contains("authentication"), "{status} {refusal}");
    api.ok("DELETE", "sys/mounts/database", Value::Null);

    cluster.kill_leader();
    wait_for_failing(&cluster, 40);
    wait_for_metric(&cluster, "conclave_lease_revocations_failing 40");
    assert_eq!(cluster.api().get("sys/leases/count")["data"]["lease_count"], 40);
    let table = run(&mut cluster.cli(&["lease", "failing"]));
    assert!(table.contains("database/ (disabled)") && table.contains(&stuck[0]), "{table}");
    assert_eq!(
        cluster.cli(&["lease", "retry", &accessor]).output().unwrap().status.code(),
        Some(2)
    );

    let settings = run(&mut cluster.cli(&["lease", "repair", &accessor, "config/broken"]));
    assert!(settings.contains("postgresql-database-plugin") && !settings.contains("first"));
    run(&mut cluster.cli(&["lease", "repair", &accessor, "config/broken", "password=second"]));
    // The leader's own retry may come first, so any exit code is valid.
    cluster.cli(&["lease", "retry", &accessor]).output().unwrap();
    wait_for_failing(&cluster, 0);
    assert_eq!(existing(&postgres, &stuck), 0);
    wait_for_metric(&cluster, "conclave_lease_revocations_failing 0");
}

#[test]
#[ignore = "needs postgres"]
fn a_tenants_failures_are_named_and_its_parent_resolves_them() {
    let (cluster, postgres) = (Cluster::start(1), Postgres::start());
    let api = cluster.api();
    api.post("sys/namespaces/team", json!({}));
    mount(&api, &postgres, "team/", &["orders"]);
    postgres.query("CREATE ROLE report LOGIN").unwrap();
    let role = json!({"db_name": "orders", "username": "report", "rotation_period": 5});
    api.post("team/database/static-roles/report", role);
    let users = issue(&api, "team/database/creds/orders", 3);
    lock_out(&postgres, "orders");

    wait_for("the role's error", || {
        let role = api.get("team/database/static-roles/report");
        role["data"]["last_error"].as_str()?.contains("authentication").then_some(())
    });
    let labels = r#"namespace="team/",mount="database/",engine_job="rotate-role/report""#;
    wait_for_metric(&cluster, &format!("conclave_engine_job_failures_total{{{labels}}}"));
    let names = ["an engine job failed", "team/", "database/", "rotate-role/report"];
    assert!(cluster.log().lines().any(|line| names.iter().all(|name| line.contains(name))));

    api.ok("DELETE", "sys/namespaces/team", Value::Null);
    let lease = wait_for_failing(&cluster, 3).remove(0);
    let [accessor, id, user] =
        ["mount_accessor", "lease_id", "credential"].map(|field| lease[field].as_str().unwrap());
    assert!(run(&mut cluster.cli(&["lease", "force", "-lease-id", id, accessor])).contains(user));
    run(&mut cluster.cli(&["lease", "repair", accessor, "config/orders", "password=second"]));
    wait_for_failing(&cluster, 0);
    assert_eq!((existing(&postgres, &users), existing(&postgres, &[user.into()])), (1, 1));
}

#[test]
#[ignore = "needs postgres"]
fn a_slow_revocation_completes() {
    let (cluster, postgres) = (Cluster::start(1), Postgres::shared());
    let api = cluster.api();
    cluster.mount_database(&postgres, "1h");
    let statements = ["SELECT pg_sleep(10.5)", r#"DROP ROLE "{{name}}""#];
    api.post("database/roles/app", json!({ "revocation_statements": statements }));
    let users = issue(&api, "database/creds/app", 1);
    run(&mut cluster.cli(&["lease", "revoke", "-prefix", "database/creds/app"]));
    wait_for("the user to be dropped", || (existing(&postgres, &users) == 0).then_some(()));
    assert!(!cluster.log().contains("could not be revoked"));
}
