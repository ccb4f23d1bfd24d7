//! Old, unfinished and malformed records. The takeover test covers what today's Vault writes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_mount::Operation;
use serde_json::{Value, json};

use crate::testing::{Imported, Vault};

/// Imports one mount with these records, by key.
fn import(path: &str, kind: &str, records: Value) -> Imported {
    with_leases(path, kind, records, json!({}))
}

/// `leases` has the internal data of each lease, by its path below the mount. Its last
/// segment is padded with zeros to the length of Vault's random names.
fn with_leases(path: &str, kind: &str, records: Value, leases: Value) -> Imported {
    let mut vault = Vault::default();
    let prefix = vault.mount(path, kind);
    for (key, record) in records.as_object().unwrap() {
        match record.as_str() {
            Some(raw) => vault.put_raw(&format!("{prefix}{key}"), raw),
            None => vault.put(&format!("{prefix}{key}"), record.clone()),
        }
    }
    for (id, internal) in leases.as_object().unwrap() {
        let lease = json!({"issue_time": LONG_AGO, "expire_time": "2999-01-01T00:00:00Z",
            "secret": {"renewable": true, "internal_data": internal}});
        let (directory, name) = id.rsplit_once('/').unwrap();
        vault.put(&format!("sys/expire/id/{path}{directory}/{name:0<24}"), lease);
    }
    vault.import()
}

/// Asserts that the findings are exactly those whose paths start with these, and whose messages
/// contain these texts.
#[track_caller]
fn assert_findings(imported: &Imported, expected: &[(&str, &str)]) {
    let findings = imported.findings();
    let is_found = |(path, text): &(&str, &str)| {
        findings.iter().any(|it| it.starts_with(path) && it.contains(text))
    };
    assert!(findings.len() == expected.len() && expected.iter().all(is_found), "{findings:#?}");
    assert!(!findings.concat().contains("canary"), "{findings:#?}");
}

fn exists(imported: &Imported, path: &str) -> bool {
    imported.send(&imported.bench.root_token, Operation::Read, path, Value::Null).is_ok()
}

fn logged(kind: &str, data: Value) -> Value {
    json!({"type": kind, "data": data, "created_at": 1})
}

fn connection(plugin: &str) -> Value {
    json!({"plugin_name": format!("{plugin}-database-plugin"), "allowed_roles": ["*"],
        "connection_details": {"connection_url": "postgres://{{username}}:{{password}}@db.invalid/",
            "username": "admin", "password": "canary"}})
}

fn static_role(username: &str) -> Value {
    json!({"db_name": "pg", "static_account": {"username": username, "password": "canary",
        "last_vault_rotation": LONG_AGO, "rotation_period": HOUR}})
}

#[test]
fn database_roles_with_legacy_statements_keep_them() {
    let imported = import(
        "db/",
        "database",
        json!({
            "role/typo": {"db_name": "pg", "default_ttl": HOUR,
                "statments": {"creation_statments": "a, b", "revocation_statements": "c"}},
            "role/single": {"db_name": "pg", "statements": {"creation_statements": "a, b",
                "revocation": ["c", ""], "revocation_statements": "c;"}},
            "role/key": {"db_name": "pg", "credential_type": 1},
        }),
    );
    assert_findings(&imported, &[("db/roles/key", "only passwords")]);
    for name in ["typo", "single"] {
        let role = imported.read(&format!("db/roles/{name}"));
        assert_eq!(role["creation_statements"], json!(["a, b"]));
        assert_eq!(role["revocation_statements"], json!(["c"]));
    }
}

#[test]
fn a_database_without_its_plugin_is_imported_and_the_plugin_is_named() {
    let records = json!({"config/pg": connection("oracle"), "static-role/app": static_role("app")});
    let leases = json!({"creds/web/a": {"role": "web", "db_name": "pg", "username": "u"},
        "creds/web/b": {"role": "web", "username": "u"}});
    let imported = with_leases("db/", "database", records, leases);
    assert_findings(
        &imported,
        &[
            ("db/config/pg", "oracle-database-plugin"),
            ("sys/leases/db/creds/web/b", "names no connection"),
        ],
    );
    assert_eq!(imported.read("db/config/pg")["plugin_version"], "latest");
    assert_eq!(imported.read("db/static-roles/app")["db_name"], "pg");
}

