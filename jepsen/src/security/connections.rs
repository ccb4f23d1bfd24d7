//! Hostile connections, request framing and HTTP headers.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_testkit::Response;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::{TestCase, process};
use crate::http::Request;
use crate::response::ResponseExt;
use crate::time;

/// CVE-2024-6468: one bad connection ended the accept loop.
pub(super) async fn listeners_survive_garbage_and_descriptor_exhaustion(
    case: &TestCase,
) -> anyhow::Result<()> {
    let (api, peer) = (case.node.info.api_address, case.node.info.peer_address);
    let garbage: [&[u8]; 7] = [
        b"PROXY TCP4 1.1.1.1 2.2.2.2 1 99999999\r\n",
        b"\r\n\r\n\0\r\nQUIT\n\x21\x11\xff\xff",
        b"\x16\x03\x01\xff\xff\x01\xff\xff\xff",
        SHORT_HELLO,
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        b"SSH-2.0-x\r\n",
        &[0; 4096],
    ];
    let mut idle = Vec::new();
    for address in [api, peer] {
        for bytes in garbage.iter().cycle().take(ROUNDS) {
            let mut stream = TcpStream::connect(address).await?;
            let _ = stream.write_all(bytes).await;
            reset(address).await?;
            idle.push(stream);
        }
        for _ in 0..ROUNDS {
            idle.push(TcpStream::connect(address).await?);
        }
    }
    for node in &case.nodes {
        let read = case.root().at(node).get("sys/mounts").await?;
        read.check(&[200], "a read while garbage and idle connections are open")?;
    }
    drop(idle);
    check_ports_accept(case).await.context("after garbage")?;
    process::exhaust_descriptors(&case.node).await?;
    check_ports_accept(case).await.context("after file descriptor exhaustion")?;
    let mount = case.kv().await?;
    case.put(&format!("{mount}/data/x"), json!({"after": "garbage"})).await
}

/// A working cluster proves nothing about the peer port, because its connections are already open.
/// Nor does `connect`, which the kernel completes. A TLS alert proves that the node accepted.
async fn check_ports_accept(case: &TestCase) -> anyhow::Result<()> {
    case.root().get("sys/mounts").await?.check(&[200], "a read on a new connection")?;
    let peer = case.node.info.peer_address;
    let mut stream = TcpStream::connect(peer).await.context("the peer port")?;
    stream.write_all(SHORT_HELLO).await?;
    let first = time::timeout(CLOSE_MAX, "a response on the peer port", stream.read_u8()).await??;
    ensure!(first == ALERT, "the peer port responds with {first:#04x}");
    Ok(())
}

/// Connects and immediately resets the connection.
async fn reset(address: SocketAddr) -> anyhow::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_zero_linger()?;
    drop(socket.connect(address).await?);
    Ok(())
}

/// CVE-2023-2121: HTML injection. CVE-2021-38554: secrets stayed in the browser's cache.
pub(super) async fn responses_are_uncacheable_json(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let script = "<script>alert(1)</script>";
    case.put(&format!("{mount}/data/x"), json!({"html": script})).await?;
    let root = case.root();
    let mut responses = vec![
        ("a secret", root.get(&format!("{mount}/data/x")).await?.check(&[200], "a secret")?),
        ("an empty response", case.root().delete(&format!("{mount}/data/x")).await?),
        ("no token", case.anonymous().get("sys/mounts").await?),
        ("no such route", root.get("nowhere/x").await?),
        ("no such operation", root.call("PURGE", "sys/mounts", &[], b"").await?),
        ("script in the path", root.get("nowhere/%3Cscript%3Ealert(1)%3C/script%3E").await?),
        ("script in the query", root.get("sys/metrics?format=%3Cscript%3E").await?),
        (
            "script in the body",
            root.call("POST", &format!("{mount}/data/x"), &[], script.as_bytes()).await?,
        ),
    ];
    for path in ["sys/health", "sys/seal-status", "sys/leader", "sys/init"] {
        responses.push((path, case.anonymous().get(path).await?));
    }
    for target in ["/v1/", "/v1/ui/", "/v1/sys/health", "/index.html"] {
        let html = [("Accept", "text/html")];
        responses.push((target, case.anonymous().call("GET", target, &html, b"").await?));
    }
    for (what, response) in &responses {
        check_json_headers(response, what)?;
    }
    let elsewhere = [("X-Forwarded-Host", "evil.example")];
    let start =
        case.anonymous().call("GET", "/", &elsewhere, b"").await?.check(&[307], "the root")?;
    ensure!(start.header("location") == Some("/ui/"), "the root leads elsewhere: {start:?}");
    let evil = [("Origin", "https://evil.example"), ("Access-Control-Request-Method", "GET")];
    for method in ["GET", "OPTIONS"] {
        let response = case.anonymous().call(method, "sys/health", &evil, b"").await?;
        let allowed = response.header("access-control-allow-origin");
        ensure!(allowed.is_none(), "another site may read {method} sys/health: {allowed:?}");
    }
    Ok(())
}

