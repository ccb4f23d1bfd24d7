//! The secrets engine.

use std::time::Duration;

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use conclave_cloud::Cloud;
use conclave_cloud::gcp::Key;
use conclave_fakes::{Fake, Google};
use conclave_mount::Operation;
use conclave_provider::testing::{assert_fails, crash, issue, merged, revoke_intent};
use serde_json::{Value, json};

use super::{reroute, start};

fn bindings(role: &str) -> String {
    format!(
        "resource \"//cloudresourcemanager.googleapis.com/projects/app\" {{\r\n roles = [\"roles/{role}\"] }}"
    )
}

fn roleset() -> Value {
    json!({"project": "app", "token_scopes": "read", "bindings": bindings("viewer")})
}

/// The numbers of accounts and keys, and the project's bindings.
fn inventory(google: &Fake<Google>) -> (usize, usize, Value) {
    let google = google.state();
    (google.accounts.len(), google.keys.len(), google.policy["bindings"].clone())
}

#[tokio::test]
async fn a_roleset_survives_crashes_and_keeps_conditional_bindings() {
    let (google, mut mount) = start(crate::engine()).await;
    let (before, path) = (inventory(&google), "roleset/A_long.name-for-an-account");
    google.state().failure = Some(("setIamPolicy", 409, "ABORTED"));
    for (commit, action) in [(2, ""), (2, "/rotate"), (3, "/rotate"), (2, "/rotate-key")] {
        crash(&mut mount, commit, &format!("{path}{action}"), &roleset()).await;
        let account = mount.read(path).await.unwrap();
        let email = account["service_account_email"].as_str().unwrap();
        let ours = json!({"role": "roles/viewer", "members": [format!("serviceAccount:{email}")]});
        assert_eq!(inventory(&google), (2, 2, json!([before.2[0], ours])));
        assert_eq!(
            mount.read(&format!("{path}/token")).await.unwrap()["token"],
            format!("{email} read")
        );
        assert!(!account.to_string().contains("PRIVATE"));
    }
    mount.call(Operation::Delete, path, &Value::Null).await.unwrap();
    assert_eq!(inventory(&google), before);
}

#[tokio::test]
async fn a_refused_update_is_undone() {
    let (google, mut mount) = start(crate::engine()).await;
    google.state().failure = Some(("keys:upload", 404, "NOT_FOUND"));
    mount.write("roleset/app", &roleset()).await.unwrap();
    let before = (inventory(&google), mount.read("token/app").await.unwrap());
    for step in ["serviceAccounts", "setIamPolicy", "keys:upload"] {
        google.state().failure = Some((step, 403, "PERMISSION_DENIED"));
        let update = json!({"bindings": BASE64_STANDARD.encode(bindings("editor"))});
        assert_fails(mount.write("roleset/app", &update).await, "PERMISSION_DENIED");
        assert!(mount.advance(Duration::ZERO).await.is_empty());
        assert_eq!((inventory(&google), mount.read("token/app").await.unwrap()), before);
    }
    let conditional = bindings("viewer").replace(']', "]\n condition { expression = \"x\" }");
    for text in [&*conditional, "resource {", &bindings("viewer").replace("/app", "/..")] {
        assert_fails(mount.write("roleset/app", &json!({"bindings": text})).await, "'bindings'");
    }
}

