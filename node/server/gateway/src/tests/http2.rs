//! The HTTP API over HTTP/2, and the draining of rejected bodies.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use conclave_ports::Clock;
use futures::future::{BoxFuture, join_all};
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::support::{Server, TestClock, spawn};

/// A body that is sent in chunks, with a pause before each.
struct Slow {
    chunk: Bytes,
    left: usize,
    pause: Duration,
    sleep: BoxFuture<'static, ()>,
    /// The number of chunks that the connection has consumed.
    taken: Arc<AtomicUsize>,
}

impl Slow {
    fn new(chunk: usize, count: usize, pause_ms: u64) -> (Self, Arc<AtomicUsize>) {
        let (taken, pause) = (Arc::new(AtomicUsize::new(0)), Duration::from_millis(pause_ms));
        let (chunk, sleep) = (vec![b'x'; chunk].into(), TestClock::new().sleep(pause));
        (Self { chunk, left: count, pause, sleep, taken: Arc::clone(&taken) }, taken)
    }
}

impl Body for Slow {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if self.left == 0 {
            return Poll::Ready(None);
        }
        ready!(self.sleep.as_mut().poll(context));
        self.sleep = TestClock::new().sleep(self.pause);
        self.left -= 1;
        self.taken.fetch_add(1, Ordering::SeqCst);
        Poll::Ready(Some(Ok(Frame::data(self.chunk.clone()))))
    }

    fn is_end_stream(&self) -> bool {
        self.left == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact((self.chunk.len() * self.left) as u64)
    }
}

type Sender = http2::SendRequest<Slow>;

async fn connect(server: &Server) -> Sender {
    let io = TokioIo::new(server.connect());
    let (sender, connection) = http2::handshake(TokioExecutor::new(), io).await.unwrap();
    spawn(Box::pin(async move {
        let _ = connection.await;
    }));
    sender
}

/// Sends a request and returns its buffered response.
async fn send(sender: &mut Sender, line: &str, headers: &str, body: Slow) -> Response<Bytes> {
    let (method, path) = line.split_once(' ').unwrap();
    let mut request = Request::builder().method(method).uri(format!("https://conclave{path}"));
    for header in headers.lines() {
        let (name, value) = header.split_once(": ").unwrap();
        request = request.header(name, value);
    }
    let response = sender.send_request(request.body(body).unwrap()).await.unwrap();
    let (parts, body) = response.into_parts();
    Response::from_parts(parts, body.collect().await.unwrap().to_bytes())
}

