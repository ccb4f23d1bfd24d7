//! Single-use tokens with which nodes join the cluster.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_core::testing::{Bench, assert_invalid, code};
use conclave_kernel::ErrorCode;
use conclave_kernel::testing::finish;
use serde_json::{Value, json};

fn create(bench: &Bench, body: &Value) -> (Value, Value) {
    let response = bench.write("sys/storage/raft/join-token", body).unwrap();
    let text = URL_SAFE_NO_PAD.decode(response["token"].as_str().unwrap()).unwrap();
    let token = serde_json::from_slice(&text).unwrap();
    (response, token)
}

#[test]
fn a_join_token_contains_the_addresses_and_a_secret() {
    let bench = Bench::new();
    let (response, token) = create(&bench, &json!({"ttl": "1m"}));
    assert_eq!((&response["ttl"], &response["ttl_ms"]), (&json!(60), &json!(60_000)));
    assert_eq!(token["v"], 1);
    assert_eq!(token["addrs"], json!(["127.0.0.1:8201", "127.0.0.2:8201"]));
    let id = hex::decode(token["id"].as_str().unwrap()).unwrap();
    let secret = hex::decode(token["secret"].as_str().unwrap()).unwrap();
    assert_eq!(*finish(bench.core.join_token_secret(&id)).unwrap(), secret);
}

#[test]
fn a_join_token_ttl_is_at_most_ten_minutes() {
    let bench = Bench::new();
    for body in [json!({}), json!({"ttl": 0}), json!({"ttl_ms": 0})] {
        assert_eq!(create(&bench, &body).0["ttl"], 600);
    }
    for body in [json!({"ttl": "11m"}), json!({"ttl_ms": u64::MAX}), json!({"ttl": 1, "ttl_ms": 1})]
    {
        assert_invalid(bench.write("sys/storage/raft/join-token", &body));
    }
}

#[test]
fn a_join_token_is_used_once() {
    let bench = Bench::new();
    let token = finish(bench.core.create_join_token(Duration::from_secs(60))).unwrap();
    finish(bench.core.consume_join_token(&token.id)).unwrap();
    let again = finish(bench.core.consume_join_token(&token.id));
    assert_eq!(code(again), ErrorCode::PermissionDenied);
    assert_eq!(code(finish(bench.core.join_token_secret(&token.id))), ErrorCode::PermissionDenied);
}

#[test]
fn one_of_two_concurrent_uses_of_a_join_token_succeeds() {
    let bench = Bench::new();
    let token = finish(bench.core.create_join_token(Duration::from_secs(60))).unwrap();
    let core = Arc::clone(&bench.core);
    let id = token.id;
    bench.before_commit(move || {
        let _ = finish(core.consume_join_token(&id));
    });
    let loser = finish(bench.core.consume_join_token(&token.id));
    assert_eq!(code(loser), ErrorCode::PermissionDenied);
}

#[test]
fn a_join_token_expires_by_cluster_time() {
    let bench = Bench::new();
    let token = finish(bench.core.create_join_token(Duration::from_secs(60))).unwrap();
    bench.advance_clock_ms(59_999);
    finish(bench.core.join_token_secret(&token.id)).unwrap();
    bench.advance_clock_ms(1);
    assert_eq!(code(finish(bench.core.join_token_secret(&token.id))), ErrorCode::PermissionDenied);
    assert_eq!(code(finish(bench.core.consume_join_token(&token.id))), ErrorCode::PermissionDenied);
}

/// The token may have been used after the backup was taken.
#[test]
fn a_restore_invalidates_join_tokens() {
    let bench = Bench::new();
    let token = finish(bench.core.create_join_token(Duration::from_secs(60))).unwrap();
    bench.ledger.restore();
    assert_eq!(code(finish(bench.core.join_token_secret(&token.id))), ErrorCode::PermissionDenied);
    assert_eq!(code(finish(bench.core.consume_join_token(&token.id))), ErrorCode::PermissionDenied);
    let token = finish(bench.core.create_join_token(Duration::from_secs(60))).unwrap();
    finish(bench.core.consume_join_token(&token.id)).unwrap();
}

#[test]
fn unknown_ids_are_refused() {
    let bench = Bench::new();
    for id in [&b""[..], b"x", &[0; 16], &[0; 100_000]] {
        let result = finish(bench.core.join_token_secret(id));
        assert_eq!(code(result), ErrorCode::PermissionDenied);
    }
}
