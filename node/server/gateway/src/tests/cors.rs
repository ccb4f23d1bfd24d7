//! CORS origin checks and preflight requests.

use std::sync::atomic::Ordering;

use super::support::{Server, body, status};

const PREFLIGHT: &str = "origin: https://ui.example\naccess-control-request-method: LIST";

fn with_cors(origin: &'static str) -> Server {
    let server = Server::new();
    *server.fake.origin.lock().unwrap() = Some(origin);
    server
}

#[tokio::test(start_paused = true)]
async fn allowed_origins_get_cors_headers() {
    let server = with_cors("https://ui.example");
    for path in ["secret/data/app", "sys/health", "sys/unseal", "sys/storage/raft/snapshot"] {
        let response = server.send(&format!("OPTIONS /v1/{path}"), PREFLIGHT, "").await;
        assert_eq!((status(&response), body(&response)), (204, ""), "{path}");
        for header in [
            "access-control-allow-origin: https://ui.example",
            "access-control-allow-methods: DELETE,GET,OPTIONS,POST,PUT,LIST,PATCH,SCAN",
            "access-control-allow-headers: Content-Type,X-Vault-Token",
            "access-control-max-age: 300",
            "vary: Origin",
        ] {
            assert!(response.contains(&format!("\r\n{header}\r\n")), "{header}: {response}");
        }
    }
    assert_eq!(server.fake.calls.load(Ordering::SeqCst), 0);
    assert!(server.fake.call_log.lock().unwrap().is_empty(), "a preflight has no effect");
    for (line, expected) in [
        ("GET /v1/secret/data/app", 200),
        ("GET /v1/sys/leader", 200),
        ("GET /v1/nothing", 404),
        ("GET /v1/a/../b", 400),
        ("DELETE /v1/sys/health", 405),
    ] {
        let response = server.send(line, "origin: https://ui.example", "").await;
        assert_eq!(status(&response), expected, "{line}");
        assert!(
            response.contains("\r\naccess-control-allow-origin: https://ui.example\r\n"),
            "{line}"
        );
        assert!(response.contains("\r\nvary: Origin\r\n"), "{line}");
        assert!(!response.contains("access-control-allow-methods"), "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn other_origins_are_denied() {
    let server = with_cors("https://ui.example");
    for origin in
        ["https://evil.example", "null", "HTTPS://ui.example", "https://ui.example.evil", "é"]
    {
        for line in
            ["GET /v1/echo/a", "POST /v1/echo/a", "OPTIONS /v1/echo/a", "GET /v1/sys/health"]
        {
            let response = server.send(line, &format!("origin: {origin}"), "").await;
            assert_eq!(status(&response), 403, "{line} {origin}");
            assert_eq!(body(&response), "{\"errors\":[\"origin not allowed\"]}\n");
            assert!(response.contains("\r\nvary: Origin\r\n"), "{response}");
            assert!(!response.contains("access-control-"), "{response}");
        }
    }
    let twice = "origin: https://ui.example\norigin: https://ui.example";
    assert_eq!(server.status_of("GET /v1/echo/a", twice, "").await, 403);
    assert_eq!(server.fake.calls.load(Ordering::SeqCst), 0);
}

#[tokio::test(start_paused = true)]
async fn a_preflight_accepts_only_known_methods() {
    let server = with_cors("*");
    for (method, expected) in [("PATCH", 204), ("SCAN", 204), ("TRACE", 405), ("list", 405)] {
        let headers = format!("origin: https://a\naccess-control-request-method: {method}");
        assert_eq!(
            server.status_of("OPTIONS /v1/echo/a", &headers, "").await,
            expected,
            "{method}"
        );
    }
    assert_eq!(server.status_of("OPTIONS /v1/echo/a", "origin: https://a", "").await, 405);
    let twice = "origin: https://a\norigin: https://b";
    assert_eq!(server.status_of("GET /v1/echo/a", twice, "").await, 403, "not even with *");
    assert_eq!(server.fake.calls.load(Ordering::SeqCst), 0);
}

#[tokio::test(start_paused = true)]
async fn responses_are_unchanged_without_cors_or_an_origin() {
    let server = Server::new();
    for line in ["GET /v1/echo/a", "OPTIONS /v1/echo/a", "GET /v1/sys/health", "GET /v2"] {
        let plain = server.send(line, "", "").await;
        assert_eq!(server.send(line, PREFLIGHT, "").await, plain, "{line}");
        assert!(!plain.contains("vary"), "{plain}");
    }
    let with_cors = with_cors("https://ui.example");
    for line in ["GET /v1/echo/a", "OPTIONS /v1/echo/a", "GET /v1/sys/health"] {
        for headers in ["", "origin:"] {
            let response = with_cors.send(line, headers, "").await;
            assert_eq!(response, server.send(line, "", "").await, "{line}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn preflights_count_against_rate_limit_quotas() {
    let server = with_cors("https://ui.example");
    assert_eq!(server.status_of("OPTIONS /v1/limited/a", PREFLIGHT, "").await, 204);
    let refused = server.send("OPTIONS /v1/limited/a", PREFLIGHT, "").await;
    assert_eq!(status(&refused), 429);
    assert!(refused.contains("access-control-allow-origin: https://ui.example"), "{refused}");
}
