//! Statements as administrators write them, starting with those of the manual.

use conclave_testkit::Postgres;
use serde_json::json;

use crate::mount::{Mount, intend, issue, mount, put, refusal, with};
use crate::scenarios::{ADMIN_PASSWORD, Database, configured, static_password};

const MANUAL: &str = include_str!("../../../../../docs/reference/engines/database.md");

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs postgres"]
async fn postgres_statements() {
    let server = Postgres::start();
    let mut mount = the_manuals_user_issues_and_reassigns(&server).await;
    a_failing_revocation_still_ends_the_login(&server, &mut mount).await;
    an_unquoted_name_finds_a_role_in_lower_case(&server).await;
    statements_may_leave_the_transaction(&server).await;
    a_change_of_role_ends_with_its_request(&server).await;
}

async fn a_change_of_role_ends_with_its_request(server: &Postgres) {
    let mut mount = configured(server).await;
    let create = r#"CREATE ROLE "{{name}}"; GRANT "{{name}}" TO CURRENT_USER"#;
    for change in [r#"set role "{{name}}""#, r#"SET SESSION ROLE "{{name}}"; COMMIT"#] {
        let role = json!({"creation_statements": [create, change], "revocation_statements": []});
        put(&mut mount, "roles/app", role).await;
        for _ in 0..2 {
            issue(&mut mount, "app").await.unwrap();
        }
    }
}

async fn the_manuals_user_issues_and_reassigns(server: &Postgres) -> Mount {
    let blocks = MANUAL.split("```sql\n").skip(1).filter_map(|rest| rest.split("```").next());
    let [set_up, creation, revocation] = Vec::from_iter(blocks)[..] else {
        panic!("the manual has three SQL examples");
    };
    server.query("CREATE ROLE app_owner; GRANT CREATE ON SCHEMA public TO app_owner").unwrap();
    server.query("SET ROLE app_owner; CREATE TABLE orders ()").unwrap();
    server.query(set_up).unwrap();
    let mut mount = mount();
    let login = json!({"username": "conclave", "password": "change-me", "allowed_roles": "*"});
    put(&mut mount, "config/orders", with(server.address(), login)).await;

    let first =
        MANUAL.split("creation_statements=\"").nth(1).unwrap().split("\"\n").next().unwrap();
    let role = json!({"db_name": "orders", "creation_statements": first.replace("\\\"", "\"")});
    put(&mut mount, "roles/read", role).await;
    let reader = issue(&mut mount, "read").await.unwrap();
    server.query_as(&reader.name, &reader.password, "SELECT * FROM orders").unwrap();
    mount.revoke(&reader.lease).await.unwrap();

    let role = json!({"db_name": "orders", "creation_statements": creation, "revocation_statements": revocation});
    put(&mut mount, "roles/app", role).await;
    let user = issue(&mut mount, "app").await.unwrap();
    server.query_as(&user.name, &user.password, "CREATE TABLE mine AS SELECT 7").unwrap();
    for _ in 0..2 {
        mount.revoke(&user.lease).await.unwrap();
    }
    assert!(!server.has_user(&user.name) && !server.has_user(&reader.name));
    let owner = server.query("SELECT tableowner FROM pg_tables WHERE tablename = 'mine'");
    assert_eq!(owner.unwrap(), "app_owner");
    mount
}

async fn a_failing_revocation_still_ends_the_login(server: &Postgres, mount: &mut Mount) {
    put(mount, "roles/app", json!({"revocation_statements": "SELECT 1 / 0"})).await;
    let user = issue(mount, "app").await.unwrap();
    assert!(mount.revoke(&user.lease).await.unwrap_err().message.contains("division by zero"));
    assert!(server.has_user(&user.name) && !server.accepts(&user.name, &user.password));
}

async fn an_unquoted_name_finds_a_role_in_lower_case(server: &Postgres) {
    let mut mount = configured(server).await;
    let users =
        r#"CREATE USER ShopApp; CREATE USER "Both"; CREATE USER "both"; CREATE USER "a"";b""#;
    server.query(users).unwrap();
    let role = |username| {
        json!({"db_name": "orders", "username": username, "rotation_period": "1h",
            "rotation_statements": "ALTER USER {{name}} WITH PASSWORD '{{password}}';"})
    };
    for (username, rotated) in [("ShopApp", "shopapp"), ("Both", "Both"), ("A\";B", "a\";b")] {
        let name = username.len().to_string() + &username[..1];
        put(&mut mount, &format!("static-roles/{name}"), role(username)).await;
        assert!(server.accepts(rotated, &static_password(&mut mount, &name).await), "{username}");
    }
    for username in ["Admin", "shopapp SUPERUSER"] {
        let message = refusal(&mut mount, "static-roles/other", role(username)).await;
        assert!(message.contains("does not exist"), "{message}");
    }
    assert!(server.accepts("admin", ADMIN_PASSWORD));
}

async fn statements_may_leave_the_transaction(server: &Postgres) {
    let mut mount = configured(server).await;
    let creation = [
        r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'"#,
        "COMMIT",
        r#"CREATE DATABASE "{{name}}""#,
        "BEGIN",
        r#"GRANT ALL ON DATABASE "{{name}}" TO "{{name}}""#,
    ];
    let revocation = r#"end; DROP DATABASE "{{name}}"; begin; DROP ROLE "{{name}}";"#;
    let databases =
        || server.query("SELECT count(*) FROM pg_database WHERE datname LIKE 'v-%'").unwrap();
    for statements in [json!(creation), json!(creation.join(";\r\n"))] {
        let role = json!({"creation_statements": statements, "revocation_statements": revocation});
        put(&mut mount, "roles/app", role).await;
        let user = issue(&mut mount, "app").await.unwrap();
        assert!(server.accepts(&user.name, &user.password) && databases() == "1");
        for _ in 0..2 {
            mount.revoke(&user.lease).await.unwrap();
        }
        assert!(!server.has_user(&user.name) && databases() == "0");
    }

    let broken = [creation[0], "COMMIT", "SELECT 1 / 0", creation[2]];
    put(&mut mount, "roles/app", json!({"creation_statements": broken})).await;
    let (user, creation) = intend(&mut mount, "app").await.unwrap();
    creation.await.unwrap_err();
    assert!(server.has_user(&user.name));
    mount.revoke(&user.lease).await.unwrap();
    assert!(!server.has_user(&user.name));
}
