//! Settings are accepted and read back as Vault's clients expect.

use conclave_mount::Operation;
use conclave_mount::testing::Harness;
use conclave_provider::testing::assert_fails;
use serde_json::{Value, json};

#[tokio::test]
async fn null_and_empty_values_clear_settings() {
    let mut auth = Harness::new(crate::auth());
    let identity = json!({"ec2_metadata": null, "iam_metadata": "client_arn,account_id"});
    auth.write("config/identity", &identity).await.unwrap();
    let identity = auth.read("config/identity").await.unwrap();
    assert_eq!(identity["ec2_metadata"], json!([]));
    assert_eq!(identity["iam_metadata"], json!(["account_id", "client_arn"]));

    let mut engine = Harness::new(crate::engine());
    engine.write("config/root", &json!({"access_key": "a", "secret_key": "canary"})).await.unwrap();
    let cleared = json!({"access_key": "", "rotation_policy": ""});
    let response = engine.respond(Operation::Write, "config/root", &cleared).await.unwrap();
    assert!(response.warnings.is_empty());
    assert_eq!(engine.read("config/root").await.unwrap()["access_key"], "");
    assert!(
        !engine.mount.rows.rows.values().any(|row| row.windows(6).any(|part| part == b"canary"))
    );
    assert_fails(
        engine.write("config/root", &json!({"rotation_policy": "p"})).await,
        "'rotation_policy'",
    );
}

#[tokio::test]
async fn half_a_key_does_not_fall_back_to_the_nodes_credentials() {
    let mut mount = Harness::new(crate::engine());
    let response =
        mount.respond(Operation::Write, "config/root", &json!({"secret_key": "s"})).await;
    assert!(response.unwrap().warnings[0].contains("'access_key'"));
    mount.write("roles/app", &json!({"credential_type": "iam_user"})).await.unwrap();
    assert_fails(mount.read("creds/app").await, "needs both");
}

#[tokio::test]
async fn an_iam_user_role_accepts_an_mfa_device_with_a_warning() {
    let mut mount = Harness::new(crate::engine());
    let role = json!({"credential_type": "iam_user", "mfa_serial_number": "device"});
    let response = mount.respond(Operation::Write, "roles/app", &role).await.unwrap();
    assert!(response.warnings[0].contains("'mfa_serial_number' has no effect"));
    assert_eq!(mount.read("roles/app").await.unwrap()["mfa_serial_number"], "device");
}

#[tokio::test]
async fn the_deprecated_arn_and_policy_choose_the_credential_type() {
    let mut mount = Harness::new(crate::engine());
    let [role, policy] = ["role", "policy"].map(|kind| format!("arn:aws:iam::1:{kind}/a"));
    let document = r#"{ "b": "x \" y\\", "a": [ 1 ] }"#;
    for (body, kind, field, expected) in [
        (json!({"arn": role}), "assumed_role", "role_arns", json!([role])),
        (json!({"arn": policy}), "iam_user", "policy_arns", json!([policy])),
        (
            json!({"policy": document}),
            "iam_user,federation_token",
            "policy_document",
            json!(r#"{"b":"x \" y\\","a":[1]}"#),
        ),
        (json!({"credential_type": "iam_user"}), "iam_user", "policy_arns", json!([])),
    ] {
        mount.write("roles/app", &body).await.unwrap();
        let stored = mount.read("roles/app").await.unwrap();
        assert_eq!((&stored["credential_type"], &stored[field]), (&json!(kind), &expected));
    }
    for body in [
        json!({"arn": "other"}),
        json!({"arn": role, "policy": "{}"}),
        json!({"arn": role, "credential_type": "assumed_role"}),
    ] {
        assert_fails(mount.write("roles/app", &body).await, "'arn'");
    }
}

#[tokio::test]
async fn the_auth_method_responds_in_vaults_form() {
    let mut mount = Harness::new(crate::auth());
    mount.write("config/sts/1", &json!({"sts_role": "r", "external_id": ""})).await.unwrap();
    assert_eq!(mount.read("config/sts/1").await.unwrap(), json!({"sts_role": "r"}));
    mount.write("config/client", &json!({"allowed_sts_header_values": "x-AMZ-a"})).await.unwrap();
    assert_eq!(
        mount.read("config/client").await.unwrap()["allowed_sts_header_values"][0],
        "X-Amz-A"
    );
    let tidy = mount.respond(Operation::Write, "tidy/identity-accesslist", &Value::Null).await;
    assert_eq!(tidy.unwrap().status, Some(202));
}
