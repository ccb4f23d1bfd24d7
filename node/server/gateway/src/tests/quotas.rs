//! Rate quotas at both doors.

use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_ports::Clock;
use conclave_proto::v1;
use conclave_proto::v1::logical_client::LogicalClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::Code;

use super::grpc::wire;
use super::support::{Bench, TestClock, body, request, status};

/// THREATS row 50: who asks too often is told before a byte of the body is read.
#[tokio::test(start_paused = true)]
async fn row_050_a_quota_is_asked_before_the_body_is_read() {
    let bench = Bench::new();
    assert_eq!(bench.status_of("POST /v1/paced/a", "", "{}").await, 404, "the first is served");
    let served = bench.fake.calls.load(Ordering::SeqCst);
    for length in ["1048576", "99999999"] {
        // The body never comes, and a reader of it would wait.
        let began = tokio::time::Instant::now();
        let head =
            format!("POST /v1/paced/a HTTP/1.1\r\nhost: c\r\ncontent-length: {length}\r\n\r\n");
        let answer = bench.talk(head).await;
        assert_eq!(status(&answer), 429, "{answer}");
        assert!(answer.contains("\r\nretry-after: 7\r\n"), "{answer}");
        assert!(!answer.contains("x-ratelimit"), "{answer}");
        assert_eq!(
            body(&answer).trim_end(),
            r#"{"errors":["request path \"paced/a\": rate limit quota exceeded"]}"#
        );
        assert!(began.elapsed().as_secs() < 1);
    }
    let malformed = bench.ask("POST /v1/paced/a", "x-vault-token: a", "{\"a\":").await;
    assert_eq!(status(&malformed), 429, "nor is it parsed");
    assert_eq!(bench.fake.calls.load(Ordering::SeqCst), served);
    assert_eq!(bench.status_of("POST /v1/echo/a", "", "{}").await, 200);
    assert_eq!(bench.status_of("GET /v1/sys/health", "", "").await, 200);
}

#[tokio::test(start_paused = true)]
async fn a_list_in_any_spelling_and_nothing_else_counts_for_the_directory() {
    let bench = Bench::new();
    bench.status_of("GET /v1/paced/a", "", "").await;
    for line in ["LIST /v1/paced", "SCAN /v1/paced/", "GET /v1/paced?%6cist=1"] {
        assert_eq!(bench.status_of(line, "", "").await, 429, "{line}");
    }
    for line in ["GET /v1/paced/", "GET /v1/paced?list=false", "PUT /v1/paced?list=true"] {
        assert_ne!(bench.status_of(line, "", "").await, 429, "{line}");
    }
}

/// To decrypt what is dropped costs several times what the refusal does.
#[tokio::test(start_paused = true)]
async fn row_050_nor_is_the_body_read_afterwards() {
    let bench = Bench::new();
    bench.status_of("POST /v1/paced/a", "", "{}").await;
    let mut stream = bench.connect();
    let head = "POST /v1/paced/a HTTP/1.1\r\nhost: c\r\ncontent-length: 8388608\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(&vec![b' '; 8 << 20]).await.unwrap_err();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert_eq!(status(&answer), 429);
    assert!(answer.contains("\r\nconnection: close\r\n"), "{answer}");
    assert_eq!(bench.ending(head.as_bytes()).await, crate::Ending::Unread);
}

/// Many clients write head and body apart, and keep their connections.
#[tokio::test(start_paused = true)]
async fn a_short_body_that_comes_after_its_refusal_costs_no_connection() {
    let bench = Bench::new();
    bench.status_of("POST /v1/paced/a", "", "{}").await;
    let head = "POST /v1/paced/a HTTP/1.1\r\nhost: c\r\ncontent-length: 3\r\n\r\n";
    let mut stream = bench.connect();
    stream.write_all(head.as_bytes()).await.unwrap();
    TestClock::new().sleep(Duration::from_millis(10)).await;
    let next = request("GET /v1/sys/health", "", "");
    stream.write_all(["{\n}", &next].concat().as_bytes()).await.unwrap();
    let mut answers = String::new();
    stream.read_to_string(&mut answers).await.unwrap();
    assert!(status(&answers) == 429 && answers.contains("HTTP/1.1 200"), "{answers}");

    let mut stream = bench.connect();
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.contains("\r\nconnection: close\r\n"), "the body never came: {answer}");
}

