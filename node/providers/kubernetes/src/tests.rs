//! What needs no API server. `ops/e2e/tests/e2e/deploy/kubernetes` covers the rest with a real one.

use conclave_mount::testing::{Harness, block_on};
use conclave_mount::{ErrorCode, Router};
use serde_json::{Value, json};

use crate::selector::Selector;
use crate::{auth, engine};

fn configured(router: Router, role_path: &str, role: &Value) -> Harness<Router> {
    let mut mount = Harness::new(router);
    let config = json!({
        "kubernetes_host": "h", "disable_local_ca_jwt": true,
        "token_reviewer_jwt": "canary", "service_account_jwt": "canary",
        "issuer": "i", "disable_iss_validation": false, "use_annotations_as_alias_metadata": true,
    });
    block_on(mount.write("config", &config)).unwrap();
    block_on(mount.write(role_path, role)).unwrap();
    mount
}

fn auth_role() -> Value {
    json!({
        "bound_service_account_names": ["a"], "bound_service_account_namespaces": ["n"],
        "audience": "c", "alias_name_source": "serviceaccount_name", "alias_metadata": {"k": "v"},
        "ttl": 60, "token_policies": ["p"],
    })
}

fn engine_role() -> Value {
    json!({
        "allowed_kubernetes_namespaces": ["n"], "service_account_name": "a", "name_template": "t",
        "token_default_ttl": 600, "token_max_ttl": 900, "token_default_audiences": ["c"],
        "extra_labels": {"l": "1"}, "extra_annotations": {"a": "2"},
    })
}

#[test]
fn settings_read_back_without_tokens_and_keep_their_encoding() {
    let mut rows = Vec::new();
    for (router, path, role) in
        [(auth(), "role/r", auth_role()), (engine(), "roles/r", engine_role())]
    {
        let mut mount = configured(router, path, &role);
        assert_eq!(mount.undocumented_fields(), [""; 0]);
        block_on(mount.write(path, &json!({}))).unwrap();
        let stored = block_on(mount.read(path)).unwrap();
        role.as_object().unwrap().iter().for_each(|(key, value)| assert_eq!(stored[key], *value));
        assert!(!block_on(mount.read("config")).unwrap().to_string().contains("canary"));
        rows.extend(mount.mount.rows.rows.values().map(hex::encode));
    }
    let golden = [
        "0a0d0a01681a0663616e61727920011a016920012801",
        "0a070a017010e0d4031201611a016e2a016330013a060a016b120176420374746c",
        "0a01681a0663616e6172792001",
        "0a016e1a01613a017440c0cf2448a0f7365201635a060a016c12013162060a0161120132",
    ];
    assert_eq!(rows, golden);
}

#[test]
fn null_clears_a_field_and_lists_are_sorted() {
    let mut mount = configured(engine(), "roles/r", &engine_role());
    let changes = json!({"name_template": null, "extra_labels": null, "token_max_ttl": null,
        "allowed_kubernetes_namespaces": "z,B,z"});
    block_on(mount.write("roles/r", &changes)).unwrap();
    let role = block_on(mount.read("roles/r")).unwrap();
    assert!(
        role["name_template"] == ""
            && role["extra_labels"].is_null()
            && role["token_max_ttl"] == 900
    );
    assert_eq!(role["allowed_kubernetes_namespaces"], json!(["b", "z"]));
}

#[test]
fn namespaces_without_a_selector_remove_it() {
    let (mut mount, field) =
        (configured(auth(), "role/r", &auth_role()), "bound_service_account_namespace_selector");
    block_on(mount.write("role/r", &json!({field: "matchLabels: {a: b}"}))).unwrap();
    for (update, is_kept) in [(json!({"ttl": 5}), true), (auth_role(), false)] {
        block_on(mount.write("role/r", &update)).unwrap();
        assert_eq!(block_on(mount.read("role/r")).unwrap()[field] != "", is_kept);
    }
}

#[test]
fn invalid_fields_are_named_and_change_nothing() {
    let auth_cases = [
        ("config", "kubernetes_host", "ftp://h"),
        ("config", "kubernetes_ca_cert", "ca.crt"),
        ("config", "token_reviewer_jwt", "two\nlines"),
        ("config", "pem_keys", "key"),
        ("role/r", "bound_service_account_names", "a,*"),
        ("role/r", "bound_service_account_namespaces", ""),
        ("role/r", "bound_service_account_namespace_selector", "matchLabel: {a: b}"),
        ("role/r", "bound_service_account_namespace_selector", "{}"),
        ("role/r", "alias_name_source", "uid"),
        ("login", "role", "../config"),
    ];
    let engine_cases = [
        ("roles/r", "kubernetes_role_name", "second-source"),
        ("roles/r", "kubernetes_role_type", "Group"),
        ("roles/r", "service_account_name", "a/b"),
        ("roles/r", "name_template", "{{ .Unknown }}"),
        ("roles/r", "token_default_ttl", "1h"),
        ("roles/new", "generated_role_rules", "rules: [{verbs: [get], resourceName: [a]}]"),
        ("creds/r", "kubernetes_namespace", "other"),
        ("creds/r", "kubernetes_namespace", "n/../other"),
        ("creds/r", "cluster_role_binding", "true"),
        ("creds/r", "ttl", "1m"),
    ];
    for (mut mount, cases) in [
        (configured(auth(), "role/r", &auth_role()), auth_cases),
        (configured(engine(), "roles/r", &engine_role()), engine_cases),
    ] {
        let before = mount.mount.rows.rows.clone();
        for (path, field, value) in cases {
            let body = json!({"kubernetes_host": "h", "jwt": "j", field: value});
            let error = block_on(mount.write(path, &body)).unwrap_err();
            assert_eq!(error.code, ErrorCode::InvalidRequest, "{field}");
            assert!(error.message.contains(field), "{field}: {error}");
        }
        assert_eq!(mount.mount.rows.rows, before);
    }
}

#[test]
fn selectors_follow_the_rules_of_kubernetes() {
    let labels = json!({"tier": "web", "secrets": "true"});
    for (text, expected) in [
        ("\u{feff}matchLabels:\r\n  secrets: true\r\n", true),
        ("{\n\t\"matchLabels\": {\"tier\": \"web\", \"missing\": \"\"}\n}", false),
        ("matchExpressions: [{key: tier, operator: In, values: [db, web]}]", true),
        ("matchExpressions: [{key: tier, operator: NotIn, values: [db, web]}]", false),
        ("matchExpressions: [{key: missing, operator: NotIn, values: [web]}]", true),
        ("matchExpressions: [{key: missing, operator: DoesNotExist}]", true),
        ("matchLabels: {tier: web}\nmatchExpressions: [{key: missing, operator: Exists}]", false),
    ] {
        assert_eq!(
            Selector::parse("s", text).unwrap().unwrap().matches(&labels),
            expected,
            "{text}"
        );
    }
    assert!(Selector::parse("s", "matchExpressions: [{key: a, operator: NotIn}]").is_err());
}