#[tokio::test]
async fn only_the_key_of_a_lease_is_revoked() {
    let (google, mut mount) = start(crate::engine()).await;
    let before = inventory(&google);
    let cloud = Cloud::new(mount.services.network.clone(), mount.services.ports.clone());
    mount.write("config", &json!({"ttl": 60})).await.unwrap();
    let account =
        json!({"service_account_email": Google::ROOT, "secret_type": "service_account_key"});
    let in_json = json!({"resource": {"projects/app": {"roles": ["roles/editor"]}}}).to_string();
    for text in [bindings("viewer"), in_json] {
        mount
            .write("static-account/app", &merged(&account, json!({"bindings": text})))
            .await
            .unwrap();
    }
    assert_eq!(inventory(&google).2[1]["role"], "roles/editor");
    let (issued, mut lease) = issue(&mut mount, "static-account/app/key").await;
    assert_eq!(lease.expires_ms - lease.now_ms, 60_000);
    lease.now_ms += 300_000;
    let file = BASE64_STANDARD.decode(issued["private_key_data"].as_str().unwrap()).unwrap();
    let key = Key::parse(&String::from_utf8(file).unwrap()).unwrap();
    let name = conclave_provider::testing::credential_name(&mount, &lease);
    assert!(name.contains("/serviceAccounts/") && name.contains("/keys/"), "{name}");
    mount.read("static-account/app/key").await.unwrap();
    revoke_intent(&mut mount).await;
    assert!(key.token(&cloud, "read").await.is_ok() && mount.renew(&lease).await.is_ok());
    mount.revoke(&lease).await.unwrap();
    assert!(key.token(&cloud, "read").await.is_err() && mount.renew(&lease).await.is_err());
    mount.call(Operation::Delete, "static-account/app", &Value::Null).await.unwrap();
    assert_eq!(inventory(&google), before);
}

#[tokio::test]
async fn a_refused_static_account_keeps_the_roles_that_it_had() {
    let (google, mut mount) = start(crate::engine()).await;
    let member = format!("serviceAccount:{}", Google::ROOT);
    google.state().policy["bindings"] = json!([{"role": "roles/viewer", "members": [member]}]);
    let before = inventory(&google);
    google.state().failure = Some(("keys:upload", 400, "FAILED_PRECONDITION"));
    let account = json!({"service_account_email": Google::ROOT, "token_scopes": "read",
        "bindings": bindings("viewer") + "\n" + &bindings("editor")});
    assert_fails(mount.write("static-account/app", &account).await, "FAILED_PRECONDITION");
    assert!(mount.advance(Duration::ZERO).await.is_empty());
    assert_eq!(inventory(&google), before);
}

#[tokio::test]
async fn accounts_and_keys_that_are_not_replicated_yet_are_handled() {
    let (google, mut mount) = start(crate::engine()).await;
    google.state().failure = Some(("keys:upload", 403, "denied (or it may not exist)"));
    mount.write("roleset/tokens", &roleset()).await.unwrap();
    let keys = merged(&roleset(), json!({"secret_type": "service_account_key"}));
    mount.write("roleset/keys", &keys).await.unwrap();
    let before = google.state().keys.clone();
    let (_, lease) = issue(&mut mount, "roleset/keys/key").await;
    let replicated = std::mem::replace(&mut google.state().keys, before.clone());
    mount.renew(&lease).await.unwrap();
    mount.revoke(&lease).await.unwrap();
    google.state().keys = replicated;
    assert!(mount.advance(Duration::from_mins(5)).await.is_empty());
    assert_eq!(google.state().keys, before);
}

#[tokio::test]
async fn a_denied_revocation_succeeds_only_if_the_key_is_gone() {
    let (google, mut mount) = start(crate::engine()).await;
    let keys = merged(&roleset(), json!({"secret_type": "service_account_key"}));
    mount.write("roleset/app", &keys).await.unwrap();
    let (_, lease) = issue(&mut mount, "roleset/app/key").await;
    let denial = Some(("/keys/", 403, "PERMISSION_DENIED"));
    google.state().failure = denial;
    assert_fails(mount.revoke(&lease).await, "PERMISSION_DENIED");
    google.state().keys.retain(|id, _| id == "first");
    google.state().failure = denial;
    mount.revoke(&lease).await.unwrap();
    // Without the account, even the list of its keys is denied.
    mount.call(Operation::Delete, "roleset/app", &Value::Null).await.unwrap();
    mount.revoke(&lease).await.unwrap();
    revoke_intent(&mut mount).await;
}

