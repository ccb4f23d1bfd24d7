//! The auth method.

use conclave_fakes::{Azure, Fake, Signer};
use conclave_provider::testing::{assert_fails, log_in, merged};
use serde_json::{Value, json};

use super::start;

fn request(azure: &Fake<Azure>, claims: Value, fields: Value) -> Value {
    let jwt = azure.state().signer.sign(&merged(&Azure::claims(), claims));
    merged(&json!({"role": "web", "jwt": jwt}), fields)
}

#[tokio::test]
async fn every_claim_and_constraint_is_checked() {
    let (azure, mut mount) = start(crate::auth()).await;
    let role = json!({"bound_service_principal_ids": "web-id", "bound_group_ids": "2",
        "bound_subscription_ids": "sub", "bound_resource_groups": "PROD",
        "bound_locations": "West Europe", "bound_scale_sets": []});
    let good = request(&azure, Value::Null, json!({"vm_name": "web", "vmss_name": ""}));
    for field in role.as_object().unwrap().keys() {
        mount.write("role/web", &merged(&role, json!({field: "other"}))).await.unwrap();
        assert_fails(log_in(&mut mount, &good).await, field);
    }
    mount.write("role/web", &merged(&role, json!({"alias_metadata": "team=a"}))).await.unwrap();
    let login = log_in(&mut mount, &good).await.unwrap();
    assert_eq!(mount.login.alias_custom_metadata["team"], "a");
    assert!(login.alias == "web-id" && login.groups == ["2"]);
    for (claims, expected) in [
        (json!({"iss": "https://sts.windows.net/other/"}), "tenant"),
        (json!({"aud": "other"}), "audience"),
        (json!({"exp": 1}), "expired"),
        (json!({"exp": null}), "exp"),
    ] {
        assert_fails(log_in(&mut mount, &request(&azure, claims, Value::Null)).await, expected);
    }
    let forged = json!({"role": "web", "jwt": Signer::default().sign(&Azure::claims())});
    assert_fails(log_in(&mut mount, &forged).await, "signature");
    azure.state().objects.get_mut(&Azure::VM[1..]).unwrap()["identity"].take();
    assert_fails(log_in(&mut mount, &good).await, "not assigned");
}

#[tokio::test]
async fn a_machine_cannot_borrow_the_location_of_one_with_the_same_identity() {
    let (azure, mut mount) = start(crate::auth()).await;
    let abroad = Azure::VM.replace("web", "abroad");
    let machine = json!({"location": "eastus", "identity": {"principalId": "web-id"}});
    azure.state().objects.insert(abroad[1..].into(), machine);
    mount.write("role/web", &json!({"bound_locations": "westeurope"})).await.unwrap();
    for (fields, expected) in [
        (json!({}), "bound_locations"),
        (json!({"vm_name": "web"}), "'vm_name' does not match"),
        (json!({"resource_id": Azure::VM}), "'resource_id' does not match"),
    ] {
        let request = request(&azure, json!({"xms_az_rid": abroad}), fields);
        assert_fails(log_in(&mut mount, &request).await, expected);
    }
}

#[tokio::test]
async fn scale_sets_services_and_workload_identities_log_in() {
    let (azure, mut mount) = start(crate::auth()).await;
    let id =
        |rest: &str| format!("/subscriptions/sub/resourceGroups/prod/providers/Microsoft.{rest}");
    let [set, flexible, site, identity] = [
        "Compute/virtualMachineScaleSets/pool-1",
        "Compute/virtualMachines/pool-1_ab",
        "Web/sites/shop",
        "ManagedIdentity/userAssignedIdentities/pod",
    ]
    .map(id);
    for id in [&set, &flexible, &site, &identity] {
        let resource = json!({"id": id, "location": "westeurope",
            "identity": {"userAssignedIdentities": {"pod": {"principalId": "web-id"}}},
            "properties": {"principalId": "web-id", "virtualMachineScaleSet": {"id": set}}});
        azure.state().objects.insert(id[1..].into(), resource);
    }
    let provider =
        json!({"resourceTypes": [{"resourceType": "sites", "apiVersions": ["2024-04-01"]}]});
    azure.state().objects.insert("subscriptions/sub/providers/Microsoft.Web".into(), provider);
    for (claim, fields, scale_sets, expected) in [
        (json!(set), json!({"vmss_name": "pool-1", "vm_name": "pool-1_0"}), "pool-*", &set),
        (json!(flexible), json!({"vmss_name": "pool-1"}), "pool-*", &flexible),
        (json!(identity), json!({"resource_id": site}), "", &site),
        (
            json!(null),
            json!({"subscription_id": "sub", "resource_group_name": "prod"}),
            "",
            &identity,
        ),
    ] {
        let role = json!({"bound_resource_groups": "prod", "bound_scale_sets": scale_sets});
        mount.write("role/web", &role).await.unwrap();
        let login = log_in(&mut mount, &request(&azure, json!({"xms_mirid": claim}), fields)).await;
        assert_eq!(login.unwrap().metadata["resource_id"], *expected);
    }
}

#[tokio::test]
async fn retry_delays_read_back_in_nanoseconds() {
    let (_azure, mut mount) = start(crate::auth()).await;
    mount.write("config", &json!({"retry_delay": 5})).await.unwrap();
    let config = mount.read("config").await.unwrap();
    assert!(
        config["retry_delay"] == 5_000_000_000_u64
            && config["max_retry_delay"] == 60_000_000_000_u64
    );
    mount.write("config", &config).await.unwrap();
    assert_eq!(mount.read("config").await.unwrap(), config);
}
