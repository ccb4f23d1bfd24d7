//! Resource exhaustion by joins, large bodies, policy checks and HTTP/2 frames.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::join_all;
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use super::TestCase;
use crate::http::{NodeClient, Request, Session};
use crate::response::ResponseExt;
use crate::time;

/// CVE-2024-8185: the server stored a challenge for each unauthenticated join.
pub(super) async fn anonymous_joins_use_no_memory(case: &TestCase) -> anyhow::Result<()> {
    let members = members(case).await?;
    let mut session = case.node.session().await?;
    let mut before = case.node.resident_kib()?;
    for number in 0..JOINS {
        if number == JOINS / 4 {
            before = case.node.resident_kib()?;
        }
        join_anonymously(&mut session, number).await?;
    }
    let after = case.node.resident_kib()?;
    ensure!(after < before + (16 << 10), "{before} KiB became {after} KiB");
    ensure!(members == self::members(case).await?, "the members changed");
    Ok(())
}

pub(super) async fn join_anonymously(session: &mut Session, number: usize) -> anyhow::Result<()> {
    let body = json!({
        "server_id": format!("stranger-{number}"),
        "join_token": format!("{number}-{}", "t".repeat(2000)),
        "leader_api_addr": format!("https://192.0.2.1:{number}"),
    })
    .to_string();
    let target = match number % 3 {
        0 => "/v1/sys/storage/raft/bootstrap/challenge",
        1 => "/v1/sys/storage/raft/bootstrap/answer",
        _ => "/v1/sys/storage/raft/join",
    };
    let request = Request::post(target, "", body.as_bytes());
    let (response, what) = (session.send(&request).await?, format!("anonymous {target}"));
    // A member ignores a request to join, and reports that it has joined.
    if target.ends_with("/join") {
        response.check(&[200, 400, 429], &what)?;
    } else {
        response.check_4xx(&what)?;
    }
    Ok(())
}

pub(super) async fn members(case: &TestCase) -> anyhow::Result<Vec<String>> {
    let response =
        case.root().get("sys/storage/raft/configuration").await?.check_ok("the members")?;
    let servers = response.field("/data/config/servers")?;
    let servers = servers.as_array().context("servers are a list")?;
    Ok(servers.iter().map(|server| format!("{} {}", server["node_id"], server["voter"])).collect())
}

/// CVE-2023-6337: a body was read into memory before any limit applied.
pub(super) async fn huge_and_endless_bodies_are_refused_early(
    case: &TestCase,
) -> anyhow::Result<()> {
    // The allocator retains memory after the first large body, which is not growth.
    endless_body(&case.node).await?;
    let before = case.node.resident_kib()?;
    let heads = join_all((0..HUGE_BODIES).map(|_| oversized_body(&case.node))).await;
    heads.into_iter().collect::<anyhow::Result<()>>()?;
    let bodies = join_all((0..ENDLESS_BODIES).map(|_| endless_body(&case.node))).await;
    bodies.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    let after = case.node.resident_kib()?;
    ensure!(after < before + (64 << 10), "{before} KiB became {after} KiB");
    case.root().get("sys/mounts").await?.check(&[200], "a read afterwards")?;
    Ok(())
}

/// Declares a body of 33 MiB and sends none. The node must reject it by its headers.
pub(super) async fn oversized_body(node: &NodeClient) -> anyhow::Result<()> {
    let mut session = node.session().await?;
    let head = format!(
        "POST /v1/secret/data/x HTTP/1.1\r\nHost: node\r\nContent-Length: {}\r\n\r\n",
        33 << 20
    );
    session.write(head.as_bytes()).await;
    session.receive().await?.check(&[413], "33 MiB without a token")?;
    Ok(())
}

/// Sends an endless chunked body until the node stops reading, and returns the response's status.
pub(super) async fn endless_body(node: &NodeClient) -> anyhow::Result<u16> {
    let mut session = node.session().await?;
    let head =
        "POST /v1/secret/data/x HTTP/1.1\r\nHost: node\r\nTransfer-Encoding: chunked\r\n\r\n";
    session.write(head.as_bytes()).await;
    let chunk = [format!("{:x}\r\n", 1 << 20).as_bytes(), &vec![b' '; 1 << 20], b"\r\n"].concat();
    for _ in 0..ENDLESS_MIB {
        if !session.write(&chunk).await {
            break;
        }
    }
    // A 503 means that other requests have exhausted the memory budget for bodies.
    Ok(session.receive().await?.check(&[413, 429, 503], "an endless body")?.status)
}

