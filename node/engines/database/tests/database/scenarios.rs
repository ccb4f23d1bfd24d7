//! What must hold for every kind of database.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use conclave_mount::{ErrorCode, Operation};
use serde_json::{Value, json};

use crate::mount::{
    HOUR, Mount, allow_only, intend, issue, mount, put, refusal, restart, text, with,
};

/// A server, as seen by a client and a superuser of the test's own.
pub(crate) trait Database {
    /// The plugin and address fields of a connection.
    fn address(&self) -> Value;
    /// The statements of a role whose users can log in.
    fn creation(&self) -> Value;
    /// Creates a user who can manage others, or resets that user's password.
    fn set_user(&self, name: &str, password: &str);
    fn has_user(&self, name: &str) -> bool;
    fn accepts(&self, name: &str, password: &str) -> bool;
}

pub(crate) const ADMIN_PASSWORD: &str = "p@ss/w:rd%41?&#";

pub(crate) async fn run_all(database: &impl Database) {
    users_live_as_long_as_their_leases(database).await;
    names_and_passwords_are_quoted(database).await;
    an_existing_user_is_never_taken_over(database).await;
    no_crash_leaves_an_orphan_user(database).await;
    no_crash_loses_a_static_password(database).await;
    no_crash_loses_the_root_password(database).await;
    logins_and_addresses_are_checked(database).await;
}

/// A mount with the connection `orders`, which logs in as `admin`, and the role `app`.
pub(crate) async fn configured(database: &impl Database) -> Mount {
    static MOUNTS: AtomicU32 = AtomicU32::new(0);
    let mut mount = mount();
    // Each mount draws the same random bytes, so their usernames must differ otherwise.
    mount.mount.caller.display_name = format!("t{}", MOUNTS.fetch_add(1, Ordering::Relaxed));
    database.set_user("admin", ADMIN_PASSWORD);
    put(&mut mount, "config/orders", connection(database)).await;
    let role = json!({"db_name": "orders", "creation_statements": database.creation()});
    put(&mut mount, "roles/app", with(role, json!({"default_ttl": "1h"}))).await;
    mount
}

pub(crate) fn connection(database: &impl Database) -> Value {
    let login = json!({"username": "admin", "password": ADMIN_PASSWORD, "allowed_roles": "*"});
    with(database.address(), login)
}

pub(crate) async fn static_password(mount: &mut Mount, role: &str) -> String {
    text(&mount.read(&format!("static-creds/{role}")).await.unwrap()["password"])
}

async fn users_live_as_long_as_their_leases(database: &impl Database) {
    let mut mount = configured(database).await;
    mount.lose_races = true;
    let (first, second) =
        (issue(&mut mount, "app").await.unwrap(), issue(&mut mount, "app").await.unwrap());
    assert!(database.accepts(&first.name, &first.password));
    assert!(!database.accepts(&first.name, &second.password));
    mount.renew(&first.lease).await.unwrap();
    mount.revoke(&first.lease).await.unwrap();
    assert!(!database.has_user(&first.name) && database.has_user(&second.name));

    mount.call(Operation::Delete, "roles/app", &Value::Null).await.unwrap();
    assert_eq!(mount.renew(&second.lease).await.unwrap_err().message, "unknown role: app");
    mount.revoke(&second.lease).await.unwrap();
    assert!(!database.has_user(&second.name));
}

async fn names_and_passwords_are_quoted(database: &impl Database) {
    let mut mount = configured(database).await;
    let password = r#"a'b"c\d`e;--$$ {{name}}\"#;
    mount.passwords.insert("awkward".into(), password.into());
    let template = r#"{{.DisplayName}}{{random 4}}"#;
    put(&mut mount, "config/orders", json!({"password_policy": "awkward"})).await;
    for display_name in ["o'; DROP--", "\"`;\\", "Zoë$$", "{{password}}"] {
        mount.mount.caller.display_name = display_name.into();
        let user = issue(&mut mount, "app").await.unwrap();
        assert_eq!(user.password, password);
        assert!(database.accepts(&user.name, password), "{}", user.name);
        mount.renew(&user.lease).await.unwrap();
        mount.revoke(&user.lease).await.unwrap();
        assert!(!database.has_user(&user.name), "{}", user.name);
        put(&mut mount, "config/orders", json!({"username_template": template})).await;
    }
    put(&mut mount, "rotate-root/orders", json!({})).await;
    assert!(database.accepts("admin", password));
}

async fn an_existing_user_is_never_taken_over(database: &impl Database) {
    let mut mount = configured(database).await;
    put(&mut mount, "config/orders", json!({"username_template": "{{.DisplayName}}\n"})).await;
    mount.mount.caller.display_name = "admin".into();
    let error = intend(&mut mount, "app").await.err().unwrap();
    assert!(error.message.contains("already exists"), "{error}");

    let role = json!({"db_name": "orders", "username": "absent", "rotation_period": "1h"});
    let message = refusal(&mut mount, "static-roles/absent", role).await;
    assert!(message.starts_with("database \"orders\": "), "{message}");
    assert!(mount.read("static-roles/absent").await.is_err() && mount.jobs.is_empty());
    assert!(!database.has_user("absent"));
}

