//! The auth method.

use serde_json::{Value, json};

use super::{ApiServer, Release};
use crate::deploy::text;

pub(super) fn each_namespace_reads_only_its_own_secrets(release: &Release) {
    release.follow("reference/auth/kubernetes");
    for (namespace, status) in [("shop", 200), ("billing", 403)] {
        let jwt = release.kube.token(namespace, "default", Some("conclave"));
        let pod = release.login("Apps", &format!("\u{feff}{jwt}\r\n"));
        assert_eq!(pod.request("GET", "secret/data/shop/database", Value::Null).0, status);
        let renewed = pod.post("auth/token/renew-self", json!({}));
        assert_eq!(renewed["auth"]["metadata"]["service_account_namespace"], namespace);
    }
}

pub(super) fn roles_bind_names_namespaces_and_labels(release: &Release) {
    let jwt = release.kube.token("shop", "default", None);
    for (names, namespaces, selector, expected) in [
        ("def*", "billing,*op", "", "ok"),
        ("def", "shop", "", "service account name not authorized"),
        ("*", "billing", "", "namespace not authorized"),
        ("*", "billing", "matchLabels:\n  tier: web", "ok"),
        ("*", "", r#"{"matchLabels": {"tier": "internal"}}"#, "namespace not authorized"),
    ] {
        let role = json!({
            "bound_service_account_names": names,
            "bound_service_account_namespaces": namespaces,
            "bound_service_account_namespace_selector": selector,
        });
        release.admin.post("auth/kubernetes/role/bound", role);
        expect(release, "auth/kubernetes", "bound", &jwt, expected);
    }
}

pub(super) fn invalid_tokens_are_denied(release: &Release) {
    let kube = &release.kube;
    kube.create_account("shop", "deleted");
    let deleted = kube.token("shop", "deleted", Some("conclave"));
    kube.ok("DELETE", "/api/v1/namespaces/shop/serviceaccounts/deleted", Value::Null);
    let valid = kube.token("shop", "default", Some("conclave"));
    let corrupt = format!("{}.{}", valid.rsplit_once('.').unwrap().0, "A".repeat(86));
    for (jwt, expected) in [
        (corrupt, "invalid, expired or revoked"),
        (kube.token("shop", "default", Some("another")), "invalid audience"),
        (ApiServer::ADMIN.into(), "not a service account token"),
    ] {
        expect(release, "auth/kubernetes", "apps", &jwt, expected);
    }
    // The API server's caches can lag.
    conclave_testkit::wait_for("the deleted account to be denied", || {
        let body = json!({"role": "apps", "jwt": deleted});
        (release.admin.request("POST", "auth/kubernetes/login", body).0 == 403).then_some(())
    });
}

pub(super) fn the_configuration_selects_the_reviewer_and_further_checks(release: &Release) {
    let Release { admin, kube, .. } = release;
    let annotations = json!({
        "vault.hashicorp.com/alias-metadata-team": "web",
        "vault.hashicorp.com/alias-metadata-service_account_namespace": "billing",
    });
    let account = json!({"metadata": {"name": "web", "annotations": annotations}});
    kube.create("/api/v1/namespaces/shop/serviceaccounts", account);
    let jwt = kube.token("shop", "web", None);
    admin.post("sys/namespaces/tenant", json!({}));
    for namespace in ["", "tenant/"] {
        admin.post(&format!("{namespace}sys/auth/k"), json!({"type": "kubernetes"}));
        let role = json!({
            "bound_service_account_names": "*",
            "bound_service_account_namespaces": "*",
            "alias_name_source": "serviceaccount_name",
        });
        admin.post(&format!("{namespace}auth/k/role/any"), role);
    }
    let signer = std::fs::read_to_string(kube.file("api.crt")).unwrap();
    for (mount, mut config, expected) in [
        ("tenant/auth/k", json!({}), "system:auth-delegator"),
        ("tenant/auth/k", json!({"token_reviewer_jwt": ApiServer::ADMIN}), "ok"),
        ("auth/k", json!({"disable_local_ca_jwt": true}), "system:auth-delegator"),
        ("auth/k", json!({"token_reviewer_jwt": "expired"}), "the reviewer's token"),
        ("auth/k", json!({"pem_keys": [kube.ca]}), "pem_keys"),
        ("auth/k", json!({"pem_keys": [kube.ca, signer]}), "ok"),
        ("auth/k", json!({"disable_iss_validation": false}), "invalid issuer"),
        ("auth/k", json!({"disable_iss_validation": false, "issuer": kube.url}), "ok"),
        ("auth/k", json!({"use_annotations_as_alias_metadata": true}), "ok"),
    ] {
        config["kubernetes_host"] = format!("127.0.0.1:{}", kube.port).into();
        config["kubernetes_ca_cert"] = format!("\u{feff}{}", kube.ca.replace('\n', "\r\n")).into();
        admin.post(&format!("{mount}/config"), config);
        expect(release, mount, "any", &jwt, expected);
    }
    let login = expect(release, "auth/k", "any", &jwt, "ok");
    let entity = admin.get(&format!("identity/entity/id/{}", text(&login["auth"]["entity_id"])));
    let alias = &entity["data"]["aliases"][0];
    assert_eq!(alias["name"], "shop/web");
    assert_eq!(alias["metadata"]["team"], "web");
    assert_eq!(alias["metadata"]["service_account_namespace"], "shop");
    // An account that may review tokens can review its own.
    admin.post("tenant/auth/k/config", json!({"kubernetes_host": kube.url}));
    expect(release, "tenant/auth/k", "any", &kube.token("conclave", "conclave", None), "ok");
}

/// `expected` is `ok`, or a part of the reason for the denial.
#[track_caller]
fn expect(release: &Release, mount: &str, role: &str, jwt: &str, expected: &str) -> Value {
    let body = json!({"role": role, "jwt": jwt});
    let (status, reply) =
        release.admin.with_token("").request("POST", &format!("{mount}/login"), body);
    assert_eq!(status, if expected == "ok" { 200 } else { 403 }, "{expected}: {reply}");
    assert!(reply["errors"][0].as_str().unwrap_or("ok").contains(expected), "{expected}: {reply}");
    reply
}