#[tokio::test(start_paused = true)]
async fn head_returns_the_headers_of_get_without_a_body() {
    let server = Server::new();
    let mut sender = connect(&server).await;
    for path in ["/v1/sys/health", "/v1/sys/health?activecode=204", "/v1/echo/a", "/nowhere"] {
        let head = send(&mut sender, &format!("HEAD {path}"), "", Slow::new(0, 0, 0).0).await;
        assert!(head.body().is_empty(), "{path}");
        if path.starts_with("/v1/sys/health") {
            let get = send(&mut sender, &format!("GET {path}"), "", Slow::new(0, 0, 0).0).await;
            assert_eq!((head.status(), head.headers()), (get.status(), get.headers()), "{path}");
        }
    }
    let get = send(&mut sender, "GET /v1/sys/health", "", Slow::new(0, 0, 0).0).await;
    assert!(!get.body().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_rejected_body_is_drained_so_that_the_stream_is_not_reset() {
    let server = Server::with(|config, _| config.request_bytes_max = 1000);
    let mut sender = connect(&server).await;
    let twice = "x-vault-token: a\nx-vault-token: b";
    for (line, headers, expected) in [
        ("PUT /v1/echo/a", "", 413),
        ("PUT /v1/echo/a", "content-encoding: gzip", 415),
        ("PUT /v1/echo/a", twice, 400),
        ("PUT /v2/nowhere", "", 404),
        ("PUT /v1/sys/init", "x-vault-namespace: team", 400),
        ("DELETE /v1/sys/init", "", 405),
        ("DELETE /v1/echo/a", "", 413),
        ("GET /v1/sys/health", "", 200),
    ] {
        // The body exceeds the flow-control window, so it completes only if the gateway reads it.
        let (body, taken) = Slow::new(100_000, 20, 50);
        let response = send(&mut sender, line, headers, body).await;
        assert_eq!(response.status(), expected, "{line} {headers}");
        assert!(response.body().ends_with(b"}\n"), "{line} {headers}");
        TestClock::new().sleep(Duration::from_secs(4)).await;
        assert_eq!(taken.load(Ordering::SeqCst), 20, "{line} {headers}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_grpc_call_is_drained() {
    let server = Server::with(|config, _| config.request_bytes_max = 1000);
    let mut sender = connect(&server).await;
    let (body, taken) = Slow::new(100_000, 20, 50);
    let call = "POST /conclave.v1.Logical/Call";
    let response = send(&mut sender, call, "content-type: application/grpc", body).await;
    assert!(response.headers().contains_key("conclave-error"), "{response:?}");
    TestClock::new().sleep(Duration::from_secs(4)).await;
    assert_eq!(taken.load(Ordering::SeqCst), 20);
}

#[tokio::test(start_paused = true)]
async fn draining_has_a_time_limit_and_holds_no_permit() {
    let server = Server::with(|config, limits| {
        config.request_bytes_max = 1000;
        limits.requests_in_flight_max = 1;
    });
    let mut sender = connect(&server).await;
    let (body, taken) = Slow::new(1000, 100, 1000);
    assert_eq!(send(&mut sender, "PUT /v1/echo/a", "", body).await.status(), 413);
    let response = send(&mut sender, "GET /v1/echo/a", "", Slow::new(0, 0, 0).0).await;
    assert_eq!(response.status(), 200, "the refused request still holds its permit");
    TestClock::new().sleep(Duration::from_secs(200)).await;
    let taken = taken.load(Ordering::SeqCst);
    assert!((3..10).contains(&taken), "{taken} chunks were read");
}

#[tokio::test(start_paused = true)]
async fn concurrent_drains_are_limited_and_every_request_gets_a_response() {
    let server = Server::with(|config, _| config.request_bytes_max = 1000);
    let mut senders = Vec::new();
    for _ in 0..3 {
        senders.push(connect(&server).await);
    }
    // Each connection sends 100 concurrent requests, which together exceed the drain limit.
    let clones = senders.iter().flat_map(|sender| (0..100).map(|_| sender.clone()));
    let (mut counts, mut responses) = (Vec::new(), Vec::new());
    for mut sender in clones {
        let (body, taken) = Slow::new(1000, 4, 1000);
        counts.push(taken);
        responses
            .push(async move { send(&mut sender, "PUT /v2/nowhere", "", body).await.status() });
    }
    assert!(join_all(responses).await.iter().all(|status| *status == 404));
    TestClock::new().sleep(Duration::from_secs(20)).await;
    let drained = counts.iter().filter(|taken| taken.load(Ordering::SeqCst) == 4).count();
    assert_eq!(drained, 256);
}

#[tokio::test(start_paused = true)]
async fn draining_has_a_size_limit() {
    let server = Server::with(|config, _| config.request_bytes_max = 1000);
    let mut sender = connect(&server).await;
    let (body, taken) = Slow::new(1 << 20, 80, 0);
    assert_eq!(send(&mut sender, "PUT /v1/echo/a", "", body).await.status(), 413);
    TestClock::new().sleep(Duration::from_secs(4)).await;
    let taken = taken.load(Ordering::SeqCst);
    assert!((64..70).contains(&taken), "{taken} MiB were read");
}

/// The caller is not authenticated yet, so an oversized message must not be decoded.
#[tokio::test(start_paused = true)]
async fn long_messages_are_rejected_before_they_are_decoded() {
    let server = Server::new();
    let mut sender = connect(&server).await;
    for (call, expected) in
        [("Operator/RestoreSnapshot", "first%20message"), ("Kv/Delete", "exceeds")]
    {
        let (mut body, _) = Slow::new(0, 1, 0);
        // Only half of the declared length is sent, so decoding would give a different error.
        body.chunk = [&[0][..], &(4_u32 << 20).to_be_bytes(), &vec![0; 2 << 20]].concat().into();
        let call = format!("POST /conclave.v1.{call}");
        let response = send(&mut sender, &call, "content-type: application/grpc", body).await;
        let message = response.headers()["grpc-message"].to_str().unwrap();
        assert!(message.contains(expected), "{message}");
    }
}