#[test]
fn only_unfinished_database_rotations_are_kept() {
    let root = |old: &str| {
        let data = json!({"ConnectionName": "pg", "UserName": "admin", "OldPassword": old,
            "NewPassword": "canary 2"});
        logged("rotateRootWALKey", data)
    };
    let of_role = |name: &str, last: &str| {
        let data = json!({"role_name": name, "username": "app", "new_password": "canary 2",
            "last_vault_rotation": last});
        logged("staticRotationKey", data)
    };
    let mut scheduled = connection("postgresql");
    scheduled["rotation_period"] = json!(HOUR);
    let imported = import(
        "db/",
        "database",
        json!({
            "config/pg": scheduled,
            "static-role/app": static_role("app"),
            "wal/current": of_role("app", LONG_AGO),
            "wal/deleted": of_role("gone", LONG_AGO),
            "wal/earlier": of_role("app", "2001-01-01T00:00:00Z"),
            "wal/finished": root("previous"),
            "wal/first": root("canary"),
            "wal/second": root("canary"),
            "wal/unknown": logged("other", json!({"password": "canary"})),
        }),
    );
    assert_findings(&imported, &[("db/config/pg", "several"), ("db/wal/unknown", "\"other\"")]);
    assert_eq!(imported.report.discarded["outdated write-ahead log entries"], 3);
    assert_eq!(imported.read("db/config/pg")["rotation_period"], 3600);
    let credentials = imported.read("db/static-creds/app");
    assert_eq!((&credentials["password"], &credentials["ttl"]), (&json!("canary"), &json!(0)));
    assert_eq!(credentials["last_vault_rotation"], LONG_AGO);
}

#[test]
fn ldap_names_keep_their_meaning() {
    let records = |config: Value| json!({"config": config, "group/Admins": {"Policies": ["all"]}});
    let old = import("auth/ldap/", "ldap", records(json!({"url": "ldap://old.invalid"})));
    let config = old.read("auth/ldap/config");
    assert!(
        config["case_sensitive_names"] == true && config["use_pre111_group_cn_behavior"] == true
    );
    assert!(exists(&old, "auth/ldap/groups/Admins") && !exists(&old, "auth/ldap/groups/admins"));

    let folded = import("auth/ldap/", "ldap", records(json!({"CaseSensitiveNames": false})));
    assert_findings(&folded, &[("auth/ldap/groups/Admins", "upper-case")]);
    assert!(!exists(&folded, "auth/ldap/groups/admins"));
}

#[test]
fn an_ldap_account_has_one_owner() {
    let role = json!({"static_account": {"username": "app", "rotation_period": HOUR}});
    let imported = import(
        "openldap/",
        "openldap",
        json!({
            "config": {"LDAP": {"binddn": "cn=admin", "bindpass": "canary", "schema": "racf",
                "credential_type": 2}},
            "static-role/first": role,
            "static-role/second": role,
            "library/set": {"service_account_names": ["lost"]},
            "password/other": "\"canary\"",
        }),
    );
    assert_findings(
        &imported,
        &[
            ("openldap/static-role/second", "already managed"),
            ("openldap/static-role/second", "only its settings"),
            ("openldap/library/set", "password"),
            ("openldap/password/", "no imported library set"),
        ],
    );
    assert_eq!(imported.read("openldap/config")["credential_type"], "phrase");
    assert_eq!(imported.read("openldap/static-cred/first")["password"], "");
}

#[test]
fn aws_roles_of_early_versions_are_converted() {
    let (role, policy) = ("arn:aws:iam::1:role/a", "arn:aws:iam::1:policy/a");
    let imported = import(
        "aws/",
        "aws",
        json!({
            "policy/document": "{\"Statement\": []}",
            "policy/managed": policy,
            "policy/role": role,
            "policy/replaced": role,
            "role/replaced": {"credential_types": ["iam_user"], "policy_arns": [policy]},
            "role/invalid": {"invalid_data": "arn:canary"},
        }),
    );
    assert_findings(&imported, &[("aws/roles/invalid", "write it again")]);
    for (name, kind) in [
        ("document", "iam_user,federation_token"),
        ("managed", "iam_user"),
        ("role", "assumed_role"),
        ("replaced", "iam_user"),
    ] {
        assert_eq!(imported.read(&format!("aws/roles/{name}"))["credential_type"], kind);
    }

    let profile = "arn:aws:iam::1:instance-profile/web";
    let imported = import(
        "auth/aws/",
        "aws",
        json!({
            "role/old": {"bound_ami_id": "ami-1", "bound_iam_role_arn": profile, "policies": ["web"]},
            "role/future": {"version": 3, "auth_type": "ec2", "bound_ami_id_list": ["ami-1"],
                "bound_organization_list": ["o-1"]},
        }),
    );
    assert_findings(
        &imported,
        &[
            ("auth/aws/role/old", "certificates"),
            ("auth/aws/role/future", "bound_organization_list"),
            ("auth/aws/role/future", "certificates"),
        ],
    );
    let role = imported.read("auth/aws/role/old");
    assert!(role["auth_type"] == "ec2" && role["bound_iam_role_arn"] == json!([]), "{role}");
    assert_eq!(role["bound_iam_instance_profile_arn"], json!([format!("{profile}*")]));
    assert!(role["bound_ami_id"] == json!(["ami-1"]) && role["token_policies"] == json!(["web"]));
}

