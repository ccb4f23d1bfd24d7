//! A directory, the clouds and plugins.

use conclave_fakes::{Azure, Google};
use conclave_testkit::{Api, Moto, Slapd};
use serde_json::{Value, json};

use super::{finding, post_all, repair, revoke, split, start, text};
use crate::plugins::hand_over::{accounts, assert_static_password_works, mount};

#[test]
#[ignore = "faults: waits for a promotion, and needs slapd"]
fn directory_passwords_work_and_no_account_has_two_clients() {
    let (cluster, east, west) = start(json!({}));
    let slapd = Slapd::start(cluster.directory());
    let works = |secret: &Value| {
        let data = &secret["data"];
        let user = data.get("username").unwrap_or(&data["service_account_name"]);
        slapd.accepts(text(user), text(&data["password"]))
    };
    east.post("sys/mounts/ldap", json!({"type": "ldap"}));
    east.post("ldap/config", slapd.config());
    east.post("ldap/static-role/app", json!({"username": "app", "rotation_period": "1h"}));
    east.post("ldap/library/team", json!({"service_account_names": "shared1,shared2"}));
    let other = tempfile::tempdir().unwrap();
    let other = Slapd::start(other.path());
    east.post("sys/auth/ldap", json!({"type": "ldap"}));
    east.post("auth/ldap/config", other.config());
    split(&cluster);
    confirm(&west, "ldap/static-cred/app", "ldap/repair-role/app");

    let [_, shared, adopted] =
        [&west, &east, &east].map(|api| api.post("ldap/library/team/check-out", json!({})));
    post_all(&east, &["ldap/rotate-role/app", "ldap/rotate-root", "auth/ldap/config/rotate-root"]);
    east.post("ldap/library/lost", json!({"service_account_names": "bob"}));
    let lost = east.post("ldap/library/lost/check-out", json!({}));

    let report = repair(&cluster);
    assert_eq!(finding(&report, "ldap/library/lost")["status"], "needs_operator");
    assert_eq!([&shared, &lost, &adopted].map(works), [false, false, true]);
    assert!(works(&west.get("ldap/static-cred/app")));
    west.post("auth/ldap/login/alice", json!({"password": Slapd::PASSWORD}));
    assert_eq!(west.get("ldap/library/team/status")["data"]["shared2"]["available"], false);
    revoke(&west, &adopted);
    assert!(!works(&adopted) && works(&west.post("ldap/library/team/check-out", json!({}))));
}

