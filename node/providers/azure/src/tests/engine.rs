//! The secrets engine.

use std::time::Duration;

use conclave_fakes::{Azure, Fake};
use conclave_mount::{Operation, format_time};
use conclave_provider::testing::{assert_fails, crash, issue, merged, revoke_intent};
use serde_json::{Value, json};

use super::start;

fn role() -> Value {
    json!({"azure_roles": r#"[{"role_name": "Reader", "scope": "/subscriptions/sub"}]"#,
        "azure_groups": [{"group_name": "Bob's team"}], "permanently_delete": true})
}

fn works(azure: &Fake<Azure>, issued: &Value) -> bool {
    let [id, secret] = ["client_id", "client_secret"].map(|name| issued[name].as_str().unwrap());
    azure.state().accepts(id, secret)
}

/// The numbers of applications, role assignments and group members.
fn counts(azure: &Fake<Azure>) -> [usize; 3] {
    let count =
        |part: &str| azure.state().objects.keys().filter(|path| path.contains(part)).count();
    ["/applications/", "/roleAssignments/", "/members/"].map(count)
}

fn root_secrets(azure: &Fake<Azure>) -> Vec<Value> {
    azure.state().objects["v1.0/applications/1"]["passwordCredentials"].as_array().unwrap().clone()
}

#[tokio::test]
async fn a_failure_at_any_step_leaves_nothing_behind() {
    let (azure, mut mount) = start(crate::engine()).await;
    mount.write("roles/app", &role()).await.unwrap();
    let (objects, rows) = (azure.state().objects.clone(), mount.mount.rows.rows.len());
    azure.state().failure = Some(("roleAssignments", 400, "PrincipalNotFound"));
    let (issued, lease) = issue(&mut mount, "creds/app").await;
    assert!(works(&azure, &issued));
    assert_eq!(counts(&azure), [2, 1, 1]);
    let name = conclave_provider::testing::credential_name(&mount, &lease);
    let (display_name, id) = name.split_once(' ').unwrap();
    assert_eq!(
        azure.state().objects[&format!("v1.0/applications/{id}")]["displayName"],
        display_name
    );
    mount.revoke(&lease).await.unwrap();
    for step in ["applications", "servicePrincipals", "roleAssignments", "members", "addPassword"] {
        azure.state().failure = Some((step, 403, "AuthorizationFailed"));
        assert_fails(mount.read("creds/app").await, "AuthorizationFailed");
        revoke_intent(&mut mount).await;
        assert_eq!(azure.state().objects, objects, "{step}");
    }
    // Graph does not show this application until after its revocation.
    mount.read("creds/app").await.unwrap();
    let replicated = std::mem::replace(&mut azure.state().objects, objects.clone());
    revoke_intent(&mut mount).await;
    azure.state().objects = replicated;
    assert!(mount.advance(Duration::from_mins(5)).await.is_empty());
    assert_eq!((&azure.state().objects, mount.mount.rows.rows.len()), (&objects, rows));
}

#[tokio::test]
async fn permanently_delete_purges_the_application_and_its_principal() {
    let (azure, mut mount) = start(crate::engine()).await;
    let deleted =
        || azure.state().objects.keys().filter(|path| path.contains("deletedItems")).count();
    for (purges, left) in [(true, 0), (false, 2)] {
        mount
            .write("roles/app", &merged(&role(), json!({"permanently_delete": purges})))
            .await
            .unwrap();
        let (_, lease) = issue(&mut mount, "creds/app").await;
        // The second attempt finds both only among the deleted items.
        azure.state().failure = Some(("roleAssignments", 409, "Conflict"));
        assert_fails(mount.revoke(&lease).await, "Conflict");
        mount.revoke(&lease).await.unwrap();
        assert_eq!(deleted(), left);
    }
}

#[tokio::test]
async fn a_denied_deletion_succeeds_only_if_the_assignment_is_gone() {
    let (azure, mut mount) = start(crate::engine()).await;
    mount.write("roles/app", &role()).await.unwrap();
    let (_, lease) = issue(&mut mount, "creds/app").await;
    let denial = Some(("roleAssignments", 403, "AuthorizationFailed"));
    azure.state().failure = denial;
    assert_fails(mount.revoke(&lease).await, "AuthorizationFailed");
    azure.state().objects.retain(|path, _| !path.contains("roleAssignments"));
    azure.state().failure = denial;
    mount.revoke(&lease).await.unwrap();
}

#[tokio::test]
async fn an_existing_application_takes_precedence_with_a_warning() {
    let (azure, mut mount) = start(crate::engine()).await;
    let fields = json!({"application_object_id": "1", "persist_app": true, "metadata": "team=a"});
    let response = mount.respond(Operation::Write, "roles/app", &merged(&role(), fields)).await;
    assert!(response.unwrap().warnings[0].starts_with("'azure_roles' has no effect"));
    let issued = mount.read("creds/app").await.unwrap();
    assert!(issued["client_id"] == "root" && issued["metadata"] == json!({"team": "a"}));
    assert_eq!(counts(&azure), [1, 0, 0]);
}

#[tokio::test]
async fn an_existing_application_gets_a_secret_that_expires() {
    let (azure, mut mount) = start(crate::engine()).await;
    mount.write("roles/app", &json!({"application_object_id": "1", "max_ttl": 60})).await.unwrap();
    let before = root_secrets(&azure);
    assert!(works(&azure, &mount.read("creds/app").await.unwrap()));
    assert_eq!(root_secrets(&azure)[1]["endDateTime"], format_time(mount.mount.now_ms + 60_000));
    revoke_intent(&mut mount).await;
    assert_eq!(root_secrets(&azure), before);
    let conditional = json!({"azure_roles": [{"role_id": "1", "scope": "/", "condition": "c"}]});
    assert_fails(mount.write("roles/other", &conditional).await, "'azure_roles' must");
}

#[tokio::test]
async fn a_persistent_application_follows_its_role() {
    let (azure, mut mount) = start(crate::engine()).await;
    crash(&mut mount, 2, "roles/app", &merged(&role(), json!({"persist_app": true}))).await;
    let (first, lease) = issue(&mut mount, "creds/app").await;
    let second = mount.read("creds/app").await.unwrap();
    mount.revoke(&lease).await.unwrap();
    assert!(!works(&azure, &first) && works(&azure, &second));
    assert_eq!(counts(&azure), [2, 1, 1]);
    let roles = json!([{"role_id": "1", "scope": "/subscriptions/sub/resourceGroups/prod"}]);
    mount.write("roles/app", &json!({"azure_groups": "", "azure_roles": roles})).await.unwrap();
    assert_eq!(counts(&azure), [2, 1, 0]);
    mount.call(Operation::Delete, "roles/app", &Value::Null).await.unwrap();
    assert_eq!(counts(&azure), [1, 0, 0]);
}

#[tokio::test]
async fn root_rotation_survives_a_crash_at_every_commit() {
    let (azure, mut mount) = start(crate::engine()).await;
    mount.write("roles/app", &json!({"application_object_id": "1"})).await.unwrap();
    let unrelated = mount.read("creds/app").await.unwrap();
    for commit in 1..=4 {
        let before = root_secrets(&azure);
        crash(&mut mount, commit, "rotate-root", &Value::Null).await;
        assert_eq!((root_secrets(&azure).len(), root_secrets(&azure) == before), (2, commit == 1));
    }
    assert!(works(&azure, &unrelated) && works(&azure, &mount.read("creds/app").await.unwrap()));
    assert!(!mount.read("config").await.unwrap().to_string().contains("-secret"));
}