/// CVE-2025-12044: JSON was parsed before the rate limit applied.
pub(super) async fn rate_limit_applies_before_the_body_is_read(
    case: &TestCase,
) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let quota = format!("sys/quotas/rate-limit/{}", case.named("quota"));
    let body = json!({"rate": 1, "interval": "1h", "path": format!("{mount}/")});
    case.root().post(&quota, &body).await?.check_ok("a quota")?;
    case.root().get(&quota).await?.check_ok("the quota, at this node")?;
    let path = format!("{mount}/data/x");
    case.root().get(&path).await?.check(&[404], "the one request of the hour")?;
    let start = time::now();
    for token in [case.shared.root_token.as_str(), "hvs.wrong", ""] {
        for _ in 0..QUOTA_TRIES {
            let (mut session, sent) = (case.node.session().await?, time::now());
            let head = format!(
                "POST /v1/{path} HTTP/1.1\r\nHost: node\r\nX-Vault-Token: {token}\r\n\
                 Content-Length: {}\r\n\r\n{{\"data\":",
                1 << 20
            );
            session.write(head.as_bytes()).await;
            let refused = session.receive().await?.check(&[429], "a body that is never sent")?;
            ensure!(refused.header("retry-after").is_some(), "no Retry-After: {refused}");
            // A reset would discard the response of a client that reads only after it has sent its
            // body.
            let stays_open = stays_open_for(&mut session, SEND_AFTER_REFUSAL).await;
            ensure!(stays_open || sent.elapsed() > LINGER_MIN, "the connection was reset at once");
        }
    }
    let took = start.elapsed();
    ensure!(
        took < time::threshold(Duration::from_secs(15)),
        "the node waited for bodies: {took:?}"
    );
    case.root().delete(&quota).await?.check_ok("deleting the quota")?;
    Ok(())
}

/// Whether writes to the connection keep succeeding for `span`.
async fn stays_open_for(session: &mut Session, span: Duration) -> bool {
    let start = time::now();
    while session.write(b" ").await {
        if start.elapsed() > span {
            return true;
        }
        time::sleep(span / 4).await;
    }
    false
}

/// CVE-2023-5954: policy checks leaked memory.
pub(super) async fn policy_checks_leak_no_memory(case: &TestCase) -> anyhow::Result<()> {
    let readers = Readers::set_up(case).await?;
    let mut session = case.node.session().await?;
    let mut before = 0;
    for number in 0..DECISIONS {
        if number == DECISIONS / 3 {
            before = case.node.resident_kib()?;
        }
        readers.read(&mut session, number).await?;
    }
    let after = case.node.resident_kib()?;
    ensure!(after < before + (10 << 10), "{before} KiB became {after} KiB");
    Ok(())
}

/// Tokens with many policies for one mount.
pub(super) struct Readers {
    mount: String,
    callers: Vec<NodeClient>,
}

impl Readers {
    pub(super) async fn set_up(case: &TestCase) -> anyhow::Result<Self> {
        let mount = case.kv().await?;
        let mut names = Vec::new();
        for number in 0..POLICIES {
            let text = format!(
                "path \"{mount}/data/{number}/*\" {{ capabilities = [\"read\"] }}\n\
                 path \"{mount}/+/+/{number}\" {{ capabilities = [\"read\", \"list\"] }}"
            );
            names.push(case.policy(&format!("p{number}"), &text).await?);
        }
        let mut callers = Vec::new();
        for policies in names.chunks(5) {
            callers.push(case.token(json!({"policies": policies})).await?);
        }
        Ok(Self { mount, callers })
    }

    /// Reads a path that is unique to `number`.
    pub(super) async fn read(&self, session: &mut Session, number: usize) -> anyhow::Result<()> {
        let Self { mount, callers } = self;
        let caller = &callers[number % callers.len()];
        let target = format!("/v1/{mount}/data/{}/x{number}", number % POLICIES);
        let token = &caller.token;
        let request = Request::get(&target, token);
        session.send(&request).await?.check(&[403, 404], "a read")?;
        Ok(())
    }
}

/// Slowloris, and HTTP/2 frame floods (RUSTSEC-2023-0034, RUSTSEC-2024-0332, RUSTSEC-2026-0258).
pub(super) async fn slow_headers_and_http2_floods_are_contained(
    case: &TestCase,
) -> anyhow::Result<()> {
    let (head_s, ()) = tokio::try_join!(send_slowly(&case.node, PARTIAL_HEAD), floods(case))?;
    let limit = time::threshold(HEAD_MAX).min(CONNECTION_MAX);
    ensure!(head_s < limit.as_secs_f64(), "slow headers were read for {head_s:.1} s");
    Ok(())
}

async fn floods(case: &TestCase) -> anyhow::Result<()> {
    for (what, bytes) in hostile_frames() {
        let bytes = [preface(), bytes].concat();
        let flood = send_until_closed(case.node.http2().await?, &bytes, true);
        tokio::try_join!(flood, check_other_client(case, what))?;
    }
    Ok(())
}

