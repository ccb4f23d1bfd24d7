//! Rate limit quotas over HTTP and gRPC.

use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_ports::Clock;
use conclave_proto::v1;
use conclave_proto::v1::logical_client::LogicalClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::Code;

use super::grpc::connect;
use super::support::{Server, TestClock, body, request, status};

/// CVE-2025-12044.
#[tokio::test(start_paused = true)]
async fn the_quota_is_checked_before_the_body_is_read() {
    let server = Server::new();
    assert_eq!(server.status_of("POST /v1/limited/a", "", "{}").await, 404, "the first is served");
    let served = server.fake.calls.load(Ordering::SeqCst);
    for length in ["1048576", "99999999"] {
        // The body is never sent, so reading it would block.
        let began = tokio::time::Instant::now();
        let head =
            format!("POST /v1/limited/a HTTP/1.1\r\nhost: c\r\ncontent-length: {length}\r\n\r\n");
        let response = server.send_raw(head).await;
        assert_eq!(status(&response), 429, "{response}");
        assert!(response.contains("\r\nretry-after: 7\r\n"), "{response}");
        assert!(!response.contains("x-ratelimit"), "{response}");
        assert_eq!(
            body(&response).trim_end(),
            r#"{"errors":["request path \"limited/a\": rate limit quota exceeded"]}"#
        );
        assert!(began.elapsed().as_secs() < 1);
    }
    let malformed = server.send("POST /v1/limited/a", "x-vault-token: a", "{\"a\":").await;
    assert_eq!(status(&malformed), 429, "nor is it parsed");
    assert_eq!(server.fake.calls.load(Ordering::SeqCst), served);
    assert_eq!(server.status_of("POST /v1/echo/a", "", "{}").await, 200);
    assert_eq!(server.status_of("GET /v1/sys/health", "", "").await, 200);
}

#[tokio::test(start_paused = true)]
async fn only_list_requests_count_against_the_directory() {
    let server = Server::new();
    server.status_of("GET /v1/limited/a", "", "").await;
    for line in ["LIST /v1/limited", "SCAN /v1/limited/", "GET /v1/limited?%6cist=1"] {
        assert_eq!(server.status_of(line, "", "").await, 429, "{line}");
    }
    for line in ["GET /v1/limited/", "GET /v1/limited?list=false", "PUT /v1/limited?list=true"] {
        assert_ne!(server.status_of(line, "", "").await, 429, "{line}");
    }
}

/// Decrypting a body only to discard it costs several times more than the rejection.
#[tokio::test(start_paused = true)]
async fn a_long_rate_limited_body_is_not_drained() {
    let server = Server::new();
    server.status_of("POST /v1/limited/a", "", "{}").await;
    let mut stream = server.connect();
    let head = "POST /v1/limited/a HTTP/1.1\r\nhost: c\r\ncontent-length: 8388608\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(&vec![b' '; 8 << 20]).await.unwrap_err();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert_eq!(status(&response), 429);
    assert!(response.contains("\r\nconnection: close\r\n"), "{response}");
    assert_eq!(server.ending(head.as_bytes()).await, crate::Ending::Unread);
}

/// Many clients write the head and the body separately, and reuse their connections.
#[tokio::test(start_paused = true)]
async fn a_short_late_body_is_drained_and_the_connection_reused() {
    let server = Server::new();
    server.status_of("POST /v1/limited/a", "", "{}").await;
    let head = "POST /v1/limited/a HTTP/1.1\r\nhost: c\r\ncontent-length: 3\r\n\r\n";
    let mut stream = server.connect();
    stream.write_all(head.as_bytes()).await.unwrap();
    TestClock::new().sleep(Duration::from_millis(10)).await;
    let next = request("GET /v1/sys/health", "", "");
    stream.write_all(["{\n}", &next].concat().as_bytes()).await.unwrap();
    let mut responses = String::new();
    stream.read_to_string(&mut responses).await.unwrap();
    assert!(status(&responses) == 429 && responses.contains("HTTP/1.1 200"), "{responses}");

    let mut stream = server.connect();
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.contains("\r\nconnection: close\r\n"), "the body never came: {response}");
}

#[tokio::test(start_paused = true)]
async fn responses_have_rate_limit_headers() {
    let server = Server::new();
    for allowed in [true, false] {
        let response = server.send("GET /v1/limited/shown", "", "").await;
        for header in ["limit: 1", "remaining: 0", "reset: 9"] {
            assert!(response.contains(&format!("\r\nx-ratelimit-{header}\r\n")), "{response}");
        }
        assert_eq!(status(&response), if allowed { 404 } else { 429 });
        assert_eq!(response.contains("\r\nretry-after: 7\r\n"), !allowed);
    }
}

