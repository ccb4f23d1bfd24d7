//! Requests and responses. The expected responses are those of Vault 2.0.1.

use std::net::TcpListener;

use conclave_mount::testing::{CANARY, wrong_bodies};
use conclave_mount::{ErrorCode, Operation};
use futures::future::join_all;
use serde_json::{Value, json};

use crate::mount::{Mount, intend, mount, put, refusal, with};

const URL: &str = "postgresql://{{username}}:{{password}}@db.invalid/app";

/// A mount with the connection `pg`, which is never dialled.
async fn offline() -> Mount {
    let mut mount = mount();
    mount.services.network = std::sync::Arc::new(conclave_mount::Offline);
    let body = json!({"plugin_name": "postgresql-database-plugin", "connection_url": URL,
        "username": "admin", "password": CANARY, "allowed_roles": "r*,s*", "verify_connection": "false"});
    put(&mut mount, "config/pg", body).await;
    mount
}

#[tokio::test]
async fn connections_are_merged_and_read_without_secrets() {
    let mut mount = offline().await;
    let more = json!({"max_open_connections": "5", "foo": "bar", "service_account_json": CANARY});
    put(&mut mount, "config/pg", more).await;
    let expected = json!({"allowed_roles": ["r*", "s*"],
        "connection_details": {"connection_url": URL, "foo": "bar", "max_open_connections": "5", "username": "admin"},
        "disable_automated_rotation": false, "password_policy": "",
        "plugin_name": "postgresql-database-plugin", "plugin_version": "",
        "root_credentials_rotate_statements": [], "rotation_period": 0, "rotation_policy": "",
        "rotation_schedule": "", "rotation_window": 0, "skip_static_role_import_rotation": false,
        "verify_connection": false});
    assert_eq!(mount.read("config/pg").await.unwrap(), expected);

    let literal = json!({"connection_url": URL.replace("{{password}}", CANARY)});
    let response = mount.respond(Operation::Write, "config/pg", &literal).await.unwrap();
    assert!(response.warnings[0].starts_with("Password found in connection_url"));
    assert!(!mount.read("config/pg").await.unwrap().to_string().contains(CANARY));
    assert!(refusal(&mut mount, "rotate-root/pg", json!({})).await.contains("lacks {{password}}"));

    let reloaded = mount.write("reload/postgresql-database-plugin", &json!({})).await.unwrap();
    assert_eq!(reloaded, json!({"connections": ["pg"], "count": 1}));
    assert_eq!(mount.write("reload/x", &json!({})).await.unwrap()["count"], 0);
}

#[tokio::test]
async fn a_null_statement_is_empty() {
    let mut mount = offline().await;
    put(&mut mount, "roles/r", json!({"db_name": "pg", "creation_statements": [null, "a"]})).await;
    assert_eq!(mount.read("roles/r").await.unwrap()["creation_statements"], json!(["", "a"]));
}

#[tokio::test]
async fn roles_are_merged_listed_and_deleted() {
    let mut mount = offline().await;
    put(&mut mount, "roles/r", json!({"db_name": "pg", "creation_statements": "a, b; c"})).await;
    let more =
        json!({"default_ttl": "1h", "max_ttl": 7200, "credential_config": "password_policy=p"});
    put(&mut mount, "roles/r", more).await;
    let expected = json!({"creation_statements": ["a, b; c"], "credential_type": "password",
        "credential_config": {"password_policy": "p"}, "db_name": "pg", "default_ttl": 3600,
        "max_ttl": 7200, "renew_statements": [], "revocation_statements": [], "rollback_statements": []});
    assert_eq!(mount.read("roles/r").await.unwrap(), expected);

    let role = json!({"db_name": "pg", "username": "u", "rotation_period": 60,
        "skip_import_rotation": true, "password": "known"});
    put(&mut mount, "static-roles/s", role).await;
    let expected = json!({"credential_type": "password", "db_name": "pg", "rotation_period": 60,
        "rotation_statements": [], "skip_import_rotation": true, "username": "u"});
    assert_eq!(mount.read("static-roles/s").await.unwrap(), expected);
    assert_eq!(mount.read("static-creds/s").await.unwrap()["password"], "known");
    assert!(
        refusal(&mut mount, "static-roles/s", json!({"username": "v"})).await.contains("cannot")
    );
    for path in ["roles/s", "static-roles/r"] {
        assert!(
            refusal(&mut mount, path, json!({"db_name": "pg"})).await.contains("must be unique")
        );
    }

    put(&mut mount, "config/pg", json!({"allowed_roles": ""})).await;
    for path in ["creds/r", "static-creds/s"] {
        assert!(mount.read(path).await.unwrap_err().message.contains("is not an allowed role"));
    }
    for (directory, name) in [("config/", "pg"), ("roles/", "r"), ("static-roles/", "s")] {
        let (path, none) = (format!("{directory}{name}"), &Value::Null);
        assert_eq!(
            mount.call(Operation::List, directory, none).await.unwrap()["keys"],
            json!([name])
        );
        assert!(mount.mount.exists(&path).unwrap());
        mount.call(Operation::Delete, &path, none).await.unwrap();
        assert_eq!(mount.read(&path).await.unwrap_err().code, ErrorCode::NotFound);
    }
    assert!(mount.mount.rows.rows.is_empty() && mount.jobs.is_empty());
    assert_eq!(mount.undocumented_fields(), [""; 0]);
}