#[test]
fn aws_roles_are_left_out_with_what_restricts_them() {
    let ec2 = json!({"version": 3, "auth_type": "ec2", "bound_ami_id_list": ["ami-1"]});
    let iam = json!({"version": 3, "auth_type": "iam", "bound_iam_principal_arn_list": ["*"]});
    for (key, has_iam_role) in [("config/client", false), ("blacklist/roletag/dGFn", true)] {
        let records = json!({key: "malformed", "role/ec2": ec2, "role/iam": iam});
        let imported = import("auth/aws/", "aws", records);
        assert!(!exists(&imported, "auth/aws/role/ec2"), "{key}");
        assert_eq!(exists(&imported, "auth/aws/role/iam"), has_iam_role, "{key}");
    }
}

#[test]
fn aws_lists_keep_their_entries() {
    let tag = "v1:a//b=:r=web:d=false:m=false:c+//d=";
    let times = json!({"creation_time": LONG_AGO, "expiration_time": "2999-01-01T00:00:00Z"});
    let imported = import(
        "auth/aws/",
        "aws",
        json!({
            format!("blacklist/roletag/{}", STANDARD.encode(tag)): times,
            "whitelist/identity/i-1": {"role": "web", "client_nonce": "canary", "creation_time": LONG_AGO,
                "last_updated_time": LONG_AGO},
        }),
    );
    assert_findings(&imported, &[]);
    assert_eq!(imported.read("auth/aws/identity-accesslist/i-1")["client_nonce"], "canary");
    let denied = imported.read("auth/aws/roletag-denylist/v1:a__b=:r=web:d=false:m=false:c-__d");
    assert_eq!(denied["creation_time"], LONG_AGO);
}

#[test]
fn azure_roles_leases_and_log_entries_are_imported() {
    let assignment = "/subscriptions/s/providers/Microsoft.Authorization/roleAssignments/1";
    let roles = json!([{"role_name": "Reader", "role_id": "/r", "scope": "/subscriptions/s"}]);
    let records = json!({
        "config": {"tenant_id": "t", "client_secret": "canary", "new_client_secret": "canary 2"},
        "roles/existing": {"application_id": "c", "application_object_id": "o", "ttl": HOUR},
        "roles/persistent": {"azure_roles": roles, "persist_app": true, "application_object_id": "m",
            "managed_application_object_id": "m", "sp_object_id": "p",
            "role_assignment_ids": [assignment]},
        "wal/a": logged("appCreate", json!({"AppID": "c", "AppObjID": "o"})),
        "wal/b": logged("appRoleAssign", json!({"AssignmentIDs": ["1"], "AzureRoles": roles})),
        "wal/c": logged("rotateRootCreds", json!({})),
    });
    let leases = json!({
        "creds/a/1": {"secret_type": "service_principal", "app_object_id": "o",
            "role_assignment_ids": [assignment], "group_membership_ids": null},
        "creds/a/2": {"secret_type": "static_service_principal", "app_object_id": "o", "key_id": "k"},
        // It must not be mistaken for a lease on the whole application.
        "creds/a/3": {"secret_type": "static_service_principal", "app_object_id": "o"},
    });
    let imported = with_leases("azure/", "azure", records, leases);
    assert_findings(
        &imported,
        &[("azure/config", "previous secret"), ("sys/leases/azure/creds/a/3", "key_id")],
    );
    let [existing, persistent] =
        ["existing", "persistent"].map(|name| imported.read(&format!("azure/roles/{name}")));
    assert!(existing["application_object_id"] == "o" && existing["ttl"] == 3600);
    assert!(persistent["application_object_id"] == "" && persistent["azure_roles"] == roles);
}