#[test]
#[ignore = "faults: waits for a promotion"]
fn azure_and_google_keys_are_taken_over() {
    let (azure, google, (mut cluster, east, west)) =
        (Azure::start(), Google::start(), start(json!({})));
    let endpoints =
        ["AZURE_AUTHORITY_HOST", "AZURE_GRAPH_ENDPOINT", "AZURE_RESOURCE_MANAGER_ENDPOINT"];
    for (index, node) in cluster.nodes.iter_mut().enumerate() {
        let mut command = node.command_under(&cluster.links.wrapper(index));
        node.spawn(command.envs(endpoints.map(|name| (name, &azure.url)))).unwrap();
    }
    for kind in ["azure", "gcp"] {
        east.retrying(&[503]).post(&format!("sys/mounts/{kind}"), json!({"type": kind}));
    }
    let config =
        json!({"tenant_id": "tenant", "client_id": "root", "client_secret": "first-secret"});
    east.post("azure/config", config);
    let roles = json!([{"role_name": "Reader", "scope": "/subscriptions/sub"}]).to_string();
    east.post("azure/roles/app", json!({"azure_roles": roles}));
    let (url, services) = (&google.url, ["api", "iam", "iamcredentials", "crm", "oauth2", "sts"]);
    let (key, urls) = (google.state().key_file(url), services.map(|name| format!("{name}={url}")));
    east.post("gcp/config", json!({"credentials": key, "custom_endpoint": urls}));
    for (name, kind) in [("a", "access_token"), ("b", "access_token"), ("c", "service_account_key")]
    {
        let roleset = json!({"project": "app", "secret_type": kind, "token_scopes": "read",
            "bindings": r#"resource "projects/app" { roles = ["roles/viewer"] }"#});
        east.post(&format!("gcp/roleset/{name}"), roleset);
    }
    split(&cluster);

    post_all(
        &east,
        &[
            "azure/rotate-root",
            "gcp/config/rotate-root",
            "gcp/roleset/a/rotate-key",
            "gcp/roleset/b/rotate",
        ],
    );
    let leases = ["azure/creds/app", "gcp/roleset/c/key"].map(|path| east.get(path));
    let report = repair(&cluster);
    assert_eq!(report["open"], 0, "{report:#}");
    post_all(&west, &["azure/rotate-root", "gcp/roleset/a/token", "gcp/roleset/b/token"]);
    let [id, secret] = ["client_id", "client_secret"].map(|name| text(&leases[0]["data"][name]));
    assert!(azure.state().accepts(id, secret) && google.state().keys.len() == 4);
    for lease in &leases {
        revoke(&west, lease);
    }
    assert!(!azure.state().accepts(id, secret) && google.state().keys.len() == 3);
}

#[test]
#[ignore = "faults: waits for a promotion, and needs moto"]
fn aws_keys_are_taken_over() {
    let (cluster, east, west) = start(json!({}));
    let moto = Moto::start(cluster.directory());
    east.post("sys/mounts/aws", json!({"type": "aws"}));
    let config = json!({"access_key": moto.access_key, "secret_key": moto.secret_key,
        "iam_endpoint": moto.endpoint, "sts_endpoint": moto.endpoint,
        "username_template": "{{.PolicyName}}"});
    east.post("aws/config/root", config);
    for role in ["aws/roles/batch", "aws/roles/app"] {
        east.post(role, json!({"credential_type": "iam_user"}));
    }
    east.get("aws/creds/batch");
    let role = json!({"username": "batch", "rotation_period": "1h"});
    east.post("aws/static-roles/batch", role.clone());
    split(&cluster);
    confirm(&west, "aws/static-creds/batch", "aws/repair-role/batch");

    east.ok("DELETE", "aws/static-roles/batch", Value::Null);
    east.post("aws/static-roles/batch", role);
    post_all(&east, &["aws/config/rotate-root"]);
    let (leased, key) = (east.get("aws/creds/app"), east.get("aws/static-creds/batch"));
    let report = repair(&cluster);
    assert_eq!(report["open"], 0, "{report:#}");
    assert_eq!(west.get("aws/static-creds/batch")["data"]["secret_key"], key["data"]["secret_key"]);
    // The user's name is free only after the revocation.
    west.expect(400, "GET", "aws/creds/app", Value::Null);
    revoke(&west, &leased);
    west.get("aws/creds/app");
}

#[test]
#[ignore = "faults: waits for a promotion, and needs go"]
fn a_database_plugin_is_repaired_and_a_plugin_mount_is_reported() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [plugins, shared] = directories.each_ref().map(tempfile::TempDir::path);
    let (cluster, east, west) =
        start(json!({"plugin_directory": plugins, "plugin_writable_paths": [shared]}));
    mount(&east, plugins, shared, "0s");
    split(&cluster);

    post_all(&east, &["db/rotate-role/static", "db/rotate-root/main", "p/outside/rotate-root"]);
    let leases = ["db/creds/account", "p/outside/creds"].map(|path| east.get(path));
    let report = repair(&cluster);
    assert_eq!(finding(&report, "p/")["status"], "needs_operator", "{report:#}");
    assert_eq!(report["reports"][0]["may_delete_set_aside"], false);
    assert_static_password_works(&west, shared);
    assert_eq!(accounts(shared).len(), 2);
    for lease in &leases {
        west.post("sys/leases/lookup", json!({"lease_id": lease["lease_id"]}));
        revoke(&west, lease);
    }
    // Only the database plugin deletes its account's file.
    assert_eq!(accounts(shared).len(), 1);
}

/// The command in the warning ends it, and keeps a credential that works.
fn confirm(api: &Api, credential: &str, command: &str) {
    let before = api.get(credential);
    assert!(before["warnings"].to_string().contains(command), "{}", before["warnings"]);
    post_all(api, &[command]);
    let after = api.get(credential);
    assert_eq!(after["warnings"], Value::Null);
    assert!(["password", "secret_key"].iter().all(|it| after["data"][it] == before["data"][it]));
}
