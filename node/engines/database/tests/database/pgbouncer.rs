//! PostgreSQL behind PgBouncer, which reports a wrong password as a protocol violation.

use std::time::Duration;

use conclave_testkit::{Postgres, Service, free_port, program, unprivileged};
use serde_json::json;

use crate::mount::{issue, put, refusal, restart};
use crate::scenarios::{ADMIN_PASSWORD, Database, configured};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_interrupted_root_rotation_is_finished_with_the_pending_password() {
    let (server, directory, port) = (Postgres::start(), tempfile::tempdir().unwrap(), free_port());
    let (user, password) = (Postgres::SUPERUSER, Postgres::PASSWORD);
    let settings = format!(
        "[databases]\npostgres = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
         listen_port = {port}\nunix_socket_dir =\nauth_type = scram-sha-256\nauth_file = users\n\
         auth_user = {user}\n",
        server.port
    );
    std::fs::write(directory.path().join("settings.ini"), settings).unwrap();
    std::fs::write(directory.path().join("users"), format!("\"{user}\" \"{password}\"\n")).unwrap();
    let mut command = unprivileged(&program("pgbouncer"), directory.path());
    let _pooler = Service::start(command.arg("settings.ini"), port, &directory.path().join("log"));

    let mut mount = configured(&server).await;
    let url = server.connection_url().replace(&server.port.to_string(), &port.to_string());
    put(&mut mount, "config/orders", json!({"connection_url": url})).await;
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
