//! The settings of Azure, Google Cloud and Kubernetes mounts that Vault stores without a server.

use conclave_fakes::{Google, Signer};
use serde_json::json;

use super::{Scenario, configure, enable};

pub(super) fn fill(scenario: &mut Scenario) {
    for kind in ["azure", "gcp", "kubernetes"] {
        enable(scenario, &format!("providers-{kind}"), kind);
        enable(scenario, &format!("auth/providers-{kind}"), kind);
    }
    let key_file = json!({"type": "service_account", "project_id": "app", "client_id": "1",
        "client_email": Google::ROOT, "private_key_id": "first",
        "private_key": Signer::default().private_pem()})
    .to_string();
    let host = "https://kubernetes.invalid";
    let rules = r#"{"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]}"#;
    let settings = json!({
        "providers-azure/config": {"subscription_id": "s", "tenant_id": "t", "client_id": "c",
            "client_secret": "canary", "root_password_ttl": "48h"},
        "auth/providers-azure/config": {"tenant_id": "t", "resource": "https://app.invalid",
            "client_id": "c", "client_secret": "canary", "retry_delay": 7},
        "auth/providers-azure/role/web": {"bound_service_principal_ids": "p", "bound_locations": "l",
            "bound_resource_groups": "g", "bound_subscription_ids": "s", "token_policies": "web"},
        "providers-gcp/config": {"credentials": key_file, "ttl": 600, "max_ttl": 3600},
        "auth/providers-gcp/config": {"credentials": key_file, "iam_alias": "unique_id",
            "iam_metadata": "project_id", "custom_endpoint": {"iam": "https://iam.invalid"}},
        "auth/providers-gcp/role/job": {"type": "iam", "bound_service_accounts": "*",
            "allow_gce_inference": false, "max_jwt_exp": 600},
        "auth/providers-gcp/role/web": {"type": "gce", "bound_zones": "z", "bound_labels": "a:b",
            "bound_instance_groups": "g", "bound_projects": "app", "token_ttl": 60},
        "providers-kubernetes/config": {"kubernetes_host": host, "service_account_jwt": "canary",
            "disable_local_ca_jwt": true},
        "providers-kubernetes/roles/job": {"allowed_kubernetes_namespaces": "shop",
            "generated_role_rules": rules, "token_default_ttl": 700, "extra_labels": {"a": "b"}},
        "auth/providers-kubernetes/config": {"kubernetes_host": host, "issuer": "i",
            "disable_iss_validation": false, "disable_local_ca_jwt": true},
        "auth/providers-kubernetes/role/web": {"bound_service_account_names": "web", "audience": "a",
            "bound_service_account_namespaces": "shop", "token_bound_cidrs": "10.0.0.0/8",
            "alias_name_source": "serviceaccount_name", "alias_metadata": {"a": "b"}},
    });
    for (path, settings) in settings.as_object().unwrap() {
        configure(scenario, path, settings.clone());
    }
}
