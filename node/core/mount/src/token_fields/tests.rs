//! Tests of the token settings.

use serde_json::{Value, json};

use super::*;
use crate::fields::Object;
use crate::testing::wrong_bodies;

fn apply(fields: &mut TokenFields, body: &str) -> Result<(), EngineError> {
    let Object(body): Object<TokenFieldsBody> =
        serde_json::from_str(body).map_err(|error| EngineError::from_json(&error))?;
    body.apply(fields)
}

fn view(fields: &TokenFields) -> Value {
    serde_json::to_value(fields.view()).unwrap()
}

fn full() -> TokenFields {
    let mut fields = TokenFields::default();
    let body = json!({
        "token_policies": "ops, Dev,ops",
        "token_ttl": "1h",
        "token_max_ttl": 7200,
        "token_period": "3600",
        "token_explicit_max_ttl": "1d",
        "token_num_uses": "3",
        "token_bound_cidrs": ["10.0.0.0/8", "192.0.2.1/32"],
        "token_no_default_policy": "true",
        "token_type": "service",
        "token_strictly_bind_ip": true,
    });
    apply(&mut fields, &body.to_string()).unwrap();
    fields
}

#[test]
fn a_policy_name_is_measured_in_lower_case() {
    // Two bytes each, and three in lower case.
    TokenFields::default().set_policies(vec!["İ".repeat(128)]).unwrap_err();
}

#[test]
fn a_login_gets_normalized_policies() {
    let mut fields = TokenFields::default();
    apply(&mut fields, r#"{"token_policies": ["b", "Root", "A", "b"]}"#).unwrap();
    assert_eq!(fields.policies, ["b", "root", "A", "b"]);
    assert_eq!(fields.login("anna", BTreeMap::new(), None).unwrap().policies, ["a", "b", "root"]);
}

#[test]
fn the_response_has_every_field() {
    let expected = json!({
        "token_bound_cidrs": ["10.0.0.0/8", "192.0.2.1"],
        "token_explicit_max_ttl": 86400,
        "token_max_ttl": 7200,
        "token_no_default_policy": true,
        "token_num_uses": 3,
        "token_period": 3600,
        "token_policies": ["ops", "Dev", "ops"],
        "token_strictly_bind_ip": true,
        "token_ttl": 3600,
        "token_type": "service",
    });
    assert_eq!(view(&full()), expected);
    let empty = view(&TokenFields::default());
    assert_eq!(empty["token_type"], "default");
    assert_eq!(empty["token_policies"], json!([]));
    assert_eq!(empty.as_object().unwrap().len(), 10);
}

#[test]
fn omitted_fields_keep_their_values() {
    let mut fields = full();
    apply(&mut fields, r#"{"token_ttl":60}"#).unwrap();
    let mut expected = full();
    expected.ttl_ms = 60_000;
    assert_eq!(fields, expected);
    apply(&mut fields, r#"{"token_policies":[],"token_bound_cidrs":""}"#).unwrap();
    assert!(fields.policies.is_empty() && fields.bound_cidrs.is_empty());
}

#[test]
fn invalid_settings_are_rejected_with_vaults_messages() {
    let cases = [
        (
            r#"{"token_ttl":2,"token_max_ttl":1}"#,
            "'token_ttl' cannot be greater than 'token_max_ttl'",
        ),
        (
            r#"{"token_type":"batch","token_period":1}"#,
            "'token_type' cannot be 'batch' when set to generate periodic tokens",
        ),
        (
            r#"{"token_type":"batch","token_num_uses":1}"#,
            "'token_type' cannot be 'batch' when set to generate tokens with limited use count",
        ),
    ];
    for (body, message) in cases {
        let error = apply(&mut TokenFields::default(), body).unwrap_err();
        assert_eq!((error.code, error.message.as_str()), (ErrorCode::InvalidRequest, message));
    }
    let many = vec!["p"; POLICIES_MAX + 1];
    for body in [
        json!({"token_bound_cidrs": "10.0.0.0/33"}),
        json!({"token_type": "hvs"}),
        json!({"token_policies": many}),
        json!({"token_policies": ["p".repeat(ENTRY_BYTES_MAX + 1)]}),
    ] {
        let error = apply(&mut TokenFields::default(), &body.to_string()).unwrap_err();
        assert_eq!(error.code, ErrorCode::InvalidRequest, "{body}");
    }
}

#[test]
fn a_login_gets_the_settings_and_respects_bound_cidrs() {
    let mut fields = full();
    let from = |text: &str| Some(text.parse().unwrap());
    let login = fields.login("anna", BTreeMap::new(), from("::ffff:10.1.2.3")).unwrap();
    assert_eq!(login.bound_cidrs, ["10.1.2.3"], "bound to the address of the login");
    assert_eq!((login.ttl_ms, login.num_uses, login.kind), (3_600_000, 3, TokenKind::Service));
    assert_eq!((login.alias.as_str(), login.display_name.as_str()), ("anna", "anna"));
    for outside in [from("11.0.0.1"), None] {
        let error = fields.login("anna", BTreeMap::new(), outside).unwrap_err();
        assert_eq!(error.code, ErrorCode::PermissionDenied);
    }
    fields.bound_cidrs.clear();
    assert!(fields.login("anna", BTreeMap::new(), None).is_err(), "nothing to bind it to");
    fields.strictly_bind_ip = false;
    assert!(fields.login("anna", BTreeMap::new(), None).unwrap().bound_cidrs.is_empty());
}

#[test]
fn wrong_types_are_rejected_without_echoing_the_value() {
    let fields = [
        "token_policies",
        "token_ttl",
        "token_max_ttl",
        "token_period",
        "token_explicit_max_ttl",
        "token_num_uses",
        "token_bound_cidrs",
        "token_no_default_policy",
        "token_type",
        "token_strictly_bind_ip",
    ];
    let bodies = wrong_bodies(&fields);
    let refused = bodies.iter().filter_map(|body| apply(&mut TokenFields::default(), body).err());
    let refused: Vec<_> = refused
        .inspect(|error| {
            assert_eq!(error.code, ErrorCode::InvalidRequest, "{error:?}");
            assert!(!format!("{error:?}").contains("canary"), "{error:?}");
        })
        .collect();
    assert!(refused.len() > bodies.len() * 2 / 3, "{} of {}", refused.len(), bodies.len());
}

/// Pins the stored encoding. A change makes existing users unreadable.
#[test]
fn golden_layout() {
    let fields = TokenFields {
        policies: vec!["p".into()],
        ttl_ms: 1,
        max_ttl_ms: 2,
        period_ms: 3,
        explicit_max_ttl_ms: 4,
        num_uses: 5,
        bound_cidrs: vec!["c".into()],
        no_default_policy: true,
        kind: 2,
        strictly_bind_ip: true,
    };
    let bytes = fields.encode_to_vec();
    let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(text, "0a01701001180220032804300 53a0163400148025001".replace(' ', ""));
    assert_eq!(TokenFields::decode(bytes.as_slice()), Ok(fields));
}
