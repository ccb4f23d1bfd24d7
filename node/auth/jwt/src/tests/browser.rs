//! Browser logins.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_jose::base64url;
use conclave_mount::{ErrorCode, Login, Operation};
use serde_json::{Value, json};

use super::support::{Fixture, ISSUER, NOW, assert_refused, merged, sign};

const REDIRECT: &str = "http://localhost:8250/oidc/callback";
const UNKNOWN_STATE: &str = "Vault login failed. Expired or missing OAuth state.";

type Fields = BTreeMap<String, String>;

#[tokio::test]
async fn a_code_is_exchanged_once_with_pkce() {
    let mut fixture = fixture(json!({})).await;
    fixture.provider.script().userinfo = json!({"sub": "anna", "email": "anna@example.com"});
    let url = start(&mut fixture, json!({"client_nonce": "mine"}), json!({})).await;
    let sent =
        ["tenant", "client_id", "redirect_uri", "scope", "response_type"].map(|name| &*url[name]);
    assert_eq!(sent, ["a", "conclave", REDIRECT, "openid email", "code"]);

    let before = fixture.mount.mount.rows.clone();
    let login = finish(&mut fixture, &url, json!({"client_nonce": "mine"})).await.unwrap();
    assert_eq!(json!(login.metadata), json!({"role": "ci", "email": "anna@example.com"}));
    assert_refused(
        finish(&mut fixture, &url, json!({"client_nonce": "mine"})).await,
        UNKNOWN_STATE,
    );
    assert!(pending(&fixture) == 0 && fixture.mount.jobs.is_empty());
    // A concurrent callback still sees the row.
    fixture.mount.mount.rows = before;
    assert_refused(
        finish(&mut fixture, &url, json!({"client_nonce": "mine"})).await,
        UNKNOWN_STATE,
    );

    let [request] = &fixture.provider.requests_to("/token")[..] else { panic!("not one exchange") };
    assert_eq!(request.headers()["authorization"], "Basic Y29uY2xhdmU6cytlJTI2");
    let verifier = &fields(request.body())["code_verifier"];
    let hash = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, verifier.as_bytes());
    assert_eq!(base64url::encode(hash), url["code_challenge"]);
}

#[tokio::test]
async fn a_failed_callback_spends_the_state_and_echoes_nothing() {
    const SCRIPT: &str = "<script>alert(1)</script>";
    let mut fixture = fixture(json!({})).await;
    for (changes, error) in [
        (json!({"client_nonce": SCRIPT}), "invalid client_nonce"),
        (json!({"client_nonce": null}), "invalid client_nonce"),
        (
            json!({"code": SCRIPT}),
            "Error exchanging oidc code: the provider responded with invalid_grant",
        ),
        (json!({"code": "", "error": SCRIPT, "error_description": SCRIPT}), "No code or id_token"),
        (json!({"code": "", "id_token": SCRIPT}), "No code or id_token"),
    ] {
        let url = start(&mut fixture, json!({"client_nonce": "mine"}), json!({})).await;
        assert_refused(finish(&mut fixture, &url, json!({"state": SCRIPT})).await, UNKNOWN_STATE);
        let result =
            finish(&mut fixture, &url, merged(json!({"client_nonce": "mine"}), changes)).await;
        assert!(!format!("{result:?}").contains("script"), "{result:?}");
        assert_refused(result, error);
        assert_eq!(pending(&fixture), 0);
    }
    assert_eq!(fixture.provider.requests_to("/token").len(), 1);
}