fn check_json_headers(response: &Response, what: &str) -> anyhow::Result<()> {
    let has = |name: &str, value: &str| response.header(name).is_some_and(|found| found == value);
    ensure!(has("cache-control", "no-store"), "{what} may be cached: {response:?}");
    ensure!(has("x-content-type-options", "nosniff"), "{what} may be sniffed: {response:?}");
    ensure!(response.header("strict-transport-security").is_some(), "{what}: {response:?}");
    if !response.body.is_empty() {
        ensure!(has("content-type", "application/json"), "{what} is not JSON: {response:?}");
        response.parse().with_context(|| what.to_owned())?;
    }
    Ok(())
}

/// Request smuggling (RUSTSEC-2021-0078 and RUSTSEC-2021-0079) and method overrides.
pub(super) async fn request_smuggling_and_method_overrides_fail(
    case: &TestCase,
) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let path = format!("{mount}/data/x");
    case.put(&path, json!({"kept": true})).await?;
    for (what, message) in smuggling_requests(&mount, &case.shared.root_token) {
        let mut session = case.node.session().await?;
        session.write(message.as_bytes()).await;
        let first = session.receive().await.with_context(|| what.to_owned())?;
        first.check(&[400], what)?;
        ensure!(session.closes_within(CLOSE_MAX).await, "{what}: the connection stays open");
        let kept = case.root().get(&path).await?;
        kept.check(&[200], &format!("the stored secret, after {what}"))?;
    }
    check_method_equivalence(case, &mount).await
}

/// Requests with ambiguous framing, each followed by a smuggled `DELETE`.
fn smuggling_requests(mount: &str, token: &str) -> Vec<(&'static str, String)> {
    let common = format!("Host: node\r\nX-Vault-Token: {token}\r\n");
    let second = format!("DELETE /v1/{mount}/data/x HTTP/1.1\r\n{common}\r\n");
    let length = second.len();
    let messages = [
        ("both lengths", "Content-Length: 4\r\nTransfer-Encoding: chunked\r\n", "0\r\n\r\n"),
        ("two lengths", "Content-Length: 2\r\nContent-Length: {length}\r\n", "{}"),
        ("two lengths in one", "Content-Length: 2, 40\r\n", "{}"),
        ("a length with a sign", "Content-Length: +2\r\n", "{}"),
        ("an unknown coding", "Transfer-Encoding: xchunked\r\n", "0\r\n\r\n"),
        ("chunked and not last", "Transfer-Encoding: chunked, identity\r\n", "0\r\n\r\n"),
        ("a space before the colon", "Content-Length : 2\r\n", "{}"),
        ("a folded header", "X-A: b\r\n Content-Length: 9\r\nContent-Length: 2\r\n", "{}"),
        ("a chunk that is too long", "Transfer-Encoding: chunked\r\n", "fffffffffffffffff\r\n"),
        ("an unterminated chunk", "Transfer-Encoding: chunked\r\n", "2\r\n{}x0\r\n\r\n"),
    ];
    let build = |(what, headers, body): (&'static str, &str, &str)| {
        let headers = headers.replace("{length}", &length.to_string());
        let first = format!("POST /v1/{mount}/data/y HTTP/1.1\r\n{common}{headers}\r\n{body}");
        (what, first + &second)
    };
    messages.into_iter().map(build).collect()
}

/// `POST` equals `PUT`, `GET` with `list` equals `LIST`, and no header overrides the method.
async fn check_method_equivalence(case: &TestCase, mount: &str) -> anyhow::Result<()> {
    let path = format!("{mount}/data/x");
    for name in ["X-HTTP-Method-Override", "X-HTTP-Method", "X-Method-Override"] {
        let header = [(name, "DELETE")];
        for method in ["GET", "POST"] {
            let body: &[u8] = if method == "POST" { b"{\"data\":{}}" } else { b"" };
            let path = format!("{path}?_method=DELETE");
            case.root().call(method, &path, &header, body).await?.check(&[200], name)?;
        }
    }
    case.root().get(&path).await?.check(&[200], "the stored secret, after overrides")?;
    for (capability, write, list) in
        [("read", 403, 403), ("update", 200, 403), ("list", 403, 200), ("deny", 403, 403)]
    {
        let rule = format!(
            "path \"{mount}/data/x\" {{ capabilities = [\"{capability}\"] }}\n\
             path \"{mount}/metadata/\" {{ capabilities = [\"{capability}\"] }}"
        );
        let caller = case.with_policy(capability, &rule).await?;
        for method in ["POST", "PUT"] {
            let response = caller.call(method, &path, &[], b"{\"data\":{}}").await?;
            response.check(&[write], &format!("{method} with {capability}"))?;
        }
        for (method, tail) in [("LIST", ""), ("GET", "?list=true"), ("GET", "/?list=1")] {
            let response =
                caller.call(method, &format!("{mount}/metadata{tail}"), &[], b"").await?;
            response.check(&[list], &format!("{method} {tail} with {capability}"))?;
        }
    }
    Ok(())
}

