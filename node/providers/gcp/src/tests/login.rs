//! The auth method.

use conclave_fakes::Google;
use conclave_provider::testing::{assert_fails, log_in, merged};
use serde_json::{Value, json};

use super::start;

#[tokio::test]
async fn a_service_account_signs_only_for_itself() {
    let (google, mut mount) = start(crate::auth()).await;
    let role = json!({"type": "iam", "bound_service_accounts": Google::ROOT, "add_group_aliases": true, "alias_metadata": "team=a"});
    mount.write("role/job", &role).await.unwrap();
    mount.write("role/web", &json!({"type": "gce"})).await.unwrap();
    let claims =
        json!({"sub": Google::ROOT, "aud": "vault/job", "exp": mount.mount.now_ms / 1000 + 900});
    let request = |role: &str, changes: Value| {
        let jwt = google.state().root.sign(&merged(&claims, changes));
        json!({"role": role, "jwt": jwt})
    };
    let instance = Google::claims("vault/web");
    for (role, changes, expected) in [
        ("job", json!({"aud": "vault/other"}), "audience"),
        ("job", json!({"exp": 1}), "expired"),
        ("job", json!({"exp": u32::MAX}), "max_jwt_exp"),
        ("job", json!({"sub": "other@app.iam.gserviceaccount.com"}), "invalid 'jwt'"),
        ("web", json!({"aud": "vault/web", "google": instance["google"]}), "metadata server"),
        ("web", instance, "signature"),
    ] {
        assert_fails(log_in(&mut mount, &request(role, changes)).await, expected);
    }
    let login = log_in(&mut mount, &request("job", Value::Null)).await.unwrap();
    assert_eq!(mount.login.alias_custom_metadata["team"], "a");
    assert_eq!(login.groups, ["project-app", "organization-3"]);
    mount.renew_login(&login).await.unwrap();
    google.state().accounts.get_mut(Google::ROOT).unwrap()["disabled"] = json!(true);
    assert_fails(mount.renew_login(&login).await, "disabled");
}

#[tokio::test]
async fn every_constraint_on_an_instance_is_checked() {
    let (google, mut mount) = start(crate::auth()).await;
    let jwt = google.state().signer.sign(&Google::claims("http://vault/web"));
    let request = json!({"role": "web", "jwt": jwt});
    let role = json!({"bound_service_accounts": "1", "bound_projects": "app", "bound_zones": [],
        "bound_regions": "europe-west1", "bound_instance_groups": "absent,frontend", "bound_labels": "env:prod"});
    for field in role.as_object().unwrap().keys() {
        mount
            .write("role/web", &merged(&role, json!({"type": "gce", field: "env:x"})))
            .await
            .unwrap();
        assert_fails(log_in(&mut mount, &request).await, field);
    }
    mount.write("role/web", &role).await.unwrap();
    mount.write("config", &json!({"gce_alias": "instance_id"})).await.unwrap();
    let login = log_in(&mut mount, &request).await.unwrap();
    assert_eq!((&*login.alias, &*login.metadata["zone"]), ("gce-7", "europe-west1-b"));
    mount.write("role/web/labels", &json!({"add": "tier:db"})).await.unwrap();
    assert_fails(mount.renew_login(&login).await, "bound_labels");
    google.state().instance["id"] = json!("8");
    assert_fails(log_in(&mut mount, &request).await, "replaced");
}

#[tokio::test]
async fn unset_fields_are_absent_and_endpoints_are_merged() {
    let (_google, mut mount) = start(crate::auth()).await;
    let config = mount.read("config").await.unwrap();
    assert!(["custom_endpoint", "iam_alias"].iter().all(|field| config.get(field).is_none()));
    for urls in
        [json!({"iam": "http://a", "crm": "http://b"}), json!({"iam": "", "api": "http://c"})]
    {
        mount.write("config", &json!({"custom_endpoint": urls})).await.unwrap();
    }
    let config = mount.read("config").await.unwrap();
    assert_eq!(config["custom_endpoint"], json!({"api": "http://c", "crm": "http://b"}));

    let role =
        json!({"type": "gce", "bound_projects": "b,a,b", "bound_zones": [], "bound_zone": "z"});
    mount.write("role/web", &role).await.unwrap();
    let role = mount.read("role/web").await.unwrap();
    assert!(role["bound_projects"] == json!(["a", "b"]) && role["bound_zones"] == json!(["z"]));
    assert!(["bound_labels", "max_jwt_exp"].iter().all(|field| role.get(field).is_none()));
}
