//! The database engine on three nodes and a real PostgreSQL, when the leader is killed.

use anyhow::{Context, bail, ensure};
use conclave_testkit::Postgres;
use futures::future::join_all;
use serde_json::{Value, json};

use crate::cluster::{Cluster, POLLS_MAX, pause};

/// A transaction that inserts into `held` stalls in its `COMMIT` until `released` has a row. So the
/// database applies a change that the killed leader never hears of.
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
const DYNAMIC_USERS: &str = "SELECT count(*) FROM pg_roles WHERE rolname LIKE 'v-%'";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_leaves_no_orphan_user_and_loses_no_password() -> anyhow::Result<()> {
    let (directory, postgres) = (tempfile::tempdir()?, Postgres::start());
    postgres.query(SET_UP).map_err(anyhow::Error::msg)?;
    let cluster = Cluster::start(directory.path()).await?;
    let leader = cluster.leader()?;
    let follower = Api { cluster: &cluster, node: (leader + 1) % 3 };
    configure(&follower, &postgres).await?;
    let logs_in = |credentials: &Value| {
        let text = |name: &str| credentials["data"][name].as_str().unwrap_or_default();
        postgres.query_as(text("username"), text("password"), "SELECT 1").is_ok()
    };
    let first = follower.call("GET", "database/static-creds/service", json!({})).await?;
    let leased = follower.call("GET", "database/creds/app", json!({})).await?;
    ensure!(logs_in(&first) && logs_in(&leased));
    let renewal = json!({"lease_id": leased["lease_id"], "increment": 15});
    follower.call("POST", "sys/leases/renew", renewal).await?;
    let statements = json!({"rotation_statements": [ROTATE, HOLD]});
    follower.call("POST", "database/static-roles/service", statements).await?;

    let doomed = Api { cluster: &cluster, node: leader };
    let requests = [
        doomed.call("GET", "database/creds/held", json!({})),
        doomed.call("POST", "database/rotate-role/service", json!({})),
        doomed.call("POST", "database/rotate-root/root", json!({})),
    ];
    let kill = async {
        let stalled =
            "SELECT count(*) FROM pg_stat_activity WHERE query = 'COMMIT' AND state = 'active'";
        until("three stalled commits", async || postgres.query(stalled).is_ok_and(|n| n == "3"))
            .await?;
        // The stalled database holds up no other mount.
        follower.call("POST", "cubbyhole/note", json!({"a": "b"})).await?;
        cluster.kill(leader)
    };
    let (responses, killed) = tokio::join!(join_all(requests), kill);
    killed?;
    ensure!(responses.iter().all(Result::is_err), "a stalled request succeeded");
    postgres.query("INSERT INTO released DEFAULT VALUES").map_err(anyhow::Error::msg)?;
    let committed = "SELECT count(*) >= 3 FROM held";
    until("the commits", async || postgres.query(committed).is_ok_and(|all| all == "t")).await?;

    until("the static password", async || {
        let current = follower.call("GET", "database/static-creds/service", json!({})).await;
        current
            .is_ok_and(|new| new["data"]["password"] != first["data"]["password"] && logs_in(&new))
    })
    .await?;
    until("no dynamic user", async || postgres.query(DYNAMIC_USERS).is_ok_and(|n| n == "0"))
        .await?;
    ensure!(postgres.query_as("admin", "initial", "SELECT 1").is_err(), "the root was not rotated");
    follower.call("POST", "database/rotate-root/root", json!({})).await?;
    ensure!(logs_in(&follower.call("GET", "database/creds/app", json!({})).await?));

    drop(postgres);
    let outage = follower.call("GET", "database/creds/app", json!({})).await.err();
    let outage = outage.context("credentials without a database")?.to_string();
    ensure!(outage.contains(r#"500 {"errors":["database \"root\": "#), "{outage}");
    Ok(())
}

/// Each stalled change has a connection of its own, because one connection's changes take turns.
async fn configure(api: &Api<'_>, postgres: &Postgres) -> anyhow::Result<()> {
    api.call("POST", "sys/mounts/database", json!({"type": "database"})).await?;
    let policy = "length = 24\nrule \"charset\" { charset = \"ab'\\\";\" }";
    api.call("POST", "sys/policies/password/quotes", json!({ "policy": policy })).await?;
    let superuser = (Postgres::SUPERUSER, Postgres::PASSWORD);
    for (name, (username, password)) in
        [("dynamic", superuser), ("static", superuser), ("root", ("admin", "initial"))]
    {
        let connection = json!({
            "plugin_name": "postgresql-database-plugin", "connection_url": postgres.connection_url(),
            "username": username, "password": password, "allowed_roles": "*",
            "password_policy": "quotes", "root_rotation_statements": [ROTATE, HOLD],
        });
        api.call("POST", &format!("database/config/{name}"), connection).await?;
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
        api.call("POST", &format!("database/{path}"), role).await?;
    }
    Ok(())
}

struct Api<'a> {
    cluster: &'a Cluster,
    node: usize,
}

impl Api<'_> {
    async fn call(&self, method: &str, path: &str, body: Value) -> anyhow::Result<Value> {
        let body = if method == "GET" { String::new() } else { body.to_string() };
        let response =
            self.cluster.as_root(self.node, &format!("{method} /v1/{path}"), &body).await?;
        ensure!(response.status < 300, "{path}: {} {}", response.status, response.body);
        Ok(serde_json::from_str(&response.body).unwrap_or_default())
    }
}

async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) -> anyhow::Result<()> {
    for _ in 0..POLLS_MAX {
        if holds().await {
            return Ok(());
        }
        pause().await;
    }
    bail!("timed out waiting for {what}")
}