#[tokio::test(start_paused = true)]
async fn grpc_does_not_bypass_a_quota() {
    let server = Server::new();
    let mut client = LogicalClient::new(connect(&server).await);
    let read = || v1::LogicalRequest {
        operation: v1::Operation::Read.into(),
        path: "limited/a".into(),
        ..v1::LogicalRequest::default()
    };
    assert_eq!(client.call(read()).await.unwrap_err().code(), Code::NotFound);
    let refused = client.call(read()).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert!(refused.message().contains("rate limit quota exceeded"));
    assert_eq!(server.fake.calls.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn grpc_responses_have_rate_limit_metadata() {
    let server = Server::new();
    let mut client = LogicalClient::new(connect(&server).await);
    let read = |path: &str| v1::LogicalRequest {
        operation: v1::Operation::Read.into(),
        path: path.into(),
        ..v1::LogicalRequest::default()
    };
    for allowed in [true, false] {
        let status = client.call(read("limited/shown")).await.unwrap_err();
        let header = |name: &str| status.metadata().get(name).map(|value| value.to_str().unwrap());
        assert_eq!(status.code(), if allowed { Code::NotFound } else { Code::ResourceExhausted });
        assert_eq!(header("x-ratelimit-limit"), Some("1"));
        assert_eq!(header("x-ratelimit-remaining"), Some("0"));
        assert_eq!(header("x-ratelimit-reset"), Some("9"));
        assert_eq!(header("retry-after"), if allowed { None } else { Some("7") });
    }
    let status = client.call(read("limited/hidden")).await.unwrap_err();
    assert_eq!(status.metadata().get("retry-after").unwrap(), "7");
    assert!(status.metadata().get("x-ratelimit-limit").is_none());

    let served = client.call(read("echo/a")).await.unwrap();
    assert!(served.metadata().get("x-ratelimit-limit").is_none());
    let other = Server::new();
    let served = LogicalClient::new(connect(&other).await).call(read("echo/limited/shown")).await;
    assert_eq!(served.unwrap().metadata().get("x-ratelimit-limit").unwrap(), "1");
    let busy = client.call(read("errors/Busy")).await.unwrap_err();
    assert_eq!(busy.metadata().get("retry-after").unwrap(), "1");
}

/// Each of these requests is audited but needs no token, so it could flood the audit log.
#[tokio::test(start_paused = true)]
async fn only_a_short_request_to_the_exact_path_is_exempt() {
    let server = Server::new();
    server.status_of("GET /v1/limited/a", "", "").await;
    let filler = "x".repeat(2100);
    let (long, query) =
        (format!(r#"{{"a":"{filler}"}}"#), format!("GET /v1/echo/exempt?a={filler}"));
    for (line, header, body, expected) in [
        ("POST /v1/echo/exempt", "", "{}", 200),
        ("POST /v1/echo/exempt", "x-vault-namespace: tenant", "{}", 200),
        ("POST /v1/exempt", "x-vault-namespace: echo", "{}", 429),
        ("GET /v1/echo/exempt?help=1", "", "", 429),
        ("GET /v1/echo/exempt?%68elp=1", "", "", 429),
        ("GET /v1/sys/leader?help=1", "", "", 429),
        ("POST /v1/echo/exempt", "", long.as_str(), 429),
        (query.as_str(), "", "", 429),
    ] {
        assert_eq!(server.status_of(line, header, body).await, expected, "{line} {header}");
    }
}

#[tokio::test(start_paused = true)]
async fn grpc_has_the_same_exemptions() {
    let server = Server::new();
    server.status_of("GET /v1/limited/a", "", "").await;
    let mut client = LogicalClient::new(connect(&server).await);
    let write = |namespace: &str, path: &str, body: &str| v1::LogicalRequest {
        operation: v1::Operation::Write.into(),
        namespace: namespace.into(),
        path: path.into(),
        body: body.to_owned().into(),
        ..v1::LogicalRequest::default()
    };
    let read = |path: &str, name: &str, value: &str| v1::LogicalRequest {
        operation: v1::Operation::Read.into(),
        path: path.into(),
        query: [(name.to_owned(), value.to_owned())].into(),
        ..v1::LogicalRequest::default()
    };
    let filler = "x".repeat(2100);
    let (long, counted) = (format!(r#"{{"a":"{filler}"}}"#), Some(Code::ResourceExhausted));
    for (what, request, expected) in [
        ("a short body", write("", "echo/exempt", "{}"), None),
        ("a short query", read("echo/exempt", "a", "x"), None),
        ("a namespace", write("tenant", "echo/exempt", "{}"), None),
        ("a status endpoint", read("sys/leader", "a", "x"), None),
        ("an unknown namespace", write("echo", "exempt", "{}"), counted),
        ("help", read("echo/exempt", "help", "1"), counted),
        ("a long body", write("", "echo/exempt", &long), counted),
        ("a long query", read("echo/exempt", "a", &filler), counted),
    ] {
        let refused = client.call(request).await.err();
        assert_eq!(refused.map(|status| status.code()), expected, "{what}");
    }
}
