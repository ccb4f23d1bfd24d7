//! The secrets engine.

use serde_json::{Value, json};

use super::{ApiServer, Release};
use crate::deploy::text;

const SHOP: &str = "/api/v1/namespaces/shop";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

pub(super) fn a_generated_role_works_until_it_is_revoked(release: &Release) {
    let Release { admin, kube, .. } = release;
    release.follow("reference/engines/kubernetes");
    admin.get("kubernetes/check");
    let lease = admin.post("kubernetes/creds/viewer", json!({"ttl": "5m"}));
    assert!((1..=300).contains(&lease["lease_duration"].as_u64().unwrap()), "{lease}");
    let token = text(&lease["data"]["service_account_token"]);
    kube.wait_for_status(token, &format!("{SHOP}/pods"), &[200]);
    for path in ["/api/v1/pods", &format!("{SHOP}/secrets")] {
        assert_eq!(kube.api(token).request("GET", path, Value::Null).0, 403);
    }

    admin.post("sys/leases/revoke", json!({"lease_id": lease["lease_id"]}));
    kube.wait_for_status(token, &format!("{SHOP}/pods"), &[401, 403]);
    for path in objects(text(&lease["data"]["service_account_name"])) {
        kube.wait_for_status(ApiServer::ADMIN, &path, &[404]);
    }
}

pub(super) fn existing_accounts_and_cluster_roles_can_be_used(release: &Release) {
    let Release { admin, kube, .. } = release;
    let role = json!({
        "allowed_kubernetes_namespace_selector": "matchLabels: {tier: web}",
        "service_account_name": "default",
        "token_default_audiences": "conclave",
    });
    admin.post("kubernetes/roles/existing", role);
    let issue = |namespace| {
        admin.request(
            "POST",
            "kubernetes/creds/existing",
            json!({"kubernetes_namespace": namespace}),
        )
    };
    assert!(issue("billing").1.to_string().contains("not allowed by the role"));
    let (_, lease) = issue("shop");
    assert!(lease["lease_duration"].as_u64().unwrap() <= 7200, "the API server's maximum applies");
    release.login("apps", text(&lease["data"]["service_account_token"]));
    admin.post("sys/leases/revoke", json!({"lease_id": lease["lease_id"], "sync": true}));
    kube.get(&format!("{SHOP}/serviceaccounts/default"));

    admin.post("sys/mounts/wide", json!({"type": "kubernetes"}));
    admin.post("wide/config", json!({"service_account_jwt": ApiServer::ADMIN}));
    let role = json!({
        "allowed_kubernetes_namespaces": "billing",
        "kubernetes_role_name": "system:aggregate-to-view",
        "kubernetes_role_type": "ClusterRole",
        "extra_labels": {"team": "web"},
    });
    admin.post("wide/roles/view_all", role);
    let issued = &admin.post("wide/creds/view_all", json!({"cluster_role_binding": true}))["data"];
    kube.wait_for_status(text(&issued["service_account_token"]), "/api/v1/pods", &[200]);
    let binding = format!("{RBAC}/clusterrolebindings/{}", text(&issued["service_account_name"]));
    assert_eq!(kube.get(&binding)["metadata"]["labels"]["team"], "web");
    admin.ok("DELETE", "sys/mounts/wide", Value::Null);
    kube.wait_for_status(ApiServer::ADMIN, &binding, &[404]);
}

pub(super) fn a_failed_request_removes_only_its_own_objects(release: &Release) {
    let Release { admin, kube, .. } = release;
    kube.create(&format!("{RBAC}/namespaces/shop/roles"), json!({"metadata": {"name": "taken"}}));
    admin.post("kubernetes/roles/viewer", json!({"name_template": "taken"}));
    let (status, response) = admin.request("POST", "kubernetes/creds/viewer", json!({}));
    assert!(status == 400 && response.to_string().contains("already exists"), "{response}");
    let [account, role, _] = objects("taken");
    kube.wait_for_status(ApiServer::ADMIN, &account, &[404]);
    kube.get(&role);
}

fn objects(name: &str) -> [String; 3] {
    let rbac = |kind| format!("{RBAC}/namespaces/shop/{kind}/{name}");
    [format!("{SHOP}/serviceaccounts/{name}"), rbac("roles"), rbac("rolebindings")]
}