#[tokio::test]
async fn bad_requests_name_their_cause_and_change_nothing() {
    let mut mount = offline().await;
    let rows = mount.mount.rows.rows.clone();
    let user = |more| with(json!({"db_name": "pg", "username": "u", "rotation_period": 60}), more);
    let cron = |schedule| json!({"rotation_period": 0, "rotation_schedule": schedule, "rotation_window": 60});
    let mongodb = |url| json!({"plugin_name": "mongodb-database-plugin", "connection_url": url});
    let cases = [
        ("config/new", json!({}), "empty plugin name"),
        ("config/new", json!({"plugin_name": "x"}), "plugin not found"),
        (
            "config/new",
            json!({"plugin_name": "mysql-database-plugin"}),
            "connection_url cannot be empty",
        ),
        ("config/new", mongodb("mongodb+srv://db.invalid/"), "list the hosts"),
        (
            "config/new",
            mongodb("mongodb://db.invalid/?authMechanism=MONGODB-OIDC"),
            "connection_url",
        ),
        ("config/pg", json!({"username_template": "{{.Foo}}"}), "'username_template'"),
        ("config/pg", json!({"max_open_connections": "many"}), "'max_open_connections'"),
        ("config/pg", json!({"auth_type": "gcp_iam"}), "'auth_type'"),
        ("config/pg", json!({"connection_url": URL.replace('@', "{{password}}@")}), "repeats"),
        ("config/pg", json!({"tls_ca": "text"}), "CA certificate"),
        ("roles/r", json!({}), "database name is required"),
        (
            "roles/r",
            json!({"db_name": "pg", "credential_type": "rsa_private_key"}),
            "credential_type",
        ),
        ("static-roles/s", json!({}), "database name is a required field"),
        ("static-roles/s", json!({"db_name": "pg"}), "username is a required field"),
        ("static-roles/s", user(json!({"rotation_period": 0})), "one of rotation_schedule or"),
        ("static-roles/s", user(json!({"rotation_period": 1})), "5 seconds or more"),
        ("static-roles/s", user(json!({"rotation_schedule": "* * * * *"})), "mutually exclusive"),
        ("static-roles/s", user(json!({"rotation_window": "2h"})), "rotation_window is invalid"),
        ("static-roles/s", user(cron("* * * * *")), "3600 seconds or more"),
        ("static-roles/s", user(cron("* * * * * *")), "could not parse rotation_schedule"),
        ("static-roles/s", user(json!({"username": "admin"})), "use rotate-root"),
        ("config/pg", json!({"self_managed": true}), "'self_managed'"),
        ("static-roles/s", user(json!({"self_managed_password": "p"})), "'self_managed_password'"),
        ("static-roles/x", user(json!({})), "\"x\" is not an allowed role"),
        ("rotate-role/s", json!({}), "no static role found"),
        ("rotate-root/none", json!({}), "failed to find entry"),
        ("reset/none", json!({}), "failed to find entry"),
    ];
    for (path, body, expected) in cases {
        let error = mount.write(path, &body).await.unwrap_err();
        assert!(error.message.contains(expected), "{body}: {error}");
        assert_eq!(error.code, ErrorCode::InvalidRequest, "{body}");
    }
    assert_eq!(mount.mount.rows.rows, rows);

    let fields = ["connection_url", "password", "tls_ca", "private_key", "max_connection_lifetime"];
    for body in wrong_bodies(&fields).iter().filter_map(|body| serde_json::from_str(body).ok()) {
        if let Err(error) = offline().await.write("config/pg", &body).await {
            assert!(error.code == ErrorCode::InvalidRequest && !error.message.contains(CANARY));
        }
    }
}

