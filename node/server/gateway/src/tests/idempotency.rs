//! The `Idempotency-Key` header.

use std::sync::atomic::Ordering;

use super::support::{Server, body, status};

#[tokio::test(start_paused = true)]
async fn mutating_requests_pass_the_key_to_the_core() {
    let server = Server::new();
    let patch = "content-type: application/merge-patch+json\n";
    for (method, more) in [("PUT", ""), ("POST", ""), ("DELETE", ""), ("PATCH", patch)] {
        for key in ["k-1", "\"8e03978e-40d5-43e8-bc93-6894a57f9324\"", &"k".repeat(255)] {
            let headers = format!("{more}idempotency-key: {key}");
            let response = server.send(&format!("{method} /v1/echo/a"), &headers, "{}").await;
            assert_eq!(status(&response), 200, "{response}");
            let echoed: serde_json::Value = serde_json::from_str(body(&response)).unwrap();
            assert_eq!(echoed["data"]["key"], key, "{method}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn reads_ignore_the_key() {
    let server = Server::new();
    for line in ["GET /v1/echo/a", "LIST /v1/echo/a", "SCAN /v1/echo/a", "GET /v1/echo/a?list=1"] {
        for key in ["k", "", "a b"] {
            let response = server.send(line, &format!("idempotency-key: {key}"), "").await;
            assert_eq!(status(&response), 200, "{response}");
            let echoed: serde_json::Value = serde_json::from_str(body(&response)).unwrap();
            assert_eq!(echoed["data"].get("key"), None, "{line}");
        }
    }
    assert_eq!(server.status_of("GET /v1/sys/health", "idempotency-key: k", "").await, 200);
}

#[tokio::test(start_paused = true)]
async fn invalid_keys_are_rejected() {
    let server = Server::new();
    let long = "k".repeat(256);
    for headers in ["", "a b", "a\tb", "é", &long, "a\nidempotency-key: b", "a\nidempotency-key: a"]
    {
        let headers = format!("idempotency-key: {headers}");
        assert_eq!(server.status_of("POST /v1/echo/a", &headers, "{}").await, 400, "{headers}");
    }
    assert_eq!(server.fake.calls.load(Ordering::SeqCst), 0);
}

/// The node's own endpoints store no keys, and the client would rely on deduplication.
#[tokio::test(start_paused = true)]
async fn endpoints_that_store_no_keys_reject_one() {
    let server = Server::new();
    for path in [
        "sys/init",
        "sys/unseal",
        "sys/storage/raft/join",
        "sys/storage/raft/snapshot",
        "sys/storage/raft/snapshot-force",
    ] {
        let headers = "x-vault-token: t\nidempotency-key: k";
        let response = server.send(&format!("POST /v1/{path}"), headers, "{}").await;
        assert_eq!(status(&response), 400, "{response}");
        assert!(response.contains("does not support Idempotency-Key"), "{response}");
    }
    assert!(server.fake.call_log.lock().unwrap().is_empty());
}
