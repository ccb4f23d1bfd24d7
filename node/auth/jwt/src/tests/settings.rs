//! The configuration and roles: responses, validation and stored layouts.

use conclave_mount::testing::{CANARY, Harness, wrong_bodies};
use conclave_mount::{ErrorCode, Operation, TokenFields};
use prost::Message;
use serde_json::{Value, json};

use super::support::{Fixture, ISSUER, assert_refused, merged};
use crate::config::{ConfigRecord, JwksPair};
use crate::oidc::StateRecord;
use crate::role::RoleRecord;

#[tokio::test]
async fn the_configuration_reads_back_without_its_secrets() {
    let mut empty = Harness::new(crate::oidc());
    assert_eq!(empty.read("config").await.unwrap_err().code, ErrorCode::NotFound);
    assert_refused(empty.write("login", &json!({})).await, "could not load configuration");
    assert_eq!(empty.undocumented_fields(), [""; 0]);

    let config = json!({
        "oidc_discovery_url": ISSUER, "oidc_client_id": "id", "oidc_client_secret": CANARY,
        "provider_config": {"provider": "gsuite", "gsuite_service_account": CANARY},
    });
    let mut fixture = Fixture::new(config).await;
    let expected = json!({
        "bound_issuer": "", "default_role": "", "jwks_ca_pem": "", "jwks_pairs": [], "jwks_url": "",
        "jwt_supported_algs": [], "jwt_validation_pubkeys": [], "namespace_in_state": true,
        "oidc_client_id": "id", "oidc_discovery_ca_pem": "", "oidc_discovery_url": ISSUER,
        "oidc_response_mode": "", "oidc_response_types": [], "provider_config": {"provider": "gsuite"},
        "unsupported_critical_cert_extensions": [],
    });
    assert_eq!(fixture.mount.read("config").await.unwrap(), expected);

    let keys =
        |path: &str| json!({"oidc_discovery_url": null, "jwks_url": format!("{ISSUER}/{path}")});
    for (changes, error) in [
        (json!({"oidc_discovery_url": null}), "exactly one of"),
        (json!({"jwks_url": ISSUER}), "exactly one of"),
        (
            json!({"oidc_discovery_url": null, "jwt_validation_pubkeys": "x"}),
            "error parsing public key",
        ),
        (keys("none"), "error checking jwks URL: the server responded with 404"),
        (keys(".well-known/openid-configuration"), "not a JSON Web Key Set"),
        (json!({"oidc_discovery_url": "https://other.test"}), "'issuer' differs"),
        (
            json!({"oidc_discovery_url": format!("{ISSUER}/.well-known/openid-configuration")}),
            "remove /.well",
        ),
        (json!({"oidc_client_id": "id"}), "both 'oidc_client_id' and 'oidc_client_secret'"),
        (json!({"jwt_supported_algs": "HS256"}), "invalid jwt_supported_algs"),
        (json!({"oidc_response_mode": "fragment"}), "invalid response_mode"),
        (json!({"oidc_response_types": "token"}), "invalid response_types"),
        (json!({"oidc_response_types": "id_token"}), "query response_mode may not be used"),
        (json!({"provider_config": {"provider": "other"}}), "invalid provider_config"),
        (
            json!({"provider_config": {"provider": "gsuite", "fetch_groups": true}}),
            "is not supported",
        ),
    ] {
        let body = merged(json!({"oidc_discovery_url": ISSUER}), changes);
        assert_refused(fixture.mount.write("config", &body).await, error);
    }
    assert_eq!(fixture.mount.read("config").await.unwrap(), expected);
}

#[tokio::test]
async fn provider_options_without_an_effect_cause_a_warning() {
    let mut fixture = Fixture::new(json!({"oidc_discovery_url": ISSUER})).await;
    let options = json!({"provider": "gsuite", "fetch_groups": false, "domain": "example.com"});
    let config = json!({"oidc_discovery_url": ISSUER, "provider_config": options});
    let response = fixture.mount.respond(Operation::Write, "config", &config).await;
    assert_eq!(
        response.unwrap().warnings,
        ["these keys of 'provider_config' have no effect: [domain]"]
    );
}