#[tokio::test]
async fn a_key_of_a_sovereign_cloud_signs_its_own_token_for_that_clouds_apis() {
    let (google, mut mount) = start(crate::engine()).await;
    let file: Value = google.state().key_file(&google.url).parse().unwrap();
    let file = merged(&file, json!({"universe_domain": "sovereign.test"})).to_string();
    mount.write("config", &json!({"credentials": file})).await.unwrap();
    let api = Fake::start(Vec::<[String; 2]>::new(), |seen, request| {
        seen.push(["host", "authorization"].map(|name| request.get(name).to_owned()));
        (200, json!({"email": Google::ROOT, "uniqueId": "1", "projectId": "app"}))
    });
    reroute(&mut mount, &api.url);
    let account = json!({"service_account_email": Google::ROOT, "token_scopes": "read"});
    mount.write("impersonated-account/app", &account).await.unwrap();
    let [host, bearer] = api.state()[0].clone();
    let claims = BASE64_URL_SAFE_NO_PAD.decode(bearer.split('.').nth(1).unwrap()).unwrap();
    let claims: Value = serde_json::from_slice(&claims).unwrap();
    assert!(host == "iam.sovereign.test" && claims["sub"] == Google::ROOT, "{host} {claims}");
}

#[tokio::test]
async fn root_rotation_survives_a_crash_at_every_commit() {
    let (google, mut mount) = start(crate::auth()).await;
    for commit in 1..=4 {
        let before = mount.read("config").await.unwrap();
        crash(&mut mount, commit, "config/rotate-root", &Value::Null).await;
        let after = mount.read("config").await.unwrap();
        let ids: Vec<_> = google.state().keys.keys().cloned().collect();
        assert_eq!((json!(ids), after == before), (json!([after["private_key_id"]]), commit == 1));
        assert!(!after.to_string().contains("PRIVATE"));
    }
}

#[tokio::test]
async fn a_federated_mount_impersonates_with_a_bounded_ttl() {
    let (google, mut mount) = start(crate::engine()).await;
    let ambient = json!({"credentials": "", "custom_endpoint": {"iam": google.url}});
    assert_fails(mount.write("config", &ambient).await, "needs 'credentials'");
    let config = json!({"credentials": "", "service_account_email": Google::ROOT, "max_ttl": 600,
        "identity_token_audience": "https://iam.googleapis.com/pool"});
    mount.write("config", &config).await.unwrap();
    let account =
        json!({"service_account_email": Google::ROOT, "token_scopes": "read", "ttl": "1h"});
    mount.write("impersonated-account/app", &account).await.unwrap();
    let issued = mount.read("impersonated-account/app/token").await.unwrap();
    assert_eq!(issued["token"], format!("{} 600s", Google::ROOT));
    assert_eq!(google.state().assertion, "identity-token:https://iam.googleapis.com/pool:3600");
}

#[tokio::test]
async fn a_dataset_keeps_its_other_entries() {
    let (google, mut mount) = start(crate::engine()).await;
    let conditional = json!({"role": "READER", "userByEmail": Google::ROOT, "condition": {}});
    google.state().dataset_access = json!([conditional]);
    let account = json!({"service_account_email": Google::ROOT, "token_scopes": "read",
        "bindings": r#"resource "projects/app/datasets/sales" { roles = ["roles/bigquery.dataViewer"] }"#});
    crash(&mut mount, 2, "static-account/app", &account).await;
    let ours = json!({"role": "READER", "userByEmail": Google::ROOT});
    assert_eq!(google.state().dataset_access, json!([conditional, ours]));
    mount.call(Operation::Delete, "static-account/app", &Value::Null).await.unwrap();
    assert_eq!(google.state().dataset_access, json!([conditional]));
    assert_eq!(google.state().keys.len(), 1);
}
