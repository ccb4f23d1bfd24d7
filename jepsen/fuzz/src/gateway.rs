//! Targets that talk to a gateway through memory, in virtual time.
#![expect(clippy::disallowed_methods, reason = "implements the ports")]

use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use conclave_core::{Error, RateLimitStatus, Request, Response, Token};
use conclave_gateway::{
    Gateway, GatewayConfig, InitRequest, InitResponse, JoinRequest, NodeStatus, Service,
    SnapshotBytes,
};
use conclave_ports::{Clock, Ports, Rng, Spawn};
use futures::future::{BoxFuture, FutureExt, join3, ready};
use hyper_util::rt::TokioIo;
use serde_json::{Map, Value};
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// The input is a request body. One that reaches the core is empty or a JSON object.
pub fn request_json(input: &[u8]) -> Option<()> {
    let head = "POST /v1/secret/a HTTP/1.1\r\nhost: a\r\ncontent-type: application/json";
    let head = format!("{head}\r\ncontent-length: {}\r\n\r\n", input.len());
    let body = serve(&[head.as_bytes(), input].concat(), 4096).pop()?.body;
    if !body.trim_ascii().is_empty() {
        serde_json::from_slice::<Map<String, Value>>(&body).expect("an accepted body parses");
    }
    Some(())
}

/// The input is all that a client sends. The connection ends, and requests have the same boundaries
/// however the bytes are split into packets.
pub fn http(input: &[u8]) -> Option<()> {
    let [whole, split] = [4096, 13].map(|packet_bytes| serve(input, packet_bytes));
    // HTTP/2 streams complete in any order.
    if !input.starts_with(b"PRI") {
        for (a, b) in whole.iter().zip(&split) {
            assert_eq!((a.operation, &a.path, &a.body), (b.operation, &b.path, &b.body));
        }
    }
    whole.first().map(drop)
}

/// Returns the requests that reach the core.
fn serve(input: &[u8], packet_bytes: usize) -> Vec<Request> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().expect("a runtime").block_on(async {
        let node = Arc::new(Recorder { start: Instant::now(), requests: Mutex::default() });
        let ports = Ports { clock: node.clone(), rng: node.clone(), spawn: node.clone() };
        let gateway = Gateway::new(node.clone(), ports, GatewayConfig::default());
        let (_running, shutdown) = tokio::sync::watch::channel(false);
        let (client, server) = tokio::io::duplex(packet_bytes);
        let ((mut reader, mut writer), mut sink) = (tokio::io::split(client), tokio::io::sink());
        let connection = join3(
            gateway.serve_connection(TokioIo::new(server), Ipv4Addr::LOCALHOST.into(), shutdown),
            tokio::io::copy(&mut reader, &mut sink),
            async {
                writer.write_all(input).await?;
                node.sleep(Duration::from_secs(1)).await;
                writer.shutdown().await
            },
        );
        let ended = tokio::time::timeout(Duration::from_secs(3600), Box::pin(connection)).await;
        assert!(ended.is_ok(), "the connection outlived its client");
        std::mem::take(&mut *node.requests.lock().expect("no panic"))
    })
}

/// An unsealed node that records requests.
struct Recorder {
    start: Instant,
    requests: Mutex<Vec<Request>>,
}

type Reply<T> = BoxFuture<'static, Result<T, Error>>;

fn refuse<T: Send + 'static>() -> Reply<T> {
    ready(Err(Error::invalid("unsupported"))).boxed()
}

impl Service for Recorder {
    fn call(&self, request: Request) -> Reply<Response> {
        self.requests.lock().expect("no panic").push(request);
        ready(Ok(Response::default())).boxed()
    }

    fn within_quota(
        &self,
        _: &str,
        _: Option<IpAddr>,
        _: &dyn Fn() -> Option<Token>,
        _: &dyn Fn() -> bool,
    ) -> Option<RateLimitStatus> {
        None
    }

    fn namespace_bytes(&self, _: &str, _: &str) -> usize {
        0
    }

    fn status(&self) -> NodeStatus {
        NodeStatus { initialized: true, has_quorum: true, ..NodeStatus::default() }
    }

    fn init(&self, _: InitRequest) -> Reply<InitResponse> {
        refuse()
    }

    fn unseal(&self, _: Zeroizing<Vec<u8>>, _: bool) -> Reply<NodeStatus> {
        refuse()
    }

    fn join(&self, _: JoinRequest) -> Reply<()> {
        refuse()
    }

    fn save_snapshot(&self, _: Request) -> Reply<SnapshotBytes> {
        refuse()
    }

    fn restore_snapshot(&self, _: Request, _: bool, _: SnapshotBytes) -> Reply<Response> {
        refuse()
    }

    fn metrics(&self) -> String {
        String::new()
    }

    fn make_request_id(&self) -> String {
        "fuzz".into()
    }
}

impl Clock for Recorder {
    fn wall_ms(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        tokio::time::sleep(duration).boxed()
    }
}

impl Rng for Recorder {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.fill(0);
    }
}

impl Spawn for Recorder {
    fn spawn(&self, _: &'static str, task: BoxFuture<'static, ()>) {
        tokio::spawn(task);
    }
}
