//! The database engine with PostgreSQL.
//!
//! Statements that start with [`GATE`] fail until Vault has stopped. So Vault leaves an expired lease
//! and a rotation unfinished, however long the test takes.

use std::sync::Arc;

use conclave_testkit::{Postgres, wait_for};
use serde_json::{Value, json};

use super::{Scenario, configure, enable, renew, revoke, text};

pub(super) fn fill(scenario: &mut Scenario) {
    let postgres = Arc::new(Postgres::start());
    let users = ["rotated", "interrupted", "periodic", "yearly", "delayed"]
        .map(|name| format!("CREATE ROLE {name} SUPERUSER LOGIN PASSWORD 'canary';"));
    postgres.query(&format!("CREATE TABLE gate (); {}", users.concat())).unwrap();
    enable(scenario, "providers-db", "database");
    connections(scenario, &postgres);
    let gate = postgres.clone();
    scenario.check(move |_| drop(gate.query("INSERT INTO gate DEFAULT VALUES").unwrap()));
    leases(scenario, &postgres);
    static_roles(scenario, &postgres);
    interrupted_root_rotation(scenario, postgres);
}

fn connections(scenario: &mut Scenario, postgres: &Postgres) {
    for (name, plugin, url) in [
        ("rotated", "postgresql", postgres.connection_url().as_str()),
        ("interrupted", "postgresql", postgres.connection_url().as_str()),
        ("mysql", "mysql", "{{username}}:{{password}}@tcp(127.0.0.1:1)/"),
        ("mongodb", "mongodb", "mongodb://{{username}}:{{password}}@127.0.0.1:1/admin"),
    ] {
        let connection = json!({"plugin_name": format!("{plugin}-database-plugin"),
            "connection_url": url, "username": name, "password": "canary", "allowed_roles": "*",
            "verify_connection": plugin == "postgresql"});
        configure(scenario, &format!("providers-db/config/{name}"), connection);
    }
    scenario.vault.post("providers-db/rotate-root/rotated", Value::Null);
    let redis = json!({"plugin_name": "redis-database-plugin", "host": "127.0.0.1", "port": 1,
        "username": "admin", "password": "canary", "verify_connection": false});
    configure(scenario, "providers-db/config/redis", redis);
    let mssql = json!({"plugin_name": "mssql-database-plugin", "verify_connection": false,
        "connection_url": "sqlserver://admin:canary@127.0.0.1:1"});
    scenario.vault.post("providers-db/config/mssql", mssql);
    scenario.expect_finding("providers-db/config/mssql", "mssql-database-plugin");
}