/// Neither proxy headers nor internal forwarding headers change the client address that is audited.
pub(super) async fn headers_cannot_spoof_the_client_address(case: &TestCase) -> anyhow::Result<()> {
    let mount = case.kv().await?;
    let source = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 9));
    let headers = [
        ("X-Forwarded-For", "192.0.2.9"),
        ("X-Forwarded-Host", "evil.example"),
        ("Forwarded", "for=192.0.2.9"),
        ("X-Real-IP", "192.0.2.9"),
        ("X-Vault-Forward", "active-node"),
        ("X-Vault-Inconsistent", "forward-active-node"),
        ("X-Conclave-Forwarded", "1"),
        ("X-Conclave-Peer", "1"),
        ("X-Conclave-Client", "192.0.2.9"),
    ];
    let target = format!("/v1/{mount}/data/x");
    for node in &case.nodes {
        let mut session = node.session_from(source).await?;
        for (method, body) in [("POST", &b"{\"data\":{}}"[..]), ("GET", b"")] {
            let token = &case.shared.root_token;
            let request = Request { method, target: &target, token, headers: &headers, body };
            let response = session.send(&request).await?;
            response
                .check(&[200], &format!("{method} from {source} over node {}", node.info.id))?;
        }
    }
    let mut redirected = 0;
    for node in &case.nodes {
        let (token, headers) =
            (&case.shared.root_token, &[("X-Vault-No-Request-Forwarding", "true")]);
        let target = &format!("/v1/{mount}/data/elsewhere");
        let request = Request { method: "POST", target, token, headers, body: b"{\"data\":{}}" };
        let response = node.session().await?.send(&request).await?;
        let response = response.check(&[200, 307], "a write with forwarding disabled")?;
        redirected += usize::from(response.status == 307);
    }
    ensure!(redirected == case.nodes.len() - 1, "{redirected} nodes named the leader");
    case.wait_audited(&format!("\"{mount}/data/x\"")).await?;
    let mut lines = 0;
    for log in case.audit_logs()? {
        for line in log.lines().filter(|line| line.contains(&mount) && line.contains("/data/x")) {
            let line: Value = serde_json::from_str(line).context("an audit record")?;
            let address = &line["request"]["remote_address"];
            ensure!(*address == json!(source.to_string()), "it was from {source}: {line}");
            lines += 1;
        }
    }
    ensure!(lines >= 4 * case.nodes.len(), "only {lines} audit records: invalid run");
    Ok(())
}

/// A peer without a member's certificate is disconnected before any message is read. The peer
/// decoder's own tests cover hostile messages from members (RUSTSEC-2020-0002).
pub(super) async fn unauthenticated_peer_is_disconnected(case: &TestCase) -> anyhow::Result<()> {
    let peer = case.node.info.peer_address;
    let frames: [&[u8]; 4] = [
        &[0xff; 64],
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
        b"\x17\x03\x03\x40\x00\0\0\0\0",
        b"POST /v1/sys/mounts HTTP/1.1\r\nHost: x\r\nContent-Length: 0\r\n\r\n",
    ];
    for frame in frames {
        let mut stream = TcpStream::connect(peer).await?;
        // Sends 64 MiB, or as much as the node accepts.
        let buffer = frame.repeat((1 << 20) / frame.len());
        let flood = async {
            for _ in 0..64 {
                if stream.write_all(&buffer).await.is_err() {
                    break;
                }
            }
            let mut response = Vec::new();
            let _ = stream.read_to_end(&mut response).await;
            response
        };
        let response =
            time::timeout(CLOSE_MAX, "the close of an anonymous connection", flood).await?;
        ensure!(response.len() < 64, "an anonymous peer received {} bytes", response.len());
    }
    let mount = case.kv().await?;
    case.put(&format!("{mount}/data/x"), json!({"after": "garbage"})).await?;
    for node in &case.nodes {
        let read = case.root().at(node).get(&format!("{mount}/data/x")).await?;
        read.check(&[200], "the later write")?;
    }
    Ok(())
}

const ROUNDS: usize = 14;
/// A `ClientHello` of one byte.
const SHORT_HELLO: &[u8] = b"\x16\x03\x01\x00\x05\x01\x00\x00\x01\x00";
/// The TLS record type of an alert (RFC 8446, section 5.1).
const ALERT: u8 = 21;
const CLOSE_MAX: Duration = Duration::from_secs(15);
