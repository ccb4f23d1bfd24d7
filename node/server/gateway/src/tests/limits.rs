//! Size, time and concurrency limits, which protect against denial of service.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::support::{Server, body, request, status};
use crate::Ending;

/// CVE-2023-6337.
#[tokio::test(start_paused = true)]
async fn an_oversized_body_is_rejected_early() {
    let server = Server::with(|config, _| config.request_bytes_max = 100_000);
    let announced = "POST /v1/echo/a HTTP/1.1\r\nhost: c\r\ncontent-length: 99999999\r\n\r\n";
    let response = server.send_raw(announced).await;
    assert_eq!(status(&response), 413);
    assert!(body(&response).contains("exceeds 100000 bytes"), "{response}");
    let mut endless =
        "POST /v1/echo/a HTTP/1.1\r\nhost: c\r\ntransfer-encoding: chunked\r\n\r\n".to_owned();
    for _ in 0..200 {
        endless += &format!("400\r\n{}\r\n", "x".repeat(0x400));
    }
    assert_eq!(status(&server.send_raw(endless).await), 413);
    assert_eq!(server.fake.calls.load(Ordering::SeqCst), 0);
}

#[tokio::test(start_paused = true)]
async fn a_body_too_long_to_buffer_is_validated_by_its_prefix() {
    let server = Server::new();
    let keys: Vec<_> = (0..1_000_000).map(|number| format!("\"k{number}\":0")).collect();
    let valid = format!("\"a\":\"{}\"", "x".repeat(9 << 20));
    for (fields, expected) in [(keys.join(","), 400), (valid, 413)] {
        assert_eq!(
            server.status_of("POST /v1/echo/a", "", &format!("{{{fields}}}")).await,
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_shared_body_budget_is_enforced_and_released() {
    let budget = 40_000 - crate::admission::UNCOUNTED_BYTES;
    let server = Server::with(|_, limits| limits.body_bytes_in_flight_max = budget);
    // This body holds the entire budget and never completes.
    let hog = stall(&server, 50_000, 40_000).await;
    let large = format!("{{\"a\":\"{}\"}}", "x".repeat(30_000));
    let response = server.send("POST /v1/echo/a", "", &large).await;
    assert_eq!(status(&response), 429);
    assert!(response.contains("\r\nretry-after: 1\r\n"), "{response}");
    assert_eq!(server.status_of("POST /v1/echo/a", "", "{}").await, 200);
    drop(hog);
    settle().await;
    assert_eq!(server.status_of("POST /v1/echo/a", "", &large).await, 200);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_large_body_is_evicted_for_a_new_one() {
    let budget = 40_000 - crate::admission::UNCOUNTED_BYTES;
    let server = Server::with(|_, limits| limits.body_bytes_in_flight_max = budget);
    let (mut small, mut large) = (stall(&server, 2, 1).await, stall(&server, 50_000, 40_000).await);
    tokio::time::advance(Duration::from_secs(2)).await;
    let complete = format!("{{\"a\":\"{}\"}}", "x".repeat(30_000));
    assert_eq!(server.status_of("POST /v1/echo/a", "", &complete).await, 200);
    assert_eq!(next_status(&mut large).await, 429);
    small.write_all(b" ").await.unwrap();
    assert_eq!(next_status(&mut small).await, 200);
}

#[tokio::test(start_paused = true)]
async fn only_closing_an_http_1_connection_signals_a_hangup() {
    let server = Server::with(|_, _| {});
    let request = b"PUT /v1/echo/queued HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n{}";
    for (closes, status) in [(true, 200), (false, 503)] {
        let mut stream = server.connect();
        stream.write_all(request).await.unwrap();
        if closes {
            stream.shutdown().await.unwrap();
        }
        assert_eq!(next_status(&mut stream).await, status);
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_bodies_block_no_request_and_the_oldest_is_evicted() {
    let server = Server::with(|_, limits| limits.requests_in_flight_max = 2);
    let (mut first, mut second) = (stall(&server, 2, 1).await, stall(&server, 2, 1).await);
    assert_eq!(server.status_of("GET /v1/echo/a", "", "").await, 200);
    let mut third = stall(&server, 2, 1).await;
    assert_eq!(next_status(&mut first).await, 429);
    for stream in [&mut second, &mut third] {
        stream.write_all(b" ").await.unwrap();
        assert_eq!(next_status(stream).await, 200);
    }
}

#[tokio::test(start_paused = true)]
async fn one_of_two_competing_slow_bodies_completes() {
    for needs_more in [0, 1] {
        let server = Server::with(|_, limits| limits.body_bytes_in_flight_max = 30_000);
        let mut both = [stall(&server, 40_000, 30_000).await, stall(&server, 40_000, 30_000).await];
        tokio::time::advance(Duration::from_secs(2)).await;
        both[needs_more].write_all(&[b' '; 10_000]).await.unwrap();
        assert_eq!(next_status(&mut both[0]).await, 429);
        if needs_more == 0 {
            both[1].write_all(&[b' '; 10_000]).await.unwrap();
        }
        assert_eq!(next_status(&mut both[1]).await, 200);
    }
}

/// Opens a connection that declares a body of `announced` bytes but sends only `sent` spaces.
async fn stall(server: &Server, announced: usize, sent: usize) -> DuplexStream {
    let head =
        format!("POST /v1/echo/a HTTP/1.1\r\nhost: c\r\ncontent-length: {announced}\r\n\r\n");
    let mut stream = server.connect();
    stream.write_all((head + &" ".repeat(sent)).as_bytes()).await.unwrap();
    settle().await;
    stream
}

async fn next_status(stream: &mut DuplexStream) -> u16 {
    let mut response = [0; 12];
    stream.read_exact(&mut response).await.unwrap();
    std::str::from_utf8(&response[9..]).unwrap().parse().unwrap()
}

/// CVE-2025-6203.
#[tokio::test(start_paused = true)]
async fn hostile_json_is_rejected() {
    let server = Server::new();
    let deep = format!("{{\"a\":{}", "[".repeat(100_000));
    let wide = (0..100_000).map(|n| format!("\"{n}\":0")).collect::<Vec<_>>().join(",");
    for sent in [&deep, &format!("{{{wide}}}"), "[1]", "1", "{\"a\":1,\"a\":2}", "{", "a=b"] {
        let response = server.send("POST /v1/echo/a", "", sent).await;
        assert_eq!(status(&response), 400);
        assert!(
            body(&response).starts_with("{\"errors\":[\"failed to parse JSON input: "),
            "{response}"
        );
    }
}

/// Decompression bombs, as in CVE-2026-39396.
#[tokio::test(start_paused = true)]
async fn compressed_bodies_are_rejected() {
    let server = Server::new();
    for encoding in ["gzip", "br", "deflate", "zstd", "gzip, identity"] {
        let headers = format!("content-encoding: {encoding}");
        assert_eq!(server.status_of("POST /v1/echo/a", &headers, "{}").await, 415, "{encoding}");
    }
    assert_eq!(server.status_of("POST /v1/echo/a", "content-encoding: identity", "{}").await, 200);
}

#[tokio::test(start_paused = true)]
async fn slow_heads_and_bodies_time_out() {
    let server = Server::new();
    let began = tokio::time::Instant::now();
    for sent in ["", "G", "PRI * HT", "GET /v1/sys/health HTTP/1.1\r\nhost: "] {
        let mut slow = server.connect();
        slow.write_all(sent.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        slow.read_to_end(&mut response).await.unwrap();
        assert!(response.is_empty() || response.starts_with(b"HTTP/1.1 408"));
    }
    assert!(began.elapsed() < Duration::from_secs(45), "{:?}", began.elapsed());
    let mut slow = server.connect();
    let head = "POST /v1/echo/a HTTP/1.1\r\nhost: c\r\ncontent-length: 100\r\n\r\n{";
    let began = tokio::time::Instant::now();
    slow.write_all(head.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    slow.read_to_end(&mut response).await.unwrap();
    assert!(response.starts_with(b"HTTP/1.1 408"));
    assert_eq!(began.elapsed().as_secs(), 30);
}

#[tokio::test(start_paused = true)]
async fn the_header_timeout_applies_to_later_requests_but_not_to_idle_time() {
    let server = Server::new();
    let mut stream = server.connect();
    let get = request("GET /v1/secret/data/app", "", "");
    let mut response = vec![0; 4096];
    for _ in 0..3 {
        stream.write_all(get.as_bytes()).await.unwrap();
        let read = stream.read(&mut response).await.unwrap();
        assert!(response[..read].starts_with(b"HTTP/1.1 200"));
        tokio::time::advance(Duration::from_secs(60)).await;
    }
    let began = tokio::time::Instant::now();
    stream.write_all(b"GET /v1").await.unwrap();
    assert_eq!(stream.read(&mut response).await.unwrap(), 0);
    assert!(began.elapsed() < Duration::from_secs(15), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_ping_flood_is_throttled() {
    let server = Server::new();
    let (mut read, mut write) = tokio::io::split(server.connect());
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let pings = b"\0\0\x08\x06\0\0\0\0\0any ping".repeat(5000);
    let (flood, mut responses) = ([&preface[..], &pings].concat(), vec![0; pings.len()]);
    let began = tokio::time::Instant::now();
    tokio::try_join!(write.write_all(&flood), read.read_exact(&mut responses)).unwrap();
    assert!((3..5).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn silence_or_garbage_wastes_a_connection_but_an_error_response_does_not() {
    let server = Server::new();
    let get = request("GET /nowhere", "", "");
    assert_eq!(server.ending(get.as_bytes()).await, Ending::Used);
    for sent in ["", "\0garbage", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nmore garbage", &(get + "\0")] {
        assert_eq!(server.ending(sent.as_bytes()).await, Ending::Wasted, "{sent:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_body_is_drained_so_that_the_response_arrives() {
    let server = Server::with(|config, _| config.request_bytes_max = 100_000);
    let mut stream = server.connect();
    let head = "POST /v1/echo/a HTTP/1.1\r\nhost: c\r\ncontent-length: 400000\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    // This far exceeds the stream's buffer, so it completes only if the gateway keeps reading.
    stream.write_all(&vec![b'x'; 400_000]).await.unwrap();
    let mut response = vec![0; 12];
    stream.read_exact(&mut response).await.unwrap();
    assert_eq!(response, b"HTTP/1.1 413");
}

#[tokio::test(start_paused = true)]
async fn large_heads_are_rejected() {
    let server = Server::new();
    let long = format!("x-filler: {}", "x".repeat(100 << 10));
    assert_eq!(server.status_of("GET /v1/sys/health", &long, "").await, 431);
    let many = "x: y\n".repeat(200);
    assert_eq!(server.status_of("GET /v1/sys/health", &many, "").await, 431);
}

#[tokio::test(start_paused = true)]
async fn excess_requests_get_429_while_health_checks_succeed() {
    let server = Server::with(|_, limits| limits.requests_in_flight_max = 2);
    let mut held = Vec::new();
    for line in ["GET /v1/slow", "PUT /v1/slow"] {
        let mut stream = server.connect();
        stream.write_all(request(line, "", "").as_bytes()).await.unwrap();
        held.push(stream);
    }
    until_calls(&server, 2).await;
    assert_eq!(server.status_of("GET /v1/echo/a", "", "").await, 429);
    assert_eq!(server.status_of("GET /v1/sys/health", "", "").await, 200);
    for stream in &mut held {
        let mut response = vec![0; 12];
        stream.read_exact(&mut response).await.unwrap();
        assert_eq!(response, b"HTTP/1.1 404");
    }
    assert_eq!(server.status_of("GET /v1/echo/a", "", "").await, 200);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_hangs_in_the_core_times_out() {
    let server = Server::new();
    assert_eq!(server.status_of("GET /v1/never", "", "").await, 503);
    let response = server.send("PUT /v1/never", "", "{}").await;
    assert_eq!(status(&response), 503);
    assert!(body(&response).contains("may or may not"), "{response}");
}

#[tokio::test(start_paused = true)]
async fn a_write_outlives_its_caller() {
    let server = Server::new();
    let mut stream = server.connect();
    stream.write_all(request("PUT /v1/slow", "", "{}").as_bytes()).await.unwrap();
    until_calls(&server, 1).await;
    drop(stream);
    tokio::time::advance(Duration::from_secs(60)).await;
    while server.fake.finished.load(Ordering::SeqCst) < 1 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn shutdown_completes_in_flight_requests() {
    let server = Server::new();
    let mut stream = server.connect();
    stream.write_all(request("GET /v1/slow", "", "").as_bytes()).await.unwrap();
    until_calls(&server, 1).await;
    server.shutdown.send(true).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert_eq!(status(&response), 404);
    assert!(response.contains("\r\nconnection: close\r\n"), "{response}");
}

async fn until_calls(server: &Server, count: usize) {
    while server.fake.calls.load(Ordering::SeqCst) < count {
        tokio::task::yield_now().await;
    }
}

/// Runs the other tasks until they are idle.
async fn settle() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}
