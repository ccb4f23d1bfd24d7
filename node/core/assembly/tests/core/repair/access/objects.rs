//! The roles of every auth method, OIDC clients, denials, mounts and namespaces.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{assert_repaired, cluster, put, rule, unrepaired};

/// A directory, the field that loses an entry, and what else an object needs.
fn kinds(certificate: &Value) -> Vec<(&'static str, &'static str, Value)> {
    let policies = "token_policies";
    let aws = json!({"bound_iam_principal_arn": "arn:aws:iam::123456789012:*", "resolve_aws_unique_ids": false});
    vec![
        ("auth/approle/role", "policies", json!({})),
        ("auth/userpass/users", policies, json!({"password": "p"})),
        ("auth/aws/role", policies, aws),
        ("auth/azure/role", policies, json!({"bound_service_principal_ids": "x"})),
        ("auth/cert/certs", policies, json!({"certificate": certificate})),
        ("auth/gcp/role", policies, json!({"type": "iam", "bound_service_accounts": "*"})),
        ("auth/github/map/teams", "value", json!({})),
        (
            "auth/jwt/role",
            policies,
            json!({"role_type": "jwt", "user_claim": "sub", "bound_subject": "x"}),
        ),
        (
            "auth/kubernetes/role",
            "bound_service_account_names",
            json!({"bound_service_account_namespaces": "x"}),
        ),
        ("auth/ldap/groups", "policies", json!({})),
        ("auth/token/roles", "allowed_policies", json!({})),
        ("identity/oidc/assignment", "entity_ids", json!({})),
    ]
}

#[test]
fn objects_of_every_kind_are_deleted_and_narrowed() {
    let mut east = cluster().with_engine(Arc::new(conclave_pki::engine()));
    for method in [
        conclave_aws::auth(),
        conclave_azure::auth(),
        conclave_cert::auth(),
        conclave_gcp::auth(),
        conclave_github::auth(),
        conclave_jwt::jwt(),
        conclave_kubernetes::auth(),
        conclave_ldap::auth(),
    ] {
        let kind = conclave_mount::Engine::kind(&method);
        east = east.with_engine(Arc::new(method));
        put(&east, &format!("sys/auth/{kind}"), json!({"type": kind}));
    }
    put(&east, "sys/mounts/pki", json!({"type": "pki"}));
    let ca =
        put(&east, "pki/root/generate/internal", json!({"common_name": "ca", "key_type": "ec"}));
    let mut kinds = kinds(&ca["certificate"]);
    for (directory, field, body) in &mut kinds {
        body[*field] = "a,b,c".into();
        _ = ["deleted", "edited"]
            .map(|name| put(&east, &format!("{directory}/{name}"), body.clone()));
        body.as_object_mut().unwrap().remove("password");
    }
    put(&east, "identity/oidc/key/ec", json!({"algorithm": "ES256"}));
    put(&east, "identity/oidc/client/app", json!({"key": "ec"}));
    let west = east.fork();
    east.delete("identity/oidc/client/app").unwrap();
    for (directory, field, body) in &mut kinds {
        east.delete(&format!("{directory}/deleted")).unwrap();
        for (bench, name, list) in
            [(&east, "edited", "a,c,e"), (&west, "edited", "a,b,w"), (&west, "deleted", "w")]
        {
            body[*field] = list.into();
            put(bench, &format!("{directory}/{name}"), body.clone());
        }
    }
    assert_repaired(&west.repair_from(&east));
    assert!(west.read("identity/oidc/client/app").is_err());
    for (directory, field, _) in kinds {
        assert_eq!(
            west.keys(directory).iter().filter(|it| *it == "deleted").count(),
            0,
            "{directory}"
        );
        let shown = west.read(&format!("{directory}/edited")).unwrap();
        let list = shown.get(field).unwrap_or(&shown["token_policies"]);
        assert!(*list == json!(["a", "w"]) || list == "a,w", "{directory}: {list}");
    }
}

#[test]
fn denials_are_added_but_never_lifted() {
    let (east, ada) = (cluster(), "identity/entity/name/ada");
    east.write_policy("wide", &rule("secret/*", "read"));
    east.write_policy("mixed", &(rule("secret/data/prod", "deny") + &rule("other/*", "read")));
    put(&east, ada, json!({"policies": "wide,mixed"}));
    let west = east.fork();
    east.delete("sys/policies/acl/mixed").unwrap();
    east.write_policy("new", &rule("secret/data/hr", "deny"));
    east.write_policy("default", &rule("sys/tools/*", "deny"));
    put(&east, ada, json!({"policies": "wide,new"}));
    assert_eq!(unrepaired(&west.repair_from(&east)), [ada, "sys/policies/acl/mixed"]);
    let text = |name| west.read(&format!("sys/policies/acl/{name}")).unwrap()["policy"].to_string();
    assert!(
        ["mixed", "new", "default"]
            .map(text)
            .iter()
            .all(|it| it.contains("deny") && !it.contains("\"read"))
    );
    assert_eq!(west.read(ada).unwrap()["policies"], json!(["mixed", "new", "wide"]));
    put(&west, &format!("sys/lost-writes/restore/{ada}"), json!({"overwrite": true}));
    assert_eq!(west.read(ada).unwrap()["policies"], json!(["new", "wide"]));
}

#[test]
fn mounts_and_namespaces_go_only_to_the_trash() {
    let east = cluster();
    _ = ["deleted", "deleted/child", "locked"]
        .map(|it| put(&east, &format!("sys/namespaces/{it}"), json!({})));
    let (west, bare) = (east.fork(), east.fork());
    let removed = [
        "sys/auth/approle",
        "sys/mounts/secret",
        "sys/namespaces/deleted",
        "sys/namespaces/deleted/child",
    ];
    for path in removed.iter().rev() {
        east.delete(path).unwrap();
    }
    let key = put(&east, "sys/namespaces/api-lock/lock/locked", json!({}));
    put(&west, "secret/data/new", json!({"data": {"a": "b"}}));
    let report = west.repair_from(&east);
    assert_eq!(report["open"], 0, "{report:#}");
    assert!(
        removed[..2]
            .iter()
            .chain(&["deleted/sys/mounts", "locked/sys/mounts"])
            .all(|it| west.read(it).is_err())
    );
    put(&west, "sys/namespaces/api-lock/unlock/locked", key);
    west.tend();
    for path in ["secret", "auth/approle", "deleted"] {
        put(&west, &format!("sys/trash/restore/{path}"), json!({}));
    }
    put(&east, "sys/mounts/later", json!({"type": "kv"}));
    west.repair_from(&east);
    assert!(
        ["secret/data/new", "deleted/sys/mounts", "locked/sys/mounts"]
            .iter()
            .all(|it| west.read(it).is_ok())
    );

    put(&bare, "sys/config/trash", json!({"retention": 0}));
    assert_eq!(unrepaired(&bare.repair_from(&east)), removed);
}

#[test]
fn a_narrowed_configuration_is_reported_with_its_command() {
    let (east, path) = (cluster().with_engine(Arc::new(conclave_ldap::auth())), "auth/ldap/config");
    put(&east, "sys/auth/ldap", json!({"type": "ldap"}));
    put(&east, path, json!({"binddn": "cn=a", "bindpass": "p", "token_policies": "a,b"}));
    let west = east.fork();
    put(&east, path, json!({"token_policies": "a"}));
    let report = west.repair_from(&east).to_string();
    assert!(report.contains("conclave write auth/ldap/config token_policies=a\""), "{report}");
}
