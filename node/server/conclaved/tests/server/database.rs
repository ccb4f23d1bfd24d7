//! The database engine on three nodes and a real PostgreSQL, when the leader is killed.

use conclave_testkit::{Api, Postgres, Signal, wait_until};
use serde_json::{Value, json};

use crate::nodes::dev;

/// A transaction that inserts into `held` stalls in its `COMMIT` until `released` has a row. So the
/// database applies a change that the killed leader never learns of.
const SET_UP: &str = "
    CREATE TABLE held (); CREATE TABLE released ();
    CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        WHILE NOT EXISTS (SELECT FROM released) LOOP PERFORM pg_sleep(0.05); END LOOP; RETURN NULL;
    END $$;
    CREATE CONSTRAINT TRIGGER stall AFTER INSERT ON held INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION stall();
    CREATE ROLE service LOGIN; CREATE ROLE admin LOGIN SUPERUSER PASSWORD 'initial'";

const CREATE: &str = "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}'";
const ROTATE: &str = "ALTER ROLE \"{{name}}\" PASSWORD '{{password}}'";
const HOLD: &str = "INSERT INTO held DEFAULT VALUES";
const STALLED_COMMITS: &str =
    "SELECT count(*) FROM pg_stat_activity WHERE query = 'COMMIT' AND state = 'active'";
const DYNAMIC_USERS: &str = "SELECT count(*) FROM pg_roles WHERE rolname LIKE 'v-%'";

#[test]
#[ignore = "needs postgres"]
fn a_killed_leader_leaves_no_orphan_user_and_loses_no_password() {
    let (directory, postgres) = (tempfile::tempdir().unwrap(), Postgres::start());
    postgres.query(SET_UP).unwrap();
    let cluster = dev(directory.path());
    let (leader, follower) = (&cluster.nodes[cluster.leader()], cluster.follower());
    configure(&follower, &postgres);
    let logs_in = |credentials: &Value| {
        let text = |name: &str| credentials["data"][name].as_str().unwrap_or_default();
        postgres.query_as(text("username"), text("password"), "SELECT 1").is_ok()
    };
    let wait_for_query = |sql: &str, expected: &str| {
        wait_until(sql, || postgres.query(sql).is_ok_and(|result| result == expected));
    };
    let first = follower.get("database/static-creds/service");
    let leased = follower.get("database/creds/app");
    assert!(logs_in(&first) && logs_in(&leased));
    follower.post("sys/leases/renew", json!({"lease_id": leased["lease_id"], "increment": 15}));
    follower.post("database/static-roles/service", json!({"rotation_statements": [ROTATE, HOLD]}));

    let requests = [
        ("GET", "database/creds/held", Value::Null),
        ("POST", "database/rotate-role/service", json!({})),
        ("POST", "database/rotate-root/root", json!({})),
    ];
    std::thread::scope(|scope| {
        for (method, path, body) in requests {
            scope.spawn(move || {
                let (status, _) = leader.api.request(method, path, body);
                assert_eq!(status, 0, "the stalled {path} got a response");
            });
        }
        wait_for_query(STALLED_COMMITS, "3");
        // The stalled database does not block other mounts.
        follower.post("cubbyhole/note", json!({"a": "b"}));
        leader.signal(Signal::KILL).unwrap();
    });
    postgres.query("INSERT INTO released DEFAULT VALUES").unwrap();
    wait_for_query("SELECT count(*) >= 3 FROM held", "t");

    follower.retrying(&[503]).wait_for("database/static-creds/service", |new| {
        let password = &new["data"]["password"];
        password.is_string() && *password != first["data"]["password"] && logs_in(new)
    });
    wait_for_query(DYNAMIC_USERS, "0");
    assert!(postgres.query_as("admin", "initial", "SELECT 1").is_err(), "the root was not rotated");
    follower.post("database/rotate-root/root", json!({}));
    assert!(logs_in(&follower.get("database/creds/app")));

    drop(postgres);
    let outage = follower.send("GET", "database/creds/app", &Value::Null).unwrap().to_string();
    assert!(outage.starts_with(r#"500 {"errors":["database \"root\": "#), "{outage}");
}

/// Each stalled change has its own connection, because changes on one connection are serialized.
fn configure(api: &Api, postgres: &Postgres) {
    api.post("sys/mounts/database", json!({"type": "database"}));
    let policy = "length = 24\nrule \"charset\" { charset = \"ab'\\\";\" }";
    api.post("sys/policies/password/quotes", json!({ "policy": policy }));
    let superuser = (Postgres::SUPERUSER, Postgres::PASSWORD);
    for (name, (username, password)) in
        [("dynamic", superuser), ("static", superuser), ("root", ("admin", "initial"))]
    {
        let connection = json!({
            "plugin_name": "postgresql-database-plugin", "connection_url": postgres.connection_url(),
            "username": username, "password": password, "allowed_roles": "*",
            "password_policy": "quotes", "root_rotation_statements": [ROTATE, HOLD],
        });
        api.post(&format!("database/config/{name}"), connection);
    }
    let roles = [
        ("roles/app", json!({"db_name": "root", "creation_statements": CREATE})),
        ("roles/held", json!({"db_name": "dynamic", "creation_statements": [CREATE, HOLD]})),
        (
            "static-roles/service",
            json!({"db_name": "static", "username": "service", "rotation_period": "24h"}),
        ),
    ];
    for (path, role) in roles {
        api.post(&format!("database/{path}"), role);
    }
}