#[tokio::test]
async fn an_id_token_must_belong_to_this_login() {
    let mut fixture = fixture(json!({})).await;
    let earlier = start(&mut fixture, json!({}), json!({})).await;
    for (claims, error) in [
        (json!({"nonce": earlier["nonce"]}), "invalid nonce"),
        (json!({"iss": "https://other.test"}), "invalid issuer"),
        (json!({"aud": "other"}), "invalid audience"),
        (json!({"aud": ["conclave", "other"]}), "authorized party"),
        (json!({"azp": "other"}), "authorized party"),
        (json!({"exp": NOW - 61}), "token is expired"),
        (json!({"at_hash": "other"}), "invalid at_hash"),
        (json!({"c_hash": "other"}), "invalid c_hash"),
    ] {
        let url = start(&mut fixture, json!({}), claims).await;
        assert_refused(finish(&mut fixture, &url, json!({})).await, error);
    }
    let url = start(&mut fixture, json!({}), json!({})).await;
    fixture.provider.script().id_token = sign(1, json!({}));
    assert_refused(finish(&mut fixture, &url, json!({})).await, "invalid nonce");

    fixture.mount.write("role/ci", &json!({"max_age": "1m"})).await.unwrap();
    for claims in [json!({}), json!({"auth_time": NOW - 121})] {
        let url = start(&mut fixture, json!({}), claims).await;
        assert_refused(finish(&mut fixture, &url, json!({})).await, "max_age");
    }
    fixture.provider.script().userinfo = json!({"sub": "other", "email": "other@example.com"});
    fixture.provider.script().refuses_basic = true;
    let claims = json!({"auth_time": NOW, "aud": ["conclave", "other"], "azp": "conclave"});
    let url = start(&mut fixture, json!({}), claims).await;
    assert_eq!(url["max_age"], "60");
    let login = finish(&mut fixture, &url, json!({})).await.unwrap();
    assert_eq!((&*login.alias, json!(login.metadata)), ("anna", json!({"role": "ci"})));
    let last = fixture.provider.requests_to("/token").pop().unwrap();
    assert_eq!(fields(last.body())["client_secret"], "s e&");
}

#[tokio::test]
async fn redirects_stay_inside_the_allow_list() {
    let mut fixture = fixture(json!({})).await;
    for uri in
        ["http://localhost:9/oidc/callback", "http://localhost/oidc/callback", "https://UI.test/cb"]
    {
        assert_eq!(
            start(&mut fixture, json!({"redirect_uri": uri}), json!({})).await["redirect_uri"],
            uri
        );
    }
    let before = pending(&fixture);
    for uri in [
        "https://other.test/cb",
        "https://ui.test.other.test/cb",
        "https://ui.test@other.test/cb",
        "https://ui.test:444/cb",
        "http://ui.test/cb",
        "https://ui.test/cb/../other",
        "https://ui.test/cb?next=other",
        "https://ui.test/cb#other",
        "http://localhost:8250@other.test/oidc/callback",
        "http://localhost:8250\\@other.test/oidc/callback",
        "http://localhost.other.test:8250/oidc/callback",
        "http://127.0.0.1:8250/oidc/callback",
        "javascript:alert(1)",
    ] {
        let error =
            fixture.mount.write("oidc/auth_url", &json!({"redirect_uri": uri})).await.unwrap_err();
        assert!(
            error.code == ErrorCode::InvalidRequest && error.message.contains("allowed_"),
            "{uri}"
        );
    }
    assert_eq!(pending(&fixture), before);

    let body = json!({"redirect_uri": "https://ui.test/cb?namespace=a%2Fb"});
    let url = start(&mut fixture, body, json!({})).await;
    assert!(
        url["redirect_uri"] == "https://ui.test/cb" && url["state"].ends_with(",ns=a/b"),
        "{url:?}"
    );
    finish(&mut fixture, &url, json!({})).await.unwrap();
}

