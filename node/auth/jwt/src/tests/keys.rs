//! Key rollover and the bounds on fetching.

use std::time::Duration;

use conclave_jose::Token;
use futures::future::join_all;
use serde_json::json;

use super::support::{Fixture, ISSUER, assert_refused, sign, sign_with_header};
use crate::key_source::{Io, KeySource};

#[tokio::test]
async fn a_new_key_works_at_once_and_a_removed_key_expires() {
    let mut fixture = Fixture::with_jwks().await;
    for _ in 0..5 {
        fixture.login(json!({})).await.unwrap();
    }
    assert_eq!(fixture.provider.requests_to("/keys").len(), 2, "one to check, one to cache");

    fixture.provider.script().keys = vec![1, 2];
    fixture.login_with(&sign(2, json!({}))).await.unwrap();
    fixture.provider.script().keys = vec![2];
    fixture.login(json!({})).await.unwrap();
    assert_eq!(fixture.provider.requests_to("/keys").len(), 3);

    fixture.mount.advance(Duration::from_secs(300)).await;
    assert_refused(fixture.login(json!({})).await, "no known key");
    fixture.login_with(&sign(2, json!({}))).await.unwrap();
}

#[tokio::test]
async fn cached_keys_outlast_an_outage_for_a_day() {
    let mut fixture = Fixture::with_jwks().await;
    fixture.login(json!({})).await.unwrap();
    fixture.provider.script().is_down = true;
    fixture.mount.advance(Duration::from_secs(3600)).await;
    for _ in 0..5 {
        fixture.login(json!({})).await.unwrap();
    }
    assert_eq!(fixture.provider.requests_to("/keys").len(), 3);

    fixture.mount.advance(Duration::from_secs(23 * 3600)).await;
    assert_refused(fixture.login(json!({})).await, "fetching keys: the server responded with 503");
    fixture.provider.script().is_down = false;
    fixture.login(json!({})).await.unwrap();
}

#[tokio::test]
async fn bad_tokens_share_their_fetches() {
    let fixture = Fixture::with_jwks().await;
    let source = KeySource::jwks(&format!("{ISSUER}/keys"), "");
    let io = Io { network: &*fixture.provider, clock: &*fixture.mount.services.ports.clock };
    let fetches = || fixture.provider.requests_to("/keys").len();
    source.current(io).await.unwrap();
    let before = fetches();

    let forged = sign_with_header(2, json!({"alg": "EdDSA", "kid": "1"}), json!({}));
    assert_eq!(source.verify(io, &Token::parse(&forged).unwrap()).await, Ok(None));
    assert_eq!(fetches(), before);

    let texts: Vec<_> = (2..100).map(|key| sign(key, json!({}))).collect();
    let tokens: Vec<_> = texts.iter().map(|text| Token::parse(text).unwrap()).collect();
    let results = join_all(tokens.iter().map(|token| source.verify(io, token))).await;
    assert!(results.iter().all(|result| *result == Ok(None)));
    assert_eq!(fetches(), before + 1);
}

#[tokio::test]
async fn any_of_several_key_sets_verifies() {
    let pairs = ["keys", "other-keys"].map(|path| json!({"jwks_url": format!("{ISSUER}/{path}")}));
    let mut fixture = Fixture::new(json!({"jwks_pairs": pairs})).await;
    for key in [9, 1, 9] {
        fixture.login_with(&sign(key, json!({}))).await.unwrap();
    }
    assert_refused(fixture.login_with(&sign(3, json!({}))).await, "no known key");
}
