//! PostgreSQL behind PgBouncer, in transaction mode.

use std::time::Duration;

use conclave_testkit::{Postgres, Service, free_port, program, unprivileged};
use serde_json::json;

use crate::mount::{Mount, issue, put, refusal, restart};
use crate::scenarios::{ADMIN_PASSWORD, Database, configured};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs pgbouncer, postgres"]
async fn pgbouncer() {
    let (server, directory, port) = (Postgres::start(), tempfile::tempdir().unwrap(), free_port());
    let (user, password) = (Postgres::SUPERUSER, Postgres::PASSWORD);
    let settings = format!(
        "[databases]\npostgres = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
         listen_port = {port}\nunix_socket_dir =\nauth_type = scram-sha-256\nauth_file = users\n\
         auth_user = {user}\npool_mode = transaction\n",
        server.port
    );
    std::fs::write(directory.path().join("settings.ini"), settings).unwrap();
    std::fs::write(directory.path().join("users"), format!("\"{user}\" \"{password}\"\n")).unwrap();
    let mut command = unprivileged(&program("pgbouncer"), directory.path());
    let _pooler = Service::start(command.arg("settings.ini"), port, &directory.path().join("log"));

    let mut mount = configured(&server).await;
    let url = server.connection_url().replace(&server.port.to_string(), &port.to_string());
    server_settings_in_the_url_apply(&mut mount, &server.connection_url()).await;
    server_settings_in_the_url_apply(&mut mount, &url).await;
    put(&mut mount, "config/orders", json!({"connection_url": url})).await;
    an_interrupted_root_rotation_is_finished_with_the_pending_password(&server, mount).await;
}

async fn server_settings_in_the_url_apply(mount: &mut Mount, url: &str) {
    for (query, expected) in [
        ("TimeZone=Asia/Tokyo", "Asia/Tokyo%"),
        ("timezone=Asia/Dubai&search_path=it's,%20b%5C&lock_timeout=3s", r"Asia/Dubai it''s, b\\"),
    ] {
        put(mount, "config/orders", json!({"connection_url": format!("{url}?{query}")})).await;
        let settings = "current_setting('TimeZone') || ' ' || current_setting('search_path')";
        let check = format!("SELECT 1 / ({settings} LIKE '{expected}')::int");
        put(mount, "roles/check", json!({"db_name": "orders", "creation_statements": check})).await;
        issue(mount, "check").await.unwrap();
    }
}

/// PgBouncer reports a wrong password as a protocol violation.
async fn an_interrupted_root_rotation_is_finished_with_the_pending_password(
    server: &Postgres,
    mut mount: Mount,
) {
    let message = refusal(&mut mount, "config/orders", json!({"password": "wrong"})).await;
    assert!(message.contains("08P01"), "{message}");

    mount.crash_at_commit = Some(2);
    refusal(&mut mount, "rotate-root/orders", json!({})).await;
    assert!(!server.accepts("admin", ADMIN_PASSWORD));
    let user = issue(&mut mount, "app").await.unwrap();
    let failures = mount.advance(Duration::ZERO).await;
    assert!(failures.is_empty() && mount.jobs.is_empty(), "{failures:?}");
    restart(&mut mount);
    mount.revoke(&user.lease).await.unwrap();
}