#[test]
fn gcp_accounts_leases_and_log_entries_are_imported() {
    let id = json!({"Project": "app", "EmailOrId": "a@app.iam.gserviceaccount.com"});
    let key_name = "projects/app/serviceAccounts/a@app.iam.gserviceaccount.com/keys/1";
    let roleset = |kind: &str| {
        json!({"Name": "a", "SecretType": kind, "RawBindings": "…", "AccountId": id,
            "Bindings": {"projects/app": {"roles/viewer": {}}}, "TokenGen": null})
    };
    let records = json!({
        "roleset/keys": roleset("service_account_key"),
        "roleset/broken": roleset("other"),
        "roleset/keyless": roleset("access_token"),
        "roleset/unbound": {"SecretType": "service_account_key", "AccountId": id},
        "static-account/odd": {"SecretType": "access_token", "Project": "app", "EmailOrId": "a@b",
            "TokenGen": {"KeyName": "canary", "B64KeyJSON": "canary!", "Scopes": ["read"]}},
        "static-account/a": {"SecretType": "service_account_key", "Project": "app", "EmailOrId": "a@b"},
        "impersonated-account/a": {"Name": "a", "Project": "app", "EmailOrId": "a@b",
            "TokenScopes": ["read"], "Ttl": 600},
        "wal/a": logged("account", json!({"RoleSet": "deleted", "Id": id})),
        "wal/b": logged("account", json!({"RoleSet": "broken", "Id": id})),
        "wal/c": logged("account", json!({"RoleSet": "keys", "ServiceAccountName": "a", "KeyName": key_name})),
        "wal/d": logged("iam_policy", json!({"RoleSet": "keys", "AccountId": id,
            "Resource": "projects/app", "Roles": ["roles/editor"]})),
    });
    let leases =
        json!({"key/keys/1": {"key_name": key_name}, "key/keys/2": {"key_name": "canary"}});
    let imported = with_leases("gcp/", "gcp", records, leases);
    assert_findings(
        &imported,
        &[
            ("gcp/roleset/broken", "secret_type"),
            ("gcp/roleset/keyless", "token_scopes"),
            ("gcp/roleset/keyless", "rotate-key"),
            ("gcp/roleset/unbound", "bindings"),
            ("gcp/static-account/odd", "rotate-key"),
            ("gcp/wal/b", "its roleset"),
            ("sys/leases/gcp/key/keys/2", "malformed"),
        ],
    );
    assert_eq!(imported.bench.keys("gcp/rolesets"), ["keyless", "keys", "unbound"]);
    for (path, advice) in
        [("roleset/keyless", "token_scopes"), ("static-account/odd", "rotate-key")]
    {
        let refusal = imported.write(&format!("gcp/{path}/token"), json!({})).unwrap_err();
        assert!(refusal.message.contains(advice), "{refusal}");
    }
    let roleset = imported.read("gcp/roleset/keys");
    assert_eq!(roleset["bindings"], json!({"projects/app": ["roles/viewer"]}));
    assert_eq!(imported.read("gcp/static-account/a")["service_account_project"], "app");
    assert_eq!(imported.read("gcp/impersonated-account/a")["ttl"], 600);
}

#[test]
fn gcp_roles_keep_their_legacy_bounds() {
    let imported = import(
        "auth/gcp/",
        "gcp",
        json!({
            "role/web": {"role_type": "gce", "role_id": "id", "project_id": "app", "bound_zone": "z"},
            "role/job": {"role_type": "iam", "bound_service_accounts": ["*"]},
        }),
    );
    assert_findings(&imported, &[]);
    let role = imported.read("auth/gcp/role/web");
    assert!(role["bound_projects"] == json!(["app"]) && role["bound_zones"] == json!(["z"]));
    assert_eq!(role["role_id"], "id");
    assert_eq!(imported.read("auth/gcp/role/job")["allow_gce_inference"], false);
}

#[test]
fn an_old_kubernetes_configuration_still_validates_the_issuer() {
    let imported =
        import("auth/k/", "kubernetes", json!({"config": {"host": "https://k.invalid"}}));
    assert_findings(&imported, &[]);
    assert_eq!(imported.read("auth/k/config")["disable_iss_validation"], false);
}

#[test]
fn kubernetes_leases_and_log_entries_are_imported() {
    let created = |role: &str| {
        json!({"created_service_account": "v-1", "created_role": role, "created_role_binding": "v-1",
            "created_role_type": "Role", "service_account_namespace": "shop"})
    };
    let leases =
        json!({"creds/a/1": created("v-1"), "creds/a/2": created("other"), "creds/a/3": {}});
    let entry = logged("role", json!({"Namespace": "shop", "Name": "v-2", "RoleType": "Role"}));
    let imported = with_leases("k/", "kubernetes", json!({"wal/a": entry}), leases);
    assert_findings(&imported, &[("sys/leases/k/creds/a/2", "created_role")]);
}

const LONG_AGO: &str = "2010-01-01T00:00:00Z";
/// In nanoseconds.
const HOUR: u64 = 3_600_000_000_000;
