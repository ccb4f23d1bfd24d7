//! The secrets engine.

use std::time::Duration;

use conclave_cloud::aws::Credentials;
use conclave_mount::Operation;
use conclave_provider::testing::{assert_fails, check_confirmation, crash, issue, revoke_intent};
use serde_json::{Value, json};

use super::{ACCOUNT, ALL, Aws, text};
use crate::engine;
use crate::iam::Iam;

async fn works(aws: &Aws, key: &Value) -> bool {
    let token = key["session_token"].as_str().unwrap_or_default();
    let credentials = &Credentials::new(text(&key["access_key"]), text(&key["secret_key"]), token);
    Iam { credentials, ..aws.iam() }.call("ListUsers", &[]).await.is_ok()
}

async fn keys_of(aws: &Aws, user: &str) -> Vec<String> {
    aws.iam().list("ListAccessKeys", ("UserName", user)).await.unwrap()
}

pub(super) async fn users_live_as_long_as_their_lease(aws: &Aws) {
    let mut mount = aws.mount(engine(), "config/root", &aws.admin).await;
    mount.mount.caller.display_name = "a very long name/ü ".repeat(9);
    aws.call("iam", "CreateGroup", &[("GroupName", "team")]).await;
    aws.call("iam", "CreatePolicy", &[("PolicyName", "all"), ("PolicyDocument", ALL)]).await;
    let role = json!({
        "credential_type": "iam_user", "policy_document": format!("\u{feff}{ALL}\r\n"),
        "policy_arns": format!("{ACCOUNT}:policy/all"), "iam_groups": "team",
        "iam_tags": ["team=a b", "empty="], "user_path": "/leased/",
    });
    mount.write("roles/app", &role).await.unwrap();
    mount.write("config/lease", &json!({"lease": "1h", "lease_max": "2h"})).await.unwrap();
    let leased = async || aws.call("iam", "ListUsers", &[]).await.matches("user/leased/").count();
    let (key, lease) = issue(&mut mount, "creds/app").await;
    assert!(works(aws, &key).await);
    let name = conclave_provider::testing::credential_name(&mount, &lease);
    assert!(aws.call("iam", "ListUsers", &[]).await.contains(&format!("user/leased/{name}<")));
    assert_eq!((leased().await, lease.expires_ms - lease.now_ms), (1, 3_600_000));
    for _ in 0..2 {
        mount.revoke(&lease).await.unwrap();
    }
    assert!(!works(aws, &key).await);

    mount.write("roles/app", &json!({"iam_groups": "missing"})).await.unwrap();
    assert_fails(mount.read("creds/app").await, "NoSuchEntity");
    revoke_intent(&mut mount).await;
    assert_eq!(leased().await, 0);
    mount.write("config/root", &json!({"username_template": "admin"})).await.unwrap();
    assert_fails(mount.read("creds/app").await, "already exists");
    mount.write("config/root", &json!({"secret_key": "wrong"})).await.unwrap();
    assert_fails(mount.read("creds/app").await, "SignatureDoesNotMatch");
    assert!(!mount.read("config/root").await.unwrap().to_string().contains("wrong"));
}

pub(super) async fn sessions_have_a_bounded_ttl(aws: &Aws) {
    let mut mount = aws.mount(engine(), "config/root", &aws.admin).await;
    let (arn, group) = (aws.create_role("/", "deploy").await, ("GroupName", "readers"));
    aws.call("iam", "CreateGroup", &[group]).await;
    let role = json!({"credential_type": "assumed_role", "role_arns": arn, "iam_groups": "readers",
        "default_sts_ttl": "20m", "max_sts_ttl": "30m"});
    mount.write("roles/app", &role).await.unwrap();
    assert_fails(mount.read("sts/app").await, "that have policies");
    aws.call("iam", "PutGroupPolicy", &[group, ("PolicyName", "a"), ("PolicyDocument", ALL)]).await;
    let (key, lease) = issue(&mut mount, "sts/app").await;
    assert!(works(aws, &key).await);
    assert_eq!(lease.expires_ms - lease.now_ms, 1_200_000);
    let key =
        mount.write("sts/app", &json!({"ttl": "9h", "role_session_name": "ci"})).await.unwrap();
    assert!(key["ttl"] == 1800 && text(&key["arn"]).ends_with("assumed-role/deploy/ci"));
    assert_fails(mount.write("sts/app", &json!({"role_arn": "other"})).await, "'role_arn'");
    for (kind, policy) in [("federation_token", ALL), ("session_token", "")] {
        let role = json!({"credential_type": kind, "policy_document": policy});
        mount.write("roles/token", &role).await.unwrap();
        let key = mount.read("creds/token").await.unwrap();
        assert!(key["ttl"] == 3600 && key["session_token"].is_string(), "{kind}");
    }
}