/// Named frame sequences, to send after the connection preface.
pub(super) fn hostile_frames() -> [(&'static str, Vec<u8>); 6] {
    let open = frame(HEADERS, END_HEADERS, 1, POST_HEAD);
    let unended = frame(HEADERS, END_STREAM, 1, GET_HEAD);
    let resets = (0..FRAMES).flat_map(|number| {
        let stream = 2 * number + 1;
        [
            frame(HEADERS, END_STREAM | END_HEADERS, stream, GET_HEAD),
            frame(RESET, 0, stream, &[0, 0, 0, 8]),
        ]
        .concat()
    });
    let padding = [&[0, 1, b'x', 100][..], &[b'y'; 100]].concat().repeat(9);
    let repeat = |frame: Vec<u8>| frame.repeat(FRAMES as usize);
    [
        ("streams that are reset at once", resets.collect()),
        ("endless headers", [unended, repeat(frame(CONTINUATION, 0, 1, &padding))].concat()),
        ("empty data frames", [open, repeat(frame(DATA, 0, 1, &[]))].concat()),
        ("pings", repeat(frame(PING, 0, 0, &[7; 8]))),
        ("settings", repeat(frame(SETTINGS, 0, 0, &[]))),
        ("garbage", vec![0x5a; 200_000]),
    ]
}

pub(super) fn preface() -> Vec<u8> {
    [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, 0, &[])].concat()
}

/// Writes `bytes`, and returns once the node has closed the connection. With `shuts_down`, it
/// closes the sending side afterwards.
pub(super) async fn send_until_closed(
    stream: impl AsyncRead + AsyncWrite,
    bytes: &[u8],
    shuts_down: bool,
) -> anyhow::Result<()> {
    let (mut read, mut write) = tokio::io::split(stream);
    let sending = async {
        write.write_all(bytes).await?;
        if shuts_down { write.shutdown().await } else { Ok(()) }
    };
    let mut sink = tokio::io::sink();
    let both = async { tokio::try_join!(sending, tokio::io::copy(&mut read, &mut sink)) };
    time::timeout(CONNECTION_MAX, "the close of a hostile connection", both).await.map(drop)
}

/// Sends `beginning`, and then one byte at a time. Returns the seconds until the node disconnects.
pub(super) async fn send_slowly(node: &NodeClient, beginning: &[u8]) -> anyhow::Result<f64> {
    let mut session = node.session().await?;
    let start = time::now();
    session.write(beginning).await;
    while start.elapsed() < CONNECTION_MAX && !session.closes_within(BETWEEN_BYTES).await {
        session.write(b"a").await;
    }
    Ok(start.elapsed().as_secs_f64())
}

/// Checks that another client is served promptly during a flood.
async fn check_other_client(case: &TestCase, what: &str) -> anyhow::Result<()> {
    let mut session = case.node.session().await?;
    let token = &case.shared.root_token;
    for _ in 0..8 {
        let start = time::now();
        let request = Request::get("/v1/sys/mounts", token);
        let response = session.send(&request).await.with_context(|| format!("during {what}"))?;
        response.check(&[200], &format!("a read during {what}"))?;
        let took = start.elapsed();
        ensure!(took < time::threshold(OTHER_CLIENT_MAX), "a read during {what} took {took:?}");
        time::sleep(Duration::from_millis(40)).await;
    }
    Ok(())
}

/// RFC 9113, section 4.1.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("frames here are small").to_be_bytes();
    let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
    [&head, payload].concat()
}

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
/// `GET https://node/` in HPACK (RFC 7541).
const GET_HEAD: &[u8] = &[0x82, 0x84, 0x87, 0x01, 4, b'n', b'o', b'd', b'e'];
/// `POST https://node/` in HPACK.
const POST_HEAD: &[u8] = &[0x83, 0x84, 0x87, 0x01, 4, b'n', b'o', b'd', b'e'];
const FRAMES: u32 = 2000;
/// The longest that a hostile connection may last.
const CONNECTION_MAX: Duration = Duration::from_secs(60);
pub(super) const PARTIAL_HEAD: &[u8] = b"GET /v1/sys/health HTTP/1.1\r\nHost: node\r\nX-Slow: ";
const BETWEEN_BYTES: Duration = Duration::from_millis(250);
/// A node's header timeout is ten seconds.
const HEAD_MAX: Duration = Duration::from_secs(16);
const OTHER_CLIENT_MAX: Duration = Duration::from_secs(2);
const JOINS: usize = 300;
const HUGE_BODIES: usize = 20;
const ENDLESS_BODIES: usize = 2;
/// More than the body size limit.
const ENDLESS_MIB: usize = 40;
const QUOTA_TRIES: usize = 5;
const SEND_AFTER_REFUSAL: Duration = Duration::from_millis(40);
/// The node closes refused connections in batches, each after at least this long.
const LINGER_MIN: Duration = Duration::from_millis(500);
const POLICIES: usize = 20;
const DECISIONS: usize = 900;
