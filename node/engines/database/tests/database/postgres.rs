use std::time::Duration;

use conclave_mount::Operation;
use conclave_testkit::{Postgres, wait_for};
use futures::future::join_all;
use serde_json::{Value, json};

use crate::certificates::Certificates;
use crate::mount::{HOUR, Mount, User, intend, issue, mount, put, refusal, restart, with};
use crate::scenarios::{self, ADMIN_PASSWORD, Database, configured, static_password};

const CREATE: &str =
    r#"CREATE ROLE "{{name}}" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';"#;

impl Database for Postgres {
    fn address(&self) -> Value {
        json!({"plugin_name": "postgresql-database-plugin", "connection_url": self.connection_url()})
    }

    fn creation(&self) -> Value {
        json!([CREATE, r#"GRANT SELECT ON ALL TABLES IN SCHEMA public TO "{{name}}";"#])
    }

    fn set_user(&self, name: &str, password: &str) {
        let verb = if self.has_user(name) { "ALTER" } else { "CREATE" };
        self.query(&format!("{verb} ROLE {name} LOGIN SUPERUSER PASSWORD '{password}'")).unwrap();
    }

    fn has_user(&self, name: &str) -> bool {
        self.query("SELECT rolname FROM pg_roles").unwrap().lines().any(|role| role == name)
    }

    fn accepts(&self, name: &str, password: &str) -> bool {
        self.query_as(name, password, "SELECT current_user").is_ok_and(|user| user == name)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs postgres"]
async fn scenarios() {
    scenarios::run_all(&Postgres::start()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs postgres"]
async fn dynamic_users() {
    let server = Postgres::start();
    server.query("CREATE TABLE orders (id serial)").unwrap();
    renewal_moves_the_expiry(&server).await;
    default_revocation_removes_every_grant(&server).await;
    a_user_who_owns_objects_loses_access_and_no_data(&server).await;
    revocation_waits_for_a_creation_in_flight(&server).await;
    concurrent_revocations_both_succeed(&server).await;
    custom_statements_outlive_their_role(&server).await;
    the_pool_is_bounded_and_reconnects(&server).await;
}

async fn renewal_moves_the_expiry(server: &Postgres) {
    let mut mount = configured(server).await;
    put(&mut mount, "config/orders", json!({"password_authentication": "scram-sha-256"})).await;
    let mut user = issue(&mut mount, "app").await.unwrap();
    assert!(server.query_as(&user.name, &user.password, "SELECT * FROM orders").is_ok());
    let (name, now) = (&user.name, mount.mount.now_ms / 1000);
    let query =
        format!("SELECT date_part('epoch', rolvaliduntil) FROM pg_roles WHERE rolname = '{name}'");
    assert_eq!(server.query(&query).unwrap(), (now + 3605).to_string());
    user.lease.expires_ms += 60_000;
    mount.renew(&user.lease).await.unwrap();
    assert_eq!(server.query(&query).unwrap(), (now + 3665).to_string());
    mount.revoke(&user.lease).await.unwrap();
}

/// The administrator is no superuser, as on a managed service.
async fn default_revocation_removes_every_grant(server: &Postgres) {
    let mut mount = configured(server).await;
    let objects = r#"ALTER ROLE admin NOSUPERUSER CREATEROLE; ALTER DATABASE postgres OWNER TO admin;
        SET ROLE admin; CREATE SCHEMA "a'""b"; SET search_path = "a'""b";
        CREATE TABLE "t;" (id serial); CREATE VIEW v AS SELECT 1 AS one; CREATE TYPE e AS ENUM ();
        CREATE FUNCTION f(int) RETURNS int RETURN 1"#;
    server.query(objects).unwrap();
    let grants = r#"GRANT CONNECT, TEMP ON DATABASE postgres TO {{name}};
        SET LOCAL search_path = "a'""b"; GRANT USAGE ON SCHEMA "a'""b" TO {{name}};
        GRANT UPDATE (id) ON "t;" TO {{name}}; GRANT SELECT ON v TO {{name}} WITH GRANT OPTION;
        GRANT USAGE ON ALL SEQUENCES IN SCHEMA "a'""b" TO {{name}}; -- it's needed for inserts
        GRANT EXECUTE ON FUNCTION f TO {{name}}; GRANT USAGE ON TYPE e TO {{name}};
        ALTER DEFAULT PRIVILEGES IN SCHEMA "a'""b" GRANT SELECT ON TABLES TO {{name}};
        DO $$ BEGIN ALTER DEFAULT PRIVILEGES GRANT USAGE ON SEQUENCES TO "{{name}}"; END $$"#;
    put(&mut mount, "roles/app", json!({"creation_statements": [CREATE, grants]})).await;
    let user = issue(&mut mount, "app").await.unwrap();
    mount.revoke(&user.lease).await.unwrap();
    assert!(!server.has_user(&user.name));
}

async fn a_user_who_owns_objects_loses_access_and_no_data(server: &Postgres) {
    let mut mount = configured(server).await;
    let grant = r#"GRANT CREATE ON SCHEMA public TO "{{name}}""#;
    put(&mut mount, "roles/app", json!({"creation_statements": [CREATE, grant]})).await;
    let user = issue(&mut mount, "app").await.unwrap();
    server.query_as(&user.name, &user.password, "CREATE TABLE mine AS SELECT 7").unwrap();
    std::thread::scope(|scope| {
        let session = scope.spawn(|| server.query_as(&user.name, &user.password, SLEEP));
        wait_for_sleep(server);
        let revoke = || tokio::runtime::Handle::current().block_on(mount.revoke(&user.lease));
        let message = tokio::task::block_in_place(revoke).unwrap_err().message;
        assert!(message.contains("owner of table mine"), "{message}");
        assert!(session.join().unwrap().unwrap_err().contains("terminating connection"));
    });
    assert!(!server.accepts(&user.name, &user.password));

    let statements = r#"REASSIGN OWNED BY "{{name}}" TO admin; DROP ROLE "{{name}}""#;
    put(&mut mount, "roles/app", json!({"revocation_statements": statements})).await;
    mount.revoke(&user.lease).await.unwrap();
    assert_eq!(server.query("SELECT * FROM mine").unwrap(), "7");
}

/// A crashed node's commit can reach the database after the next leader has begun to revoke.
async fn revocation_waits_for_a_creation_in_flight(server: &Postgres) {
    let mut mount = configured(server).await;
    let (user, _) = intend(&mut mount, "app").await.unwrap();
    revoke_during(server, &mut mount, &user, "CREATE");
}

async fn concurrent_revocations_both_succeed(server: &Postgres) {
    for revocation in [json!([]), json!(["DROP ROLE {{name}}"])] {
        let mut mount = configured(server).await;
        let role = json!({"creation_statements": CREATE, "revocation_statements": revocation});
        put(&mut mount, "roles/app", role).await;
        let user = issue(&mut mount, "app").await.unwrap();
        revoke_during(server, &mut mount, &user, "DROP");
    }
}

/// Another session creates or drops the user, and commits once the revocation waits for it.
fn revoke_during(server: &Postgres, mount: &mut Mount, user: &User, verb: &str) {
    let until_blocking = "DO $$ BEGIN FOR i IN 1..600 LOOP
        EXIT WHEN EXISTS (SELECT FROM pg_locks WHERE NOT granted); PERFORM pg_sleep(0.05);
        END LOOP; END $$";
    let change = format!(r#"BEGIN; {verb} ROLE "{}"; {until_blocking}; COMMIT"#, user.name);
    std::thread::scope(|scope| {
        scope.spawn(|| server.query(&change).unwrap());
        wait_for_sleep(server);
        let revoke = || tokio::runtime::Handle::current().block_on(mount.revoke(&user.lease));
        tokio::task::block_in_place(revoke).unwrap();
    });
    assert!(!server.has_user(&user.name));
}

async fn custom_statements_outlive_their_role(server: &Postgres) {
    let mut mount = configured(server).await;
    let revocation =
        r#"DROP OWNED BY "{{name}}"; DROP ROLE "{{name}}"; INSERT INTO orders VALUES (9)"#;
    put(&mut mount, "roles/app", json!({"revocation_statements": revocation})).await;
    let user = issue(&mut mount, "app").await.unwrap();

    let broken = [CREATE, "SELECT 1 '{{password}}'"];
    put(&mut mount, "roles/app", json!({"creation_statements": broken})).await;
    let (failed, creation) = intend(&mut mount, "app").await.unwrap();
    let message = creation.await.unwrap_err().message;
    assert!(message.contains("syntax error") && !message.contains(&failed.password), "{message}");
    assert!(!server.has_user(&failed.name));

    mount.call(Operation::Delete, "roles/app", &Value::Null).await.unwrap();
    for lease in [&failed.lease, &user.lease, &user.lease] {
        mount.revoke(lease).await.unwrap();
    }
    assert_eq!(server.query("SELECT id FROM orders").unwrap(), "9");
}

async fn the_pool_is_bounded_and_reconnects(server: &Postgres) {
    let mut mount = configured(server).await;
    let url = format!("{}?application_name=bounded", server.connection_url());
    let settings = json!({"max_open_connections": "3", "connection_url": url});
    put(&mut mount, "config/orders", settings).await;
    server.query("CREATE TABLE sessions (pid int)").unwrap();
    let record = "GRANT SELECT ON orders TO {{name}}; INSERT INTO sessions SELECT pg_backend_pid()";
    put(&mut mount, "roles/app", json!({"creation_statements": [CREATE, record]})).await;
    let mut creations = Vec::new();
    for _ in 0..12 {
        creations.push(intend(&mut mount, "app").await.unwrap().1);
    }
    join_all(creations).await.into_iter().for_each(Result::unwrap);
    assert_eq!(server.query("SELECT count(*), count(DISTINCT pid) FROM sessions").unwrap(), "12|3");

    let sessions = "FROM pg_stat_activity WHERE application_name = 'bounded'";
    let end = format!("SELECT pg_terminate_backend(pid, 60000) {sessions}; SELECT pg_sleep(0.1)");
    server.query(&end).unwrap();
    issue(&mut mount, "app").await.unwrap();
    let before = server.query(&format!("SELECT pid {sessions}")).unwrap();
    put(&mut mount, "reset/orders", json!({})).await;
    issue(&mut mount, "app").await.unwrap();
    let is_replaced = |pids: &String| pids.lines().count() == 1 && *pids != before;
    wait_for("a new session", || {
        server.query(&format!("SELECT pid {sessions}")).ok().filter(is_replaced)
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs postgres"]
async fn rotation() {
    let server = Postgres::start();
    server.set_user("service", "initial");
    a_period_and_a_schedule_rotate_on_time(&server).await;
    a_refused_rotation_keeps_the_password(&server).await;
    a_root_statement_without_effect_keeps_both_passwords(&server).await;
}

async fn a_period_and_a_schedule_rotate_on_time(server: &Postgres) {
    let mut mount = configured(server).await;
    mount.set_time(1_798_506_000_000);
    let role = json!({"db_name": "orders", "username": "service", "rotation_period": "2h"});
    put(&mut mount, "static-roles/s", role).await;
    let first = static_password(&mut mount, "s").await;
    assert!(mount.advance(HOUR).await.is_empty());
    let mut expected = json!({"last_vault_rotation": "2026-12-29T01:00:00Z", "password": first,
        "rotation_period": 7200, "ttl": 3600, "username": "service"});
    assert_eq!(mount.read("static-creds/s").await.unwrap(), expected);

    let schedule = json!({"rotation_schedule": "0 4 * * *", "rotation_window": "1h"});
    put(&mut mount, "static-roles/s", schedule).await;
    // The cluster is down for the whole window.
    assert!(mount.advance(4 * HOUR).await.is_empty());
    expected.as_object_mut().unwrap().remove("rotation_period");
    let waiting =
        json!({"rotation_schedule": "0 4 * * *", "rotation_window": 3600, "ttl": 22 * 3600});
    assert_eq!(mount.read("static-creds/s").await.unwrap(), with(expected, waiting));
    assert!(mount.advance(22 * HOUR + HOUR / 2).await.is_empty());
    assert!(server.accepts("service", &static_password(&mut mount, "s").await));
    assert!(!server.accepts("service", &first));
}

async fn a_refused_rotation_keeps_the_password(server: &Postgres) {
    let mut mount = configured(server).await;
    let role = json!({"db_name": "orders", "username": "service", "rotation_period": "1h"});
    put(&mut mount, "static-roles/s", role).await;
    let old = static_password(&mut mount, "s").await;
    let broken = "ALTER ROLE {{name}} PASSWORD {{password}}; SELECT 1 / 0";
    put(&mut mount, "static-roles/s", json!({"rotation_statements": broken})).await;
    assert!(refusal(&mut mount, "rotate-role/s", json!({})).await.contains("division by zero"));
    assert!(static_password(&mut mount, "s").await == old && server.accepts("service", &old));
    put(&mut mount, "static-roles/s", json!({"rotation_statements": ""})).await;
    assert!(mount.advance(Duration::from_secs(2)).await.is_empty());
    assert!(server.accepts("service", &static_password(&mut mount, "s").await));
    assert!(!server.accepts("service", &old));

    put(&mut mount, "config/orders", json!({"root_rotation_statements": broken})).await;
    assert!(
        refusal(&mut mount, "rotate-root/orders", json!({})).await.contains("division by zero")
    );
    assert!(server.accepts("admin", ADMIN_PASSWORD));
    assert!(!mount.jobs.contains_key("rotate-root/orders"));
}

async fn a_root_statement_without_effect_keeps_both_passwords(server: &Postgres) {
    let mut mount = configured(server).await;
    put(&mut mount, "config/orders", json!({"root_rotation_statements": "SELECT 1"})).await;
    assert!(refusal(&mut mount, "rotate-root/orders", json!({})).await.contains("both are kept"));
    restart(&mut mount);
    issue(&mut mount, "app").await.unwrap();
    put(&mut mount, "config/orders", json!({"root_rotation_statements": []})).await;
    assert!(mount.advance(Duration::ZERO).await.is_empty());
    restart(&mut mount);
    issue(&mut mount, "app").await.unwrap();
    assert!(!server.accepts("admin", ADMIN_PASSWORD));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs postgres"]
async fn tls_modes_and_several_hosts() {
    let (own, other) = (Certificates::make(), Certificates::make());
    let rules =
        "hostssl all postgres 127.0.0.1/32 scram-sha-256\nhostssl all admin 127.0.0.1/32 cert\n";
    let files = [&own.files()[..], &[("pg_hba.conf", rules)]].concat();
    let server = Postgres::start_with(&["ssl=on", "ssl_ca_file=ca.crt"], &files);
    server.set_user("admin", "unused");
    let ca_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca_file, &own.ca).unwrap();
    let from_file = format!("sslmode=verify-full sslrootcert={}", ca_file.path().display());
    let windows_ca = format!("\u{feff}{}", own.ca.replace('\n', "\r\n"));
    let client = json!({"tls_certificate": own.client, "private_key": own.client_key});
    let cases = [
        ("127.0.0.1", "", json!({}), true),
        ("127.0.0.1", "sslmode=disable", json!({}), false),
        ("127.0.0.1", "sslmode=require", json!({}), true),
        ("127.0.0.1", "sslmode=require", json!({"tls_ca": other.ca}), false),
        ("127.0.0.1", "sslmode=verify-full", json!({}), false),
        ("127.0.0.1", "sslmode=verify-full", json!({"tls_ca": windows_ca}), true),
        ("127.0.0.1", &from_file, json!({}), true),
        ("localhost", "sslmode=verify-full", json!({"tls_ca": own.ca}), false),
        ("localhost", "", json!({"tls_ca": own.ca}), false),
        ("localhost", "sslmode=verify-ca", json!({"tls_ca": own.ca}), true),
        ("127.0.0.1", "user=admin", json!({}), false),
        ("127.0.0.1", "user=admin", client, true),
    ];
    let mut mount = mount();
    let login = json!({"username": Postgres::SUPERUSER, "password": Postgres::PASSWORD});
    let base = with(server.address(), login);
    for (index, (host, parameters, fields, works)) in cases.into_iter().enumerate() {
        let url = format!("host={host} port={} dbname=postgres {parameters}", server.port);
        let body = with(with(base.clone(), fields), json!({"connection_url": url}));
        let outcome = mount.write(&format!("config/{index}"), &body).await;
        assert_eq!(outcome.is_ok(), works, "case {index}: {outcome:?}");
    }
    // The first host hangs.
    let hung = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let hosts = format!("@{},", hung.local_addr().unwrap());
    let url = server.connection_url().replace('@', &hosts) + "?target_session_attrs=read-write";
    put(&mut mount, "config/several", with(base, json!({"connection_url": url}))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs openssl, postgres"]
async fn version_1_certificates_work_in_every_mode_that_checks_no_name() {
    let own = Certificates::make_version_1();
    let rules = "hostssl all postgres 127.0.0.1/32 scram-sha-256\nhostssl all admin 127.0.0.1/32 cert\n\
                 hostnossl all plain 127.0.0.1/32 trust\n";
    let files = [&own.files()[..], &[("pg_hba.conf", rules)]].concat();
    let server = Postgres::start_with(&["ssl=on", "ssl_ca_file=ca.crt"], &files);
    server.query("CREATE USER admin; CREATE USER plain").unwrap();
    let inline =
        format!("user=admin sslinline=true sslcert='{}' sslkey='{}'", own.client, own.client_key);
    let (none, ca) = (json!({}), json!({"tls_ca": own.ca}));
    let client = json!({"tls_certificate": own.client, "private_key": own.client_key});
    let cases = [
        ("", &none, ""),
        ("sslmode=require channel_binding=require", &none, ""),
        ("sslmode=verify-ca", &ca, ""),
        ("sslmode=verify-ca", &json!({"tls_ca": Certificates::make().ca}), "UnknownIssuer"),
        ("sslmode=verify-full", &ca, "not valid for any names"),
        ("user=admin", &client, ""),
        (&inline, &none, ""),
        ("user=plain", &none, ""),
        ("user=plain sslmode=require", &none, "pg_hba.conf"),
        ("user=plain sslmode=prefer", &ca, "pg_hba.conf"),
    ];
    let mut mount = mount();
    let login = json!({"username": Postgres::SUPERUSER, "password": Postgres::PASSWORD});
    for (index, (parameters, fields, cause)) in cases.into_iter().enumerate() {
        let url = format!("host=127.0.0.1 port={} dbname=postgres {parameters}", server.port);
        let body = with(with(server.address(), login.clone()), fields.clone());
        let (path, body) = (format!("config/{index}"), with(body, json!({"connection_url": url})));
        match mount.write(&path, &body).await {
            Ok(_) => assert_eq!(cause, "", "case {index}"),
            Err(error) => {
                assert!(!cause.is_empty() && error.message.contains(cause), "{index}: {error}")
            }
        }
    }
    assert!(!mount.read("config/6").await.unwrap().to_string().contains("PRIVATE KEY"));
}

const SLEEP: &str = "SELECT pg_sleep(120)";

fn wait_for_sleep(server: &Postgres) {
    let query = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    wait_for("a sleeping session", || server.query(query).ok().filter(|rows| !rows.is_empty()));
}