#[tokio::test(start_paused = true)]
async fn callers_are_told_where_they_stand() {
    let bench = Bench::new();
    for allowed in [true, false] {
        let answer = bench.ask("GET /v1/paced/shown", "", "").await;
        for header in ["limit: 1", "remaining: 0", "reset: 9"] {
            assert!(answer.contains(&format!("\r\nx-ratelimit-{header}\r\n")), "{answer}");
        }
        assert_eq!(status(&answer), if allowed { 404 } else { 429 });
        assert_eq!(answer.contains("\r\nretry-after: 7\r\n"), !allowed);
    }
}

#[tokio::test(start_paused = true)]
async fn the_other_door_is_no_way_around() {
    let bench = Bench::new();
    let mut client = LogicalClient::new(wire(&bench).await);
    let ask = || v1::LogicalRequest {
        operation: v1::Operation::Read.into(),
        path: "paced/a".into(),
        ..v1::LogicalRequest::default()
    };
    assert_eq!(client.call(ask()).await.unwrap_err().code(), Code::NotFound);
    let refused = client.call(ask()).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert!(refused.message().contains("rate limit quota exceeded"));
    assert_eq!(bench.fake.calls.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn the_other_door_tells_where_callers_stand() {
    let bench = Bench::new();
    let mut client = LogicalClient::new(wire(&bench).await);
    let ask = |path: &str| v1::LogicalRequest {
        operation: v1::Operation::Read.into(),
        path: path.into(),
        ..v1::LogicalRequest::default()
    };
    for allowed in [true, false] {
        let status = client.call(ask("paced/shown")).await.unwrap_err();
        let figure = |name: &str| status.metadata().get(name).map(|value| value.to_str().unwrap());
        assert_eq!(status.code(), if allowed { Code::NotFound } else { Code::ResourceExhausted });
        assert_eq!(figure("x-ratelimit-limit"), Some("1"));
        assert_eq!(figure("x-ratelimit-remaining"), Some("0"));
        assert_eq!(figure("x-ratelimit-reset"), Some("9"));
        assert_eq!(figure("retry-after"), if allowed { None } else { Some("7") });
    }
    let status = client.call(ask("paced/hidden")).await.unwrap_err();
    assert_eq!(status.metadata().get("retry-after").unwrap(), "7");
    assert!(status.metadata().get("x-ratelimit-limit").is_none());

    let served = client.call(ask("echo/a")).await.unwrap();
    assert!(served.metadata().get("x-ratelimit-limit").is_none());
    let other = Bench::new();
    let served = LogicalClient::new(wire(&other).await).call(ask("echo/paced/shown")).await;
    assert_eq!(served.unwrap().metadata().get("x-ratelimit-limit").unwrap(), "1");
    let busy = client.call(ask("errors/Busy")).await.unwrap_err();
    assert_eq!(busy.metadata().get("retry-after").unwrap(), "1");
}

/// Each of these is audited, and needs no token.
#[tokio::test(start_paused = true)]
async fn only_a_short_request_to_the_very_path_is_exempt() {
    let bench = Bench::new();
    bench.status_of("GET /v1/paced/a", "", "").await;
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
        assert_eq!(bench.status_of(line, header, body).await, expected, "{line} {header}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_other_door_exempts_the_same() {
    let bench = Bench::new();
    bench.status_of("GET /v1/paced/a", "", "").await;
    let mut client = LogicalClient::new(wire(&bench).await);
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
        ("the node's own", read("sys/leader", "a", "x"), None),
        ("a namespace that is none", write("echo", "exempt", "{}"), counted),
        ("help", read("echo/exempt", "help", "1"), counted),
        ("a long body", write("", "echo/exempt", &long), counted),
        ("a long query", read("echo/exempt", "a", &filler), counted),
    ] {
        let refused = client.call(request).await.err();
        assert_eq!(refused.map(|status| status.code()), expected, "{what}");
    }
}
