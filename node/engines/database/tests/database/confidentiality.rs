//! Passwords stay out of errors, and the node's files stay closed to tenants.

use std::process::Command;

use conclave_mount::ErrorCode;
use conclave_testkit::{Postgres, Service, free_port, program};
use serde_json::json;

use crate::certificates::Certificates;
use crate::mount::{intend, mount, put};
use crate::scenarios::configured;

#[tokio::test]
#[ignore = "needs redis-server"]
async fn redis_without_the_auth_command_does_not_reveal_the_password() {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_port());
    let mut command = Command::new(program("redis-server"));
    command.current_dir(&directory).args(["--bind", "127.0.0.1", "--port", &port.to_string()]);
    command.args(["--save", "", "--rename-command", "AUTH", ""]);
    let _server = Service::start(&mut command, port, &directory.path().join("log"));
    // The server quotes 128 bytes of the arguments, so a long name leaves a short prefix.
    for username in ["admin".to_owned(), "a".repeat(120)] {
        let mut mount = mount();
        let connection = json!({"plugin_name": "redis-database-plugin", "host": "127.0.0.1",
            "port": port, "username": username, "password": "Zq7x-long-password",
            "allowed_roles": "*", "verify_connection": false});
        put(&mut mount, "config/cache", connection).await;
        put(&mut mount, "roles/app", json!({"db_name": "cache"})).await;
        let message = intend(&mut mount, "app").await.err().unwrap().message;
        assert!(message.contains("unknown command") && !message.contains("Zq7"), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs postgres"]
async fn passwords_that_the_database_repeats_are_redacted() {
    let (server, own) = (Postgres::start(), crate::scenarios::ADMIN_PASSWORD);
    let mut mount = configured(&server).await;
    let quoted = [
        format!("'{own}'"),
        format!("encode('{own}', 'hex')"),
        "{{password}}".to_owned(),
        "left({{password}}, 10)".to_owned(),
    ];
    for scheme in ["password", "scram-sha-256"] {
        put(&mut mount, "config/orders", json!({"password_authentication": scheme})).await;
        for value in &quoted {
            let statement = format!("SELECT ({value})::text::int");
            put(&mut mount, "roles/app", json!({"creation_statements": statement})).await;
            let message = intend(&mut mount, "app").await.unwrap().1.await.unwrap_err().message;
            assert!(message.ends_with("integer: [redacted] (SQLSTATE 22P02)"), "{message}");
        }
    }
}

#[tokio::test]
async fn only_the_root_namespace_may_name_a_file() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, Certificates::make().ca).unwrap();
    for (plugin, url) in [
        ("postgresql", "postgres://db.invalid/app?sslrootcert="),
        ("postgresql", "host=db.invalid sslmode=disable sslrootcert="),
        ("mongodb", "mongodb://db.invalid/?tls=true&tlsCAFile="),
    ] {
        let connection = |path: &str| {
            json!({"plugin_name": format!("{plugin}-database-plugin"),
                "connection_url": format!("{url}{path}"), "verify_connection": false})
        };
        let (mut mount, path) = (mount(), file.path().to_str().unwrap());
        put(&mut mount, "config/db", connection(path)).await;
        mount.is_tenant = true;
        for path in [path, "/missing"] {
            let error = mount.write("config/db", &connection(path)).await.unwrap_err();
            assert!(error.message.contains("only the root namespace"), "{url}: {error}");
            assert_eq!(error.code, ErrorCode::InvalidRequest);
        }
    }
}

#[tokio::test]
async fn sockets_and_key_files_are_refused() {
    for (plugin, url) in [
        ("postgresql", "postgres://%2Fmissing%2Fpostgresql/app"),
        ("postgresql", "postgres://db.invalid/app?host=/missing/postgresql"),
        ("postgresql", "host=db.invalid sslcert=/missing"),
        ("mysql", "unix(/missing/mysqld.sock)/"),
        ("mongodb", "mongodb://%2Fmissing%2Fmongodb.sock/"),
        ("mongodb", "mongodb://db.invalid/?tlsCertificateKeyFile=/missing"),
    ] {
        let connection = json!({"plugin_name": format!("{plugin}-database-plugin"),
            "connection_url": url, "verify_connection": false});
        let error = mount().write("config/db", &connection).await.unwrap_err();
        assert!(error.message.contains("not supported"), "{url}: {error}");
    }
}