#[tokio::test]
async fn a_role_reads_back_as_in_vault_and_updates_keep_omitted_fields() {
    let mut mount = Harness::new(crate::jwt());
    let role = json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "a,b"});
    mount.write("role/CI", &role).await.unwrap();
    let mut expected = json!({
        "alias_metadata": {}, "allowed_redirect_uris": null, "bound_audiences": ["a", "b"],
        "bound_claims": null, "bound_claims_type": "string", "bound_subject": "", "claim_mappings": null,
        "clock_skew_leeway": 0, "expiration_leeway": 0, "groups_claim": "", "max_age": 0,
        "not_before_leeway": 0, "oidc_scopes": null, "role_type": "jwt", "token_bound_cidrs": [],
        "token_explicit_max_ttl": 0, "token_max_ttl": 0, "token_no_default_policy": false,
        "token_num_uses": 0, "token_period": 0, "token_policies": [], "token_ttl": 0,
        "token_type": "default", "user_claim": "sub", "user_claim_json_pointer": false,
        "verbose_oidc_logging": false, "token_strictly_bind_ip": false,
    });
    assert_eq!(mount.read("role/ci").await.unwrap(), expected);
    assert_eq!(
        mount.call(Operation::List, "role/", &Value::Null).await.unwrap(),
        json!({"keys": ["ci"]})
    );

    let update =
        json!({"bound_claims": r#"{"ref": "v*"}"#, "bound_claims_type": "glob", "ttl": "1m"});
    mount.write("role/ci", &update).await.unwrap();
    let update = json!({"policies": "B,a", "clock_skew_leeway": -1, "expiration_leeway": "-1s", "max_age": "1h"});
    mount.write("role/ci", &update).await.unwrap();
    let changed = json!({
        "bound_claims": {"ref": "v*"}, "bound_claims_type": "glob", "ttl": 60, "token_ttl": 60,
        "policies": ["a", "b"], "token_policies": ["a", "b"], "clock_skew_leeway": -1,
        "expiration_leeway": -1, "max_age": 3600,
    });
    expected.as_object_mut().unwrap().extend(changed.as_object().unwrap().clone());
    assert_eq!(mount.read("role/Ci").await.unwrap(), expected);

    for (changes, error) in [
        (json!({"role_type": "other"}), "invalid 'role_type'"),
        (json!({"allowed_redirect_uris": "app://cb,JavaScript:x"}), "a 'javascript:' URI"),
        (json!({"role_type": null}), "'allowed_redirect_uris' must be set"),
        (json!({"user_claim": null}), "a user claim must be defined on the role"),
        (json!({"bound_audiences": "", "bound_claims": {}}), "at least one bound constraint"),
        (json!({"bound_claims_type": "regex"}), "invalid 'bound_claims_type'"),
        (json!({"bound_claims_type": "glob", "bound_claims": {"a": [1]}}), "claim is not a string"),
        (json!({"bound_claims": "a=b"}), "'bound_claims' must be a JSON object"),
        (json!({"claim_mappings": "a=role"}), "is reserved"),
        (json!({"claim_mappings": ["a=x", "b=x"]}), "multiple keys are mapped"),
        (json!({"max_age": "soon"}), "'max_age'"),
        (json!({"max_age": -1}), "'max_age'"),
        (json!({"ttl": 10, "max_ttl": 5}), "cannot be greater"),
    ] {
        assert_refused(mount.write("role/new", &merged(role.clone(), changes)).await, error);
    }
    assert_eq!(mount.read("role/new").await.unwrap_err().code, ErrorCode::NotFound);
}

#[tokio::test]
async fn null_clears_a_field_of_a_role() {
    let mut fixture = Fixture::with_jwks().await;
    let plain = fixture.mount.read("role/ci").await.unwrap();
    let mut fields = json!({
        "bound_subject": "a", "groups_claim": "b", "user_claim_json_pointer": true,
        "claim_mappings": {"c": "d"}, "verbose_oidc_logging": true, "alias_metadata": {"e": "f"},
    });
    fixture.role(fields.clone()).await;
    fields.as_object_mut().unwrap().values_mut().for_each(|value| *value = Value::Null);
    fixture.mount.write("role/ci", &fields).await.unwrap();
    assert_eq!(fixture.mount.read("role/ci").await.unwrap(), plain);
}

#[tokio::test]
async fn key_sets_read_back_with_the_keys_that_were_written() {
    let pair = json!({"jwks_url": format!("{ISSUER}/keys")});
    let mut fixture = Fixture::new(json!({"jwks_pairs": pair})).await;
    assert_eq!(fixture.mount.read("config").await.unwrap()["jwks_pairs"], json!([pair]));
}

#[tokio::test]
async fn a_login_passes_the_alias_metadata_of_its_role_to_the_core() {
    let mut fixture = Fixture::with_jwks().await;
    fixture.role(json!({"alias_metadata": {"team": "shop"}})).await;
    assert!(!fixture.login(json!({})).await.unwrap().metadata.contains_key("team"));
    assert_eq!(fixture.mount.login.alias_custom_metadata["team"], "shop");
}

#[tokio::test]
async fn values_of_the_wrong_type_are_refused_without_an_echo() {
    let mut fixture = Fixture::with_jwks().await;
    for (path, fields) in [
        (
            "config",
            &["jwks_pairs", "provider_config", "oidc_client_secret", "namespace_in_state"][..],
        ),
        ("role/new", &["bound_claims", "claim_mappings", "clock_skew_leeway", "role_type", "ttl"]),
        ("login", &["jwt"]),
        ("oidc/auth_url", &["redirect_uri", "client_nonce"]),
    ] {
        for body in wrong_bodies(fields).iter().filter_map(|body| serde_json::from_str(body).ok()) {
            let error = fixture.mount.write(path, &body).await.unwrap_err();
            assert!(
                error.code == ErrorCode::InvalidRequest && !error.message.contains(CANARY),
                "{body}"
            );
        }
    }
}

#[test]
fn the_configuration_layout_is_stable() {
    let record = ConfigRecord {
        discovery_url: "a".into(),
        discovery_ca_pem: "b".into(),
        client_id: "c".into(),
        client_secret: "d".into(),
        response_mode: "e".into(),
        response_types: vec!["f".into()],
        jwks_url: "g".into(),
        jwks_ca_pem: "h".into(),
        jwks_pairs: vec![JwksPair { jwks_url: "i".into(), jwks_ca_pem: Some("j".into()) }],
        public_keys: vec!["k".into()],
        algorithms: vec!["l".into()],
        bound_issuer: "m".into(),
        default_role: "n".into(),
        provider_config: "o".into(),
        namespace_in_state: true,
        critical_extensions: vec!["p".into()],
    };
    let golden = "0a0161 120162 1a0163 220164 2a0165 320166 3a0167 420168 4a060a016912016a 52016b 5a016c \
                  62016d 6a016e 72016f 7801 82010170";
    assert_layout(&record, golden);
}

#[test]
fn the_role_layout_is_stable() {
    let record = RoleRecord {
        token: TokenFields { ttl_ms: 1, ..TokenFields::default() },
        is_oidc: true,
        bound_audiences: vec!["a".into()],
        bound_subject: "b".into(),
        bound_claims: "c".into(),
        glob: true,
        user_claim: "d".into(),
        user_claim_json_pointer: true,
        groups_claim: "e".into(),
        claim_mappings: [("f".into(), "g".into())].into(),
        clock_skew_leeway: -1,
        expiration_leeway: 1,
        not_before_leeway: 2,
        allowed_redirect_uris: vec!["h".into()],
        oidc_scopes: vec!["i".into()],
        max_age: 3,
        verbose_oidc_logging: true,
        alias_metadata: [("j".into(), "k".into())].into(),
        deprecated_fields: vec!["l".into()],
    };
    let golden = "0a021001 1001 1a0161 220162 2a0163 3001 3a0164 4001 4a0165 52060a0166120167 5801 6002 \
                  6804 720168 7a0169 800106 880101 9201060a016a12016b 9a01016c";
    assert_layout(&record, golden);
}

#[test]
fn the_state_layout_is_stable() {
    let record = StateRecord {
        state_hash: vec![1],
        role: "a".into(),
        redirect_uri: "b".into(),
        nonce: "c".into(),
        code_verifier: "d".into(),
        client_nonce_hash: vec![2],
        expires_ms: 3,
        epoch: 4,
        code: "e".into(),
        id_token: "f".into(),
    };
    assert_layout(&record, "0a0101 120161 1a0162 220163 2a0164 320102 3803 4004 4a0165 520166");
}

#[track_caller]
fn assert_layout(record: &impl Message, golden: &str) {
    let hex: String = record.encode_to_vec().iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, golden.replace(' ', ""));
}