#[tokio::test]
async fn states_expire_and_their_number_is_bounded() {
    let mut fixture = fixture(json!({})).await;
    let url = start(&mut fixture, json!({}), json!({})).await;
    fixture.mount.set_time((NOW + 601) * 1000);
    assert_refused(finish(&mut fixture, &url, json!({})).await, UNKNOWN_STATE);
    assert_eq!(pending(&fixture), 1);
    assert!(fixture.mount.advance(Duration::ZERO).await.is_empty());
    assert!(pending(&fixture) == 0 && fixture.mount.jobs.is_empty());

    let url = start(&mut fixture, json!({}), json!({})).await;
    fixture.mount.mount.rows.restores += 1;
    assert_refused(finish(&mut fixture, &url, json!({})).await, UNKNOWN_STATE);

    let slots = (0..=u16::MAX).map(|slot| (format!("state/{slot:04x}"), Default::default()));
    fixture.mount.mount.rows.rows.extend(slots);
    let error =
        fixture.mount.write("oidc/auth_url", &json!({"redirect_uri": REDIRECT})).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Busy);
}

#[tokio::test]
async fn an_id_token_is_accepted_from_the_browser_only_if_configured() {
    let mut by_code = fixture(json!({})).await;
    let url = start(&mut by_code, json!({}), json!({})).await;
    let post = json!({"state": url["state"], "id_token": by_code.provider.script().id_token});
    let error = by_code.mount.write("oidc/callback", &post).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::UnsupportedOperation);
    assert_refused(
        by_code.send(Operation::Read, "oidc/callback", post).await,
        "No code or id_token",
    );

    let mut fixture =
        fixture(json!({"oidc_response_mode": "form_post", "oidc_response_types": "id_token"}))
            .await;
    let url = start(&mut fixture, json!({}), json!({})).await;
    assert_eq!([&url["response_type"], &url["response_mode"]], ["id_token", "form_post"]);
    let post = json!({"state": url["state"], "id_token": sign(1, json!({"nonce": "other"}))});
    assert_refused(fixture.mount.write("oidc/callback", &post).await, "invalid nonce");
    let post = json!({"state": url["state"], "id_token": fixture.provider.script().id_token});
    fixture.mount.write("oidc/callback", &post).await.unwrap();
    assert_eq!(finish(&mut fixture, &url, json!({"code": null})).await.unwrap().alias, "anna");
    assert_refused(fixture.mount.write("oidc/callback", &post).await, UNKNOWN_STATE);
    assert!(fixture.provider.requests_to("/token").is_empty());
}

async fn fixture(changes: Value) -> Fixture {
    let config = json!({
        "oidc_discovery_url": ISSUER, "oidc_client_id": "conclave", "oidc_client_secret": "s e&",
        "default_role": "ci",
    });
    let mut fixture = Fixture::new(merged(config, changes)).await;
    let role = json!({
        "role_type": "oidc", "bound_audiences": null, "oidc_scopes": "email,openid",
        "allowed_redirect_uris": [REDIRECT, "https://ui.test/cb"], "claim_mappings": {"email": "email"},
    });
    fixture.role(role).await;
    fixture
}

/// Starts a login, and has the provider issue a token with these claims for it. Returns the URL's query.
async fn start(fixture: &mut Fixture, body: Value, claims: Value) -> Fields {
    let body = merged(json!({"redirect_uri": REDIRECT}), body);
    let response = fixture.mount.write("oidc/auth_url", &body).await.unwrap();
    let url = fields(response["auth_url"].as_str().unwrap().split_once('?').unwrap().1.as_bytes());
    fixture.provider.script().id_token = sign(1, merged(json!({"nonce": url["nonce"]}), claims));
    url
}

async fn finish(fixture: &mut Fixture, url: &Fields, changes: Value) -> Result<Login, String> {
    let query = merged(json!({"state": url["state"], "code": "good"}), changes);
    fixture.send(Operation::Read, "oidc/callback", query).await
}

fn fields(encoded: &[u8]) -> Fields {
    url::form_urlencoded::parse(encoded).into_owned().collect()
}

fn pending(fixture: &Fixture) -> usize {
    fixture.mount.mount.rows.rows.keys().filter(|row| row.starts_with("state/")).count()
}
