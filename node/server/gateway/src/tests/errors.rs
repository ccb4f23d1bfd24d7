//! Error responses and malformed requests.

use std::sync::atomic::Ordering;

use super::support::{ALL_CODES, Server, Transcript, body, request, status};

#[tokio::test(start_paused = true)]
async fn every_error_of_the_core_has_its_status() {
    let server = Server::new();
    let mut transcript = Transcript::default();
    for code in ALL_CODES {
        transcript.send(&server, &format!("GET /v1/errors/{code:?}"), "", "").await;
        transcript.send(&server, &format!("GET /v1/errors/{code:?}/silent"), "", "").await;
    }
    transcript.check("errors");
}

#[tokio::test(start_paused = true)]
async fn a_plugins_error_has_its_own_status_headers_and_data() {
    let response = Server::new().send("GET /v1/errors/plugin", "", "").await;
    assert_eq!(status(&response), 410);
    assert!(response.to_lowercase().contains("x-a: b"), "{response}");
    let body: serde_json::Value = serde_json::from_str(body(&response)).unwrap();
    assert_eq!(body, serde_json::json!({"errors": ["gone"], "data": {"n": 1}}));
}

#[tokio::test(start_paused = true)]
async fn unsupported_methods_and_media_types_are_rejected() {
    let server = Server::new();
    for line in [
        "OPTIONS /v1/echo/a",
        "OPTIONS /v1/sys/health",
        "TRACE /v1/echo/a",
        "PUT /v1/sys/health",
        "POST /v1/sys/leader",
        "DELETE /v1/sys/seal-status",
        "DELETE /v1/sys/init",
        "GET /v1/sys/unseal",
        "GET /v1/sys/storage/raft/join",
        "POST /v1/sys/metrics",
    ] {
        assert_eq!(server.status_of(line, "", "").await, 405, "{line}");
    }
    for headers in ["", "content-type: application/json"] {
        assert_eq!(server.status_of("PATCH /v1/echo/a", headers, "{}").await, 415);
    }
    assert_eq!(server.fake.calls.load(Ordering::SeqCst), 0);
}