/// The core revokes a lease whose creation was not confirmed, and repeats an unconfirmed revocation.
async fn no_crash_leaves_an_orphan_user(database: &impl Database) {
    let mut mount = configured(database).await;
    for is_created in [false, true] {
        let (user, creation) = intend(&mut mount, "app").await.unwrap();
        assert!(!database.has_user(&user.name), "nothing may precede the lease's commit");
        if is_created {
            creation.await.unwrap();
            assert!(database.has_user(&user.name));
        }
        restart(&mut mount);
        mount.crash_at_commit = Some(1);
        mount.revoke(&user.lease).await.unwrap_err();
        mount.revoke(&user.lease).await.unwrap();
        assert!(!database.has_user(&user.name));
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Crash {
    BeforeIntent,
    BeforeChange,
    AfterChange,
}

/// Crashes a rotation that a request or, without one, the timer starts.
async fn crash_rotation(
    mount: &mut Mount,
    database: &impl Database,
    (name, old): (&str, &str),
    (crash, request): (Crash, Option<(&str, Value)>),
) {
    mount.crash_at_commit = Some(if crash == Crash::BeforeIntent { 1 } else { 2 });
    let error = match request {
        Some((path, body)) => mount.write(path, &body).await.unwrap_err(),
        None => mount.advance(HOUR).await.remove(0),
    };
    assert_eq!(error.internal.as_deref(), Some("simulated crash"), "{crash:?}: {error}");
    assert_eq!(database.accepts(name, old), crash == Crash::BeforeIntent, "{crash:?}");
    if crash == Crash::BeforeChange {
        database.set_user(name, old);
    }
}

const CRASHES: [Crash; 3] = [Crash::BeforeIntent, Crash::BeforeChange, Crash::AfterChange];

async fn no_crash_loses_a_static_password(database: &impl Database) {
    let mut mount = configured(database).await;
    let role = json!({"db_name": "orders", "username": "service", "rotation_period": "1h"});
    for crash in CRASHES {
        mount.call(Operation::Delete, "static-roles/s", &Value::Null).await.unwrap();
        database.set_user("service", "initial");
        let request = Some(("static-roles/s", role.clone()));
        crash_rotation(&mut mount, database, ("service", "initial"), (crash, request)).await;
        assert!(mount.read("static-creds/s").await.is_err());
        assert!(mount.advance(Duration::ZERO).await.is_empty());
        if crash != Crash::BeforeIntent {
            assert!(database.accepts("service", &static_password(&mut mount, "s").await));
        }
    }
    for crash in CRASHES {
        for request in [Some(("rotate-role/s", json!({}))), None] {
            let is_lost = crash == Crash::BeforeIntent && request.is_some();
            let old = static_password(&mut mount, "s").await;
            crash_rotation(&mut mount, database, ("service", &old), (crash, request)).await;
            assert!(mount.advance(Duration::ZERO).await.is_empty());
            let new = static_password(&mut mount, "s").await;
            assert!(database.accepts("service", &new), "{crash:?}");
            assert_eq!(new == old, is_lost, "{crash:?}");
        }
    }
}

async fn no_crash_loses_the_root_password(database: &impl Database) {
    for crash in CRASHES {
        for request in [Some(("rotate-root/orders", json!({}))), None] {
            let mut mount = configured(database).await;
            put(&mut mount, "config/orders", json!({"rotation_period": "1h"})).await;
            let is_lost = crash == Crash::BeforeIntent && request.is_some();
            crash_rotation(&mut mount, database, ("admin", ADMIN_PASSWORD), (crash, request)).await;
            // The connection works before the next leader finishes the rotation, and after.
            let user = issue(&mut mount, "app").await.unwrap();
            assert!(mount.advance(Duration::ZERO).await.is_empty());
            restart(&mut mount);
            mount.revoke(&user.lease).await.unwrap();
            assert_eq!(database.accepts("admin", ADMIN_PASSWORD), is_lost, "{crash:?}");
        }
    }
}

async fn logins_and_addresses_are_checked(database: &impl Database) {
    let mut mount = configured(database).await;
    let error = mount.write("config/orders", &json!({"password": "hunter2"})).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::InvalidRequest);
    assert!(error.message.starts_with("error verifying connection: database \"orders\": "));
    assert!(!error.message.contains("hunter2"), "{error}");
    drop(intend(&mut mount, "app").await.unwrap());

    allow_only(&mut mount, "127.0.0.2");
    let error = intend(&mut mount, "app").await.err().unwrap();
    assert!(error.message.starts_with("database \"orders\": "), "{error}");
}