pub(super) async fn root_rotation_survives_a_crash_at_every_commit(aws: &Aws) {
    let mut mount = aws.mount(engine(), "config/root", &aws.create_user("rotated").await).await;
    mount.write("config/root", &json!({"rotation_period": "24h"})).await.unwrap();
    for commit in 1..=5 {
        let before = keys_of(aws, "rotated").await;
        match commit {
            5 => assert!(mount.advance(Duration::from_hours(24)).await.is_empty()),
            _ => crash(&mut mount, commit, "config/rotate-root", &Value::Null).await,
        }
        let after = keys_of(aws, "rotated").await;
        assert_eq!(after, [text(&mount.read("config/root").await.unwrap()["access_key"])]);
        assert_eq!(after == before, commit == 1);
    }
    aws.call("iam", "CreateAccessKey", &[("UserName", "rotated")]).await;
    let before = keys_of(aws, "rotated").await;
    assert_fails(mount.write("config/rotate-root", &Value::Null).await, "LimitExceeded");
    assert!(mount.advance(Duration::from_hours(1)).await.is_empty());
    assert_eq!(keys_of(aws, "rotated").await, before);
}

pub(super) async fn static_roles_keep_two_keys(aws: &Aws) {
    let mut mount = aws.mount(engine(), "config/root", &aws.admin).await;
    let original = aws.create_user("legacy").await.access_key;
    let role = json!({"username": "legacy", "rotation_period": "1h"});
    crash(&mut mount, 2, "static-roles/app", &role).await;
    let first = mount.read("static-creds/app").await.unwrap();
    assert_eq!(keys_of(aws, "legacy").await, [original.as_str(), text(&first["access_key"])]);
    for is_valid in [true, false] {
        assert!(mount.advance(Duration::from_hours(1)).await.is_empty());
        assert!(works(aws, &mount.read("static-creds/app").await.unwrap()).await);
        assert_eq!(works(aws, &first).await, is_valid);
    }
    let repaired = check_confirmation(&mut mount, "static-creds/app", async |mount| {
        let backup = mount.mount.rows.clone();
        for _ in 0..2 {
            assert!(mount.advance(Duration::from_hours(1)).await.is_empty());
        }
        mount.mount.rows = backup;
    });
    assert!(works(aws, &repaired.await).await);
    assert!(mount.advance(Duration::from_hours(1)).await.is_empty());
    assert_fails(mount.write("static-roles/twin", &role).await, "another static role");
    let own = json!({"username": "admin", "rotation_period": "1h"});
    assert_fails(mount.write("static-roles/own", &own).await, "own user");
    mount.call(Operation::Delete, "static-roles/app", &Value::Null).await.unwrap();
    assert!(keys_of(aws, "legacy").await.is_empty() && mount.jobs.is_empty());
}

pub(super) async fn a_static_role_can_assume_a_role(aws: &Aws) {
    let mut mount = aws.mount(engine(), "config/root", &aws.admin).await;
    let original = aws.create_user("abroad").await.access_key;
    let mut role = json!({"username": "abroad", "rotation_period": "1h", "external_id": "shared"});
    assert_fails(mount.write("static-roles/app", &role).await, "'assume_role_arn'");
    let arn = aws.create_role("/", "keeper").await;
    role["assume_role_arn"] = json!(arn);
    mount.feature_level = 2;
    assert_fails(mount.write("static-roles/app", &role).await, "feature level 3");
    mount.feature_level = 3;
    assert_eq!(mount.write("static-roles/app", &role).await.unwrap()["assume_role_arn"], arn);
    assert!(works(aws, &mount.read("static-creds/app").await.unwrap()).await);
    // The mount's own user could delete the key, but the role no longer can.
    let policy = [("RoleName", "keeper"), ("PolicyName", "all"), ("PolicyDocument", ALL)];
    aws.call("iam", "DeleteRolePolicy", &policy[..2]).await;
    assert_fails(
        mount.call(Operation::Delete, "static-roles/app", &Value::Null).await,
        "AccessDenied",
    );
    aws.call("iam", "PutRolePolicy", &policy).await;
    assert!(mount.advance(Duration::from_mins(1)).await.is_empty());
    assert_eq!(keys_of(aws, "abroad").await, [original]);
}