#[tokio::test(start_paused = true)]
async fn unknown_paths_are_404_without_a_redirect() {
    let server = Server::new();
    for line in ["GET /", "GET /v1", "GET /ui/", "GET /v2/secret", "GET /v1/nothing/here"] {
        let response = server.send(line, "", "").await;
        assert_eq!((status(&response), body(&response)), (404, "{\"errors\":[]}\n"), "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn ambiguous_headers_and_queries_are_rejected() {
    let server = Server::new();
    for headers in [
        "x-vault-token: a\nx-vault-token: b",
        "authorization: Bearer a\nauthorization: Bearer b",
        "x-vault-namespace: a\nx-vault-namespace: b",
        "x-conclave-revision: -1",
        "x-vault-index: v2:abc",
        "content-encoding: identity\ncontent-encoding: gzip",
    ] {
        assert_eq!(server.status_of("GET /v1/echo/a", headers, "").await, 400, "{headers}");
    }
    for line in ["GET /v1/echo/a?x=1&x=2", "GET /v1/echo/a?x=%zz", "GET /v1/echo/a?list=maybe"] {
        assert_eq!(server.status_of(line, "", "").await, 400, "{line}");
    }
    let token = format!("x-vault-token: {}", "t".repeat(9 << 10));
    assert_eq!(server.status_of("GET /v1/echo/a", &token, "").await, 431);
    assert_eq!(server.status_of("GET /v1/sys/health", "x-vault-namespace: team", "").await, 400);
    assert_eq!(server.status_of("GET /v1/sys/health", "x-vault-namespace: root", "").await, 200);
}

#[tokio::test(start_paused = true)]
async fn wrapping_headers_are_passed_on_or_rejected() {
    let server = Server::new();
    let get = async |headers: &str| server.send("GET /v1/echo/a", headers, "").await;
    let wrapped = get("x-vault-wrap-ttl: 5m\nx-vault-wrap-format: jwt").await;
    assert!(wrapped.contains("ttl_ms: 300000, format: Jwt"), "{wrapped}");
    for header in ["x-vault-wrap-ttl: 0", "x-vault-wrap-ttl: ", "x-vault-wrap-format: jwt"] {
        let plain = get(header).await;
        assert!(status(&plain) == 200 && !plain.contains("ttl_ms"), "{header}: {plain}");
    }
    assert_eq!(status(&get("x-vault-wrap-ttl: x").await), 400);
}

/// Clients look for `warnings` in the body of a 404 before they report "not found".
#[tokio::test(start_paused = true)]
async fn a_hint_about_a_path_is_a_warning() {
    let server = Server::new();
    let response = server.send("GET /v1/secret/app", "", "").await;
    assert_eq!(status(&response), 404);
    assert!(response.contains("\"data\":null"), "{response}");
    assert!(
        response.contains("\"warnings\":[\"put 'data/' between mount and name\"]"),
        "{response}"
    );
    assert!(!response.contains("\"errors\""), "{response}");
}

#[tokio::test(start_paused = true)]
async fn wrong_field_types_never_cause_a_server_error() {
    let server = Server::new();
    let values = ["null", "-1", "1.5", "true", "[]", "{}", "99999999999999999999", "\"\""];
    let fields = [
        ("sys/init", "secret_shares"),
        ("sys/init", "secret_threshold"),
        ("sys/init", "pgp_keys"),
        ("sys/init", "recovery_pgp_keys"),
        ("sys/init", "root_token_pgp_key"),
        ("sys/unseal", "key"),
        ("sys/unseal", "reset"),
        ("sys/storage/raft/join", "join_token"),
        ("sys/storage/raft/join", "leader_cluster_addr"),
        ("sys/storage/raft/join", "non_voter"),
    ];
    for (path, field) in fields {
        for value in values {
            let body = format!("{{\"{field}\":{value}}}");
            let status = server.status_of(&format!("PUT /v1/{path}"), "", &body).await;
            assert!(status == 200 || status == 400, "{path} {body}: {status}");
        }
    }
}

/// CVE-2025-4166.
#[tokio::test(start_paused = true)]
async fn no_error_quotes_the_request() {
    let server = Server::new();
    for (line, headers, sent) in [
        ("PUT /v1/sys/unseal", "", r#"{"key":"canary"}"#),
        ("PUT /v1/sys/unseal", "", r#"{"key":["canary"]}"#),
        ("PUT /v1/sys/init", "", r#"{"secret_shares":"canary"}"#),
        ("PUT /v1/echo/a", "", r#"{"password":canary}"#),
        ("PUT /v1/echo/a", "", r#"{"canary":1,"canary":2}"#),
        ("GET /v1/a/../canary", "", ""),
        ("GET /v1/a?canary=1&canary=2", "", ""),
        ("GET /v1/a", "x-conclave-revision: canary", ""),
    ] {
        let response = server.send(line, headers, sent).await;
        assert_eq!(status(&response), 400, "{line}");
        assert!(!response.contains("canary"), "{response}");
    }
}

/// Request smuggling, as in RUSTSEC-2021-0078 and RUSTSEC-2021-0079.
#[tokio::test(start_paused = true)]
async fn ambiguous_framing_cannot_smuggle_a_request() {
    let server = Server::new();
    let smuggled = "GET /v1/echo/smuggled HTTP/1.1\r\nhost: conclave\r\n\r\n";
    let head = "POST /v1/echo/a HTTP/1.1\r\nhost: conclave\r\n";
    for lengths in [
        "content-length: 2\r\ncontent-length: 3\r\n",
        "content-length: 2\r\ncontent-length: 2\r\n",
        "content-length: 2, 3\r\n",
        "content-length: +2\r\n",
        "content-length: -1\r\n",
        "transfer-encoding: chunked, identity\r\n",
        "content-length : 2\r\n",
        "x: a\r\n folded: b\r\n",
        "x: a\n",
    ] {
        let response = server.send_raw(format!("{head}{lengths}\r\n{{}}{smuggled}")).await;
        assert_eq!(status(&response), 400, "{lengths}");
        assert!(!response.contains("smuggled"), "{response}");
    }
    for (before, lengths) in [
        ("", "content-length: 4\r\ntransfer-encoding: chunked\r\n"),
        ("", "transfer-encoding: chunked\r\ncontent-length: 4\r\n"),
        ("\r\n", "transfer-encoding: chunked\r\ncontent-length: 4\r\n"),
        ("\r\n\r\n", "transfer-encoding: chunked\r\ncontent-length: 4\r\n"),
    ] {
        let response =
            server.send_raw(format!("{before}{head}{lengths}\r\n0\r\n\r\n{smuggled}")).await;
        assert_eq!(status(&response), 400, "{before:?}{lengths}");
        assert!(!response.contains("smuggled"), "{response}");
    }
    // A parser that accepts only CRLF would never find the end of this head.
    let response = server.send_raw("GET /v1/echo/a HTTP/1.1\r\nhost: conclave\r\nx: a\n\r\n").await;
    assert!(response.contains("is ambiguous"), "{response}");
}

#[tokio::test(start_paused = true)]
async fn a_panic_returns_500_and_keeps_the_connection() {
    let server = Server::new();
    let two = request("GET /v1/panic", "", "") + &request("PUT /v1/panic", "", "{}");
    let responses = server.send_raw(two + &request("GET /v1/sys/health", "", "")).await;
    assert_eq!(responses.matches("HTTP/1.1 500").count(), 2, "{responses}");
    assert!(responses.contains("HTTP/1.1 200"), "{responses}");
    assert!(!responses.contains("the fake panics"), "{responses}");
}