fn leases(scenario: &mut Scenario, postgres: &Arc<Postgres>) {
    let vault = scenario.vault.clone();
    let role = |ttl: &str, revocation: &str| {
        json!({"db_name": "rotated", "default_ttl": ttl, "creation_statements": CREATE,
            "revocation_statements": revocation})
    };
    configure(scenario, "providers-db/roles/app", role("1h", DROP));
    configure(scenario, "providers-db/roles/brief", role("1s", &format!("{GATE}{DROP}")));
    vault.post("providers-db/roles/deleted", role("1h", r#"ALTER ROLE "{{name}}" NOLOGIN"#));
    let [live, expired, orphaned] =
        ["app", "brief", "deleted"].map(|role| vault.get(&format!("providers-db/creds/{role}")));
    vault.ok("DELETE", "providers-db/roles/deleted", Value::Null);

    let postgres = postgres.clone();
    let column = move |name: &str, issued: &Value| {
        let user = text(&issued["data"]["username"]);
        postgres.query(&format!("SELECT {name} FROM pg_roles WHERE rolname = '{user}'")).unwrap()
    };
    let (while_paused, held) = (column.clone(), expired.clone());
    scenario.check(move |conclave| {
        let request = json!({"lease_id": held["lease_id"]});
        conclave.retrying(&[503]).until("POST", "sys/leases/lookup", request, |response| {
            response.status == 400 || response.json()["data"]["ttl"] == 0
        });
        assert_eq!(while_paused("1", &held), "1");
    });
    scenario.check_resumed(move |conclave| {
        let dropped =
            |issued| wait_for("a dropped user", || column("1", issued).is_empty().then_some(()));
        dropped(&expired);
        renew(conclave, &live, 36_000);
        assert_eq!(column("rolvaliduntil > now() + '9 hours'", &live), "t");
        renew(conclave, &live, 1);
        revoke(conclave, &orphaned);
        assert_eq!(column("rolcanlogin", &orphaned), "f");
        dropped(&live);
    });
}

fn static_roles(scenario: &mut Scenario, postgres: &Arc<Postgres>) {
    for (name, field, value) in [
        ("periodic", "rotation_period", "24h"),
        ("yearly", "rotation_schedule", "0 0 1 1 *"),
        ("delayed", "rotation_period", "24h"),
    ] {
        let role = json!({"db_name": "rotated", "username": name, field: value});
        configure(scenario, &format!("providers-db/static-roles/{name}"), role);
        scenario
            .same(&format!("providers-db/static-creds/{name}"), &["last_vault_rotation", "ttl"]);
    }
    let vault = &scenario.vault;
    let role = json!({"username": "delayed", "rotation_statements": format!("{GATE}{ALTER}")});
    vault.post("providers-db/static-roles/delayed", role);
    let [periodic, delayed] = ["periodic", "delayed"]
        .map(|name| vault.get(&format!("providers-db/static-creds/{name}"))["data"].take());
    // Vault retries after about ten seconds, and discards the pending password if that fails too.
    scenario.before_snapshot(|scenario| {
        scenario.vault.expect(500, "POST", "providers-db/rotate-role/delayed", Value::Null);
    });

    let postgres = postgres.clone();
    scenario.check_resumed(move |conclave| {
        let is_new = |body: &Value| {
            body["data"]["password"].is_string() && body["data"]["password"] != delayed["password"]
        };
        let rotated =
            conclave.retrying(&[503]).wait_for("providers-db/static-creds/delayed", is_new)["data"]
                .take();
        let kept = conclave.get("providers-db/static-creds/periodic")["data"].take();
        assert_eq!(kept["password"], periodic["password"]);
        assert_eq!(
            text(&kept["last_vault_rotation"])[..19],
            text(&periodic["last_vault_rotation"])[..19]
        );
        assert!(
            (Some(80_000)..=periodic["ttl"].as_u64()).contains(&kept["ttl"].as_u64()),
            "{kept}"
        );
        for login in [rotated, kept] {
            postgres
                .query_as(text(&login["username"]), text(&login["password"]), "SELECT")
                .unwrap();
        }
    });
}

/// The database commits the new password, but Vault sees an error and keeps the old one.
fn interrupted_root_rotation(scenario: &mut Scenario, postgres: Arc<Postgres>) {
    let statements = format!("{ALTER}; COMMIT; {GATE}");
    let (vault, role) =
        (&scenario.vault, json!({"db_name": "interrupted", "creation_statements": CREATE}));
    vault.post("providers-db/config/interrupted", json!({"root_rotation_statements": statements}));
    vault.post("providers-db/roles/later", role);
    scenario.before_snapshot(|scenario| {
        scenario.vault.expect(500, "POST", "providers-db/rotate-root/interrupted", Value::Null);
    });
    scenario.check_resumed(move |conclave| {
        // The database refuses the old password until the rotation is completed.
        let login = conclave.retrying(&[500, 503]).get("providers-db/creds/later")["data"].take();
        postgres.query_as(text(&login["username"]), text(&login["password"]), "SELECT").unwrap();
        assert!(postgres.query_as("interrupted", "canary", "SELECT").is_err());
    });
}

const CREATE: &str =
    r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"#;
const DROP: &str = r#"DROP ROLE "{{name}}""#;
const ALTER: &str = r#"ALTER ROLE "{{name}}" PASSWORD '{{password}}'"#;
const GATE: &str = "SELECT 1 / count(*) FROM gate;";
