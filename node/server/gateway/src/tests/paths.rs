//! Malformed and unclean request targets.

use std::sync::atomic::Ordering;

use super::support::{Server, Transcript, status};

#[tokio::test(start_paused = true)]
async fn unclean_paths_are_rejected_or_redirected_before_the_core() {
    let server = Server::new();
    let mut transcript = Transcript::default();
    for path in [
        "/v1/kv/metadata/a/../b",
        "/v1/kv/metadata/a/%2e%2e/b",
        "/v1/kv/metadata/a/..%2fb",
        "/v1/kv/metadata/a/%252e%252e/b",
        r"/v1/kv/metadata/a/\..\b",
        "/v1/kv/metadata/a/..",
        "/v1/kv/./a",
        "/v1//sys/health",
        "//v1/sys/health",
        "/v1/kv//data/x",
        "/v1/a%2F%2Fb",
        "/v1/a%00b",
        "/v1/%0d%0a",
        "/v1/%ff",
        "/v1/%zz",
        "/../v1/sys/health",
        "/v1/sys/../sys/health",
    ] {
        transcript.send(&server, &format!("GET {path}"), "x-vault-token: t", "").await;
    }
    transcript.check("paths");
    assert_eq!(server.fake.calls.load(Ordering::SeqCst), 0);
}

#[tokio::test(start_paused = true)]
async fn an_invalid_request_target_gets_a_client_error() {
    let server = Server::new();
    for line in ["GET /v1/a b", "GET /v1/a\u{1}", "GET v1/a", "CONNECT a:1", "GET *", "OPTIONS *"] {
        let status = status(&server.send_raw(format!("{line} HTTP/1.1\r\nhost: c\r\n\r\n")).await);
        assert!((400..500).contains(&status), "{line}: {status}");
    }
    let long = format!("GET /v1/{}", "a".repeat(70_000));
    let status = server.status_of(&long, "", "").await;
    assert!(status == 414 || status == 431, "{status}");
}

/// A proxy that reads past the `#` would check a different path than the one that hyper returns.
#[tokio::test(start_paused = true)]
async fn a_fragment_or_a_second_host_header_is_rejected() {
    let server = Server::new();
    assert_eq!(server.status_of("GET /v1/secret/data/app", "", "").await, 200);
    assert_eq!(server.status_of("GET /v1/secret/data/app#.png", "", "").await, 400);
    assert_eq!(server.status_of("GET /v1/secret/data/app", "host: other", "").await, 400);
    assert_eq!(server.fake.calls.load(Ordering::SeqCst), 1);
}
