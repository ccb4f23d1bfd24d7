//! JWT logins.

use aws_lc_rs::hmac;
use conclave_jose::base64url;
use conclave_mount::{Engine as _, ErrorCode, Operation};
use serde_json::{Value, json};

use super::support::{Fixture, ISSUER, NOW, assert_refused, jwk, merged, sign, sign_with_header};

#[tokio::test]
async fn a_login_carries_the_user_the_mapped_claims_and_the_groups() {
    let mut fixture = Fixture::with_jwks().await;
    let role = json!({
        "user_claim": "/user/name", "user_claim_json_pointer": true, "groups_claim": "teams",
        "claim_mappings": {"ref": "branch", "/user/id": "id", "absent": "absent"},
        "bound_claims": {"ref": ["release/*", "main"]}, "bound_claims_type": "glob",
        "token_policies": "deploy", "token_ttl": "10m",
    });
    fixture.role(role).await;
    let claims =
        json!({"user": {"name": "Anna", "id": 7}, "ref": "release/1", "teams": ["a", "", "b"]});
    let login = fixture.login(claims.clone()).await.unwrap();
    assert_eq!((&*login.alias, &*login.display_name, login.ttl_ms), ("Anna", "Anna", 600_000));
    assert_eq!(json!(login.metadata), json!({"role": "ci", "branch": "release/1", "id": "7"}));
    assert_eq!(json!([login.groups, login.policies]), json!([["a", "b"], ["deploy"]]));

    for (changes, error) in [
        (json!({"ref": "my-release/1"}), r#"error validating claims: claim "ref" does not match"#),
        (json!({"ref": null}), r#"claim "ref" is missing"#),
        (json!({"user": {}}), r#"claim "/user/name" not found in token"#),
        (json!({"user": {"name": ""}}), "is empty"),
        (json!({"user": {"name": 1}}), "could not be converted to string"),
        (json!({"user": {"name": "a", "id": []}}), "error converting claim '/user/id' to string"),
        (json!({"teams": null}), r#"failed to fetch groups: "teams" claim not found in token"#),
        (json!({"teams": [1]}), "could not be converted to string list"),
        (json!({"exp": NOW - 61}), "invalid expiration time (exp) claim: token is expired"),
    ] {
        assert_refused(fixture.login(merged(claims.clone(), changes)).await, error);
    }
}

#[tokio::test]
async fn an_audience_must_be_an_exact_member() {
    let mut fixture = Fixture::with_jwks().await;
    fixture.role(json!({"bound_audiences": ["conclave", "second"]})).await;
    for audience in [json!("conclave"), json!(["second"]), json!(["other", "conclave"])] {
        assert!(fixture.login(json!({"aud": audience})).await.is_ok(), "{audience}");
    }
    let strings =
        ["other", "con", "conclave2", "conclave/", "Conclave", "conclave,second", "*", ""];
    let others =
        [json!([]), json!([""]), json!([["conclave"]]), json!({"conclave": 1}), Value::Null];
    for audience in strings.map(Value::from).into_iter().chain(others) {
        assert_refused(
            fixture.login(json!({"aud": audience})).await,
            "invalid audience (aud) claim",
        );
    }

    fixture.role(json!({"bound_audiences": null, "bound_subject": "anna"})).await;
    assert!(fixture.login(json!({"aud": null})).await.is_ok());
    for audience in [json!("other"), json!(["other"]), json!("")] {
        assert_refused(
            fixture.login(json!({"aud": audience})).await,
            "no audiences bound to the role",
        );
    }
    assert_refused(
        fixture.login(json!({"aud": null, "sub": "ann"})).await,
        "invalid subject (sub) claim",
    );
}

#[tokio::test]
async fn a_token_cannot_choose_how_it_is_verified() {
    let pem = RSA_PUBLIC_KEY;
    let mut fixture = Fixture::new(json!({"jwt_validation_pubkeys": pem})).await;
    for algorithm in ["none", "None", "", "HS256", "RS256"] {
        let token = sign_with_header(1, json!({"alg": algorithm}), json!({}));
        let signed = token.rsplit_once('.').unwrap().0;
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, pem.as_bytes()), signed.as_bytes());
        for signature in [String::new(), base64url::encode(mac)] {
            let result = fixture.login_with(&format!("{signed}.{signature}")).await;
            assert_refused(result, "error verifying token signature");
        }
    }
    let header = json!({"alg": "EdDSA", "jwk": jwk(1), "jku": format!("{ISSUER}/keys")});
    assert_refused(
        fixture.login_with(&sign_with_header(1, header, json!({}))).await,
        "no known key",
    );
    assert!(fixture.provider.script().requests.is_empty());

    let mut fixture = Fixture::with_jwks().await;
    let critical = sign_with_header(1, json!({"alg": "EdDSA", "crit": ["b64"]}), json!({}));
    assert_refused(fixture.login_with(&critical).await, "critical parameters");
}

#[tokio::test]
async fn the_configuration_and_the_role_restrict_logins() {
    let config =
        json!({"oidc_discovery_url": ISSUER, "bound_issuer": ISSUER, "default_role": "CI"});
    let mut fixture = Fixture::new(config.clone()).await;
    let jwt = sign(1, json!({}));
    let login = fixture.send(Operation::Write, "login", json!({"jwt": jwt})).await.unwrap();
    assert_refused(
        fixture.login(json!({"iss": "https://other"})).await,
        "invalid issuer (iss) claim",
    );
    for (body, error) in [
        (json!({}), "missing token"),
        (json!({"jwt": "text"}), "compact JWS format must have three parts"),
        (json!({"jwt": "a".repeat(200_000)}), "larger than 128 KiB"),
        (json!({"jwt": jwt, "role": "other"}), r#"role "other" could not be found"#),
        (json!({"jwt": jwt, "role": "../config"}), "not a valid role name"),
    ] {
        assert_refused(fixture.send(Operation::Write, "login", body).await, error);
    }

    fixture.role(json!({"token_bound_cidrs": "203.0.113.0/24"})).await;
    let error = fixture.mount.write("login", &json!({"jwt": jwt})).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::PermissionDenied);
    fixture.role(json!({"role_type": "oidc", "allowed_redirect_uris": "http://localhost/"})).await;
    assert_refused(fixture.login(json!({})).await, "role with oidc role_type is not allowed");
    fixture.role(json!({})).await;
    fixture
        .mount
        .write("config", &merged(config, json!({"jwt_supported_algs": "RS256"})))
        .await
        .unwrap();
    assert_refused(fixture.login(json!({})).await, "not in jwt_supported_algs");

    let renewable = |fixture: &mut Fixture| {
        let mount = &mut fixture.mount.mount;
        mount.engine.token_fields(&login.metadata, &mut mount.rows).unwrap().is_some()
    };
    assert!(renewable(&mut fixture));
    fixture.mount.call(Operation::Delete, "role/CI", &Value::Null).await.unwrap();
    assert!(!renewable(&mut fixture));
}

#[tokio::test]
async fn providers_send_groups_in_their_own_forms() {
    let endpoint = json!({"src1": {"endpoint": format!("{ISSUER}/member-objects")}});
    for (provider, claims) in [
        ("secureauth", json!({"groups": "far,away"})),
        ("ibmisam", json!({"groups": "far away"})),
        ("azure", json!({"_claim_names": {"groups": "src1"}, "_claim_sources": endpoint})),
    ] {
        let config =
            json!({"oidc_discovery_url": ISSUER, "provider_config": {"provider": provider}});
        let mut fixture = Fixture::new(config).await;
        fixture.role(json!({"groups_claim": "groups"})).await;
        let body =
            json!({"role": "ci", "jwt": sign(1, claims), "distributed_claim_access_token": "a"});
        assert_eq!(
            fixture.send(Operation::Write, "login", body).await.unwrap().groups,
            ["far", "away"]
        );
        assert_eq!(
            fixture.provider.requests_to("/member-objects").len(),
            usize::from(provider == "azure")
        );
    }
}

const RSA_PUBLIC_KEY: &str = "-----BEGIN PUBLIC KEY-----
MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEAjlSn3nKEMS4km5xNoJSx
tPv2LL7qhSpZ79GPWNkOPN8kO/howMpm9FZSaZD7v2P9Di1/se5r0F7GPOijTVPe
ulYAnZS9pRZRd+vMj4aGXOa/2GkLWmDmJUUTcoe/+km6+4GDZ6yApEvAaTj/L+Qq
vuDxSTi49uAe41QTa+7MsYjc6Y/EZmpMI3tnj29sTGZC5Hg2yT058MFbwZVdgh8u
mXTZC3EsYYLKe+3viXHRaD2gtsJyL+/hwjvrLXI86BH7qIifh2ms7ZaTqc/61ibR
fw6gyaLfI1TQQDH7fA8hOikQm8mR6D566wp0DIuPMZX9MRGgpNXgU1QypPfQV9Kp
9QIDAQAB
-----END PUBLIC KEY-----
";