#[tokio::test]
async fn a_static_role_with_an_unknown_connection_has_vaults_status() {
    let role = json!({"db_name": "none", "username": "u", "rotation_period": 60});
    let error = offline().await.write("static-roles/s", &role).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Internal);
    assert_eq!(error.message, "failed to find entry for connection with name: \"none\"");
}

#[tokio::test]
async fn a_field_without_effect_warns_unless_it_has_its_default() {
    let mut mount = offline().await;
    let terraform = json!({"auth_type": "", "service_account_json": "", "disable_escaping": false,
        "self_managed": false, "tls_ca": "", "private_key": "", "max_connection_lifetime": "0s",
        "max_open_connections": 2, "password_authentication": "password", "rotation_period": 0,
        "rotation_schedule": "", "rotation_window": 0, "plugin_version": ""});
    let redis = json!({"plugin_name": "redis-database-plugin", "host": "db.invalid", "ca_cert": "x",
        "allowed_roles": "*", "verify_connection": false});
    let user = json!({"db_name": "cache", "username": "u", "rotation_period": 60,
        "skip_import_rotation": true, "password": "known"});
    for (path, body, expected) in [
        ("config/pg", terraform, ""),
        (
            "config/pg",
            json!({"tls_skip_verify": true, "tls_cert": "x"}),
            "[tls_cert tls_skip_verify]",
        ),
        ("config/pg", json!({"disable_escaping": "true"}), "'disable_escaping'"),
        ("config/pg", json!({"plugin_version": "v1.2.3"}), "'plugin_version'"),
        ("config/cache", redis, "[ca_cert]"),
        (
            "roles/r",
            json!({"db_name": "pg", "renew_statements": "a", "rollback_statements": []}),
            "",
        ),
        ("roles/r", json!({"credential_config": "key_bits=2048"}), "'credential_config'"),
        ("roles/r", json!({"db_name": "cache"}), "'renew_statements'"),
        ("roles/r2", json!({"db_name": "pg", "rollback_statements": "a"}), "'rollback_statements'"),
        ("static-roles/s", user, ""),
        ("static-roles/s", json!({"password": "other"}), "'password'"),
        ("static-roles/s", json!({"rotation_statements": "a"}), "'rotation_statements'"),
    ] {
        let warnings = mount.respond(Operation::Write, path, &body).await.unwrap().warnings;
        assert_eq!(warnings.len(), usize::from(!expected.is_empty()), "{body}: {warnings:?}");
        assert!(warnings.concat().contains(expected), "{warnings:?}");
    }
}

#[tokio::test]
async fn placeholders_cannot_multiply_a_long_username() {
    let mut mount = offline().await;
    put(&mut mount, "config/pg", json!({"username_template": "{{random 1000}}"})).await;
    let role = json!({"db_name": "pg", "creation_statements": "SELECT {{name}};".repeat(2000)});
    put(&mut mount, "roles/r", role).await;
    let error = intend(&mut mount, "r").await.err().unwrap();
    assert!(error.code == ErrorCode::InvalidRequest && error.message.contains("1 MiB"), "{error}");
}

#[tokio::test]
async fn a_database_that_hangs_is_named_and_leaves_nothing_to_undo() {
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = hung.local_addr().unwrap();
    let cases = [
        ("postgresql", format!("postgresql://{address}/app"), "SELECT 1"),
        ("mysql", format!("tcp({address})/"), "SELECT 1"),
        ("redis", String::new(), "[]"),
        ("mongodb", format!("mongodb://{address}"), r#"{"roles": [{"role": "read"}]}"#),
    ];
    let attempts = cases.into_iter().map(|(plugin, url, statement)| async move {
        let body = json!({"plugin_name": format!("{plugin}-database-plugin"), "connection_url": url,
            "host": "127.0.0.1", "port": address.port(), "username": "admin", "password": CANARY,
            "allowed_roles": "*", "verify_connection": false});
        let (mut first, mut second) = (mount(), mount());
        put(&mut first, "config/orders", body.clone()).await;
        put(&mut first, "roles/r", json!({"db_name": "orders", "creation_statements": statement}))
            .await;
        put(&mut second, "config/orders", body).await;
        let (issued, rotation) = tokio::join!(
            intend(&mut first, "r"),
            refusal(&mut second, "rotate-root/orders", json!({}))
        );
        for message in [issued.err().unwrap().message, rotation] {
            let is_timeout = message.contains("timed out after 8 s") || message.contains("timeout");
            assert!(message.starts_with("database \"orders\": ") && is_timeout, "{message}");
        }
        assert!(second.jobs.is_empty());
    });
    join_all(attempts).await;
}
