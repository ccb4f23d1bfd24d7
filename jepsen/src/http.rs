//! An asynchronous transport for the test kit's HTTP/1.1 requests and responses.
//!
//! Fault tests cancel requests, choose source addresses and generate load, which the test kit's
//! blocking client cannot do. Nothing here retries a request or follows a redirect.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use conclave_testkit::{Api, Node, Response, tls_config};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::ClientConfig;

use crate::response::ResponseExt;
use crate::time;

/// A client of one node. Its request methods each use a new connection.
///
/// A path is relative to `/v1/` unless it starts with a slash. It is sent without escaping.
#[derive(Clone)]
pub(crate) struct NodeClient {
    /// The token to send; none if it is empty.
    pub(crate) token: String,
    pub(crate) info: Arc<NodeInfo>,
    timeout: Duration,
}

/// A node as it was when its client was created.
pub(crate) struct NodeInfo {
    /// The Raft ID.
    pub(crate) id: u64,
    pub(crate) pid: u32,
    /// The directory with its configuration, logs and data.
    pub(crate) directory: PathBuf,
    pub(crate) api: Api,
    pub(crate) api_address: SocketAddr,
    pub(crate) peer_address: SocketAddr,
    tls: Arc<ClientConfig>,
}

impl NodeClient {
    /// A client with the token of `node.api`.
    pub(crate) fn new(node: &Node, id: u64) -> anyhow::Result<Self> {
        let info = NodeInfo {
            id,
            pid: node.pid,
            directory: node.directory().to_owned(),
            api: node.api.clone(),
            api_address: node.api.authority().parse()?,
            peer_address: node.cluster_address.parse()?,
            tls: Arc::new(tls_config(node.api.ca_file().context("the node has no CA")?)?),
        };
        Ok(Self { token: node.api.token().to_owned(), info: Arc::new(info), timeout: TIMEOUT })
    }

    pub(crate) fn with_token(&self, token: &str) -> Self {
        Self { token: token.to_owned(), ..self.clone() }
    }

    pub(crate) fn anonymous(&self) -> Self {
        self.with_token("")
    }

    /// A client with the same token at another node.
    pub(crate) fn at(&self, other: &Self) -> Self {
        other.with_token(&self.token)
    }

    /// Replaces the limit for each of connecting, sending and receiving.
    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<Response> {
        self.call("GET", path, &[], b"").await
    }

    pub(crate) async fn list(&self, path: &str) -> anyhow::Result<Response> {
        self.call("LIST", path, &[], b"").await
    }

    pub(crate) async fn delete(&self, path: &str) -> anyhow::Result<Response> {
        self.call("DELETE", path, &[], b"").await
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> anyhow::Result<Response> {
        self.call_json("POST", path, body).await
    }

    /// Sends a JSON body, or no body for `null`. That of a `PATCH` is a merge patch.
    pub(crate) async fn call_json(
        &self,
        method: &str,
        path: &str,
        body: &Value,
    ) -> anyhow::Result<Response> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let merge = [("Content-Type", "application/merge-patch+json")];
        self.call(method, path, if method == "PATCH" { &merge } else { &[] }, body.as_bytes()).await
    }

    /// Sends any request. A redirect is an error, except from repeated slashes to the clean path
    /// and from `/` to the console.
    pub(crate) async fn call(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> anyhow::Result<Response> {
        let request = Request { method, target, token: &self.token, headers, body };
        let response = self.session().await?.exchange(&request, "close").await;
        let response = response.with_context(|| format!("{method} {target}"))?;
        let is_console = target == "/" && response.header("location") == Some("/ui/");
        let is_expected = response.status == 307 && (target.contains("//") || is_console);
        ensure!(
            response.status / 100 != 3 || is_expected,
            "{method} {target} was redirected: {response}"
        );
        Ok(response)
    }

    /// A `GET` for a large body. It uses the blocking client, which parses the response only once.
    pub(crate) async fn download(&self, path: &'static str) -> anyhow::Result<Response> {
        let api = self.info.api.with_token(&self.token);
        let download = tokio::task::spawn_blocking(move || api.send_raw("GET", path, &[], b""));
        Ok(time::timeout(self.timeout, "a response", download).await???)
    }

    /// The node's current Raft term.
    pub(crate) async fn term(&self) -> anyhow::Result<u64> {
        let status = self.call("GET", "sys/seal-status", &[SDK_HEADER], b"").await?;
        status.field("/node/term")?.as_u64().context("the term is not a number")
    }

    /// Opens a connection for several requests.
    pub(crate) async fn session(&self) -> anyhow::Result<Session> {
        self.connect(None, self.info.tls.clone()).await
    }

    /// Like [`session`](Self::session), from another loopback address.
    pub(crate) async fn session_from(&self, source: IpAddr) -> anyhow::Result<Session> {
        self.connect(Some(source), self.info.tls.clone()).await
    }

    /// Opens a connection that has negotiated HTTP/2.
    pub(crate) async fn http2(&self) -> anyhow::Result<TlsStream<TcpStream>> {
        let mut tls = ClientConfig::clone(&self.info.tls);
        tls.alpn_protocols = vec![b"h2".to_vec()];
        Ok(self.connect(None, Arc::new(tls)).await?.stream)
    }

    async fn connect(
        &self,
        source: Option<IpAddr>,
        tls: Arc<ClientConfig>,
    ) -> anyhow::Result<Session> {
        let (socket, address) = (TcpSocket::new_v4()?, self.info.api_address);
        if let Some(source) = source {
            socket.bind((source, 0).into())?;
        }
        let connect = Box::pin(async {
            let stream = socket.connect(address).await?;
            TlsConnector::from(tls).connect(address.ip().into(), stream).await
        });
        let stream = time::timeout(self.timeout, "a connection", connect).await??;
        Ok(Session { stream, unread: Vec::new(), info: self.info.clone(), timeout: self.timeout })
    }
}

/// A request on a [`Session`].
pub(crate) struct Request<'a> {
    pub(crate) method: &'a str,
    /// A path, as for [`NodeClient`].
    pub(crate) target: &'a str,
    pub(crate) token: &'a str,
    pub(crate) headers: &'a [(&'a str, &'a str)],
    pub(crate) body: &'a [u8],
}

impl<'a> Request<'a> {
    pub(crate) fn get(target: &'a str, token: &'a str) -> Self {
        Self { method: "GET", target, token, headers: &[], body: b"" }
    }

    pub(crate) fn post(target: &'a str, token: &'a str, body: &'a [u8]) -> Self {
        Self { method: "POST", target, token, headers: &[], body }
    }
}

/// A keep-alive connection.
pub(crate) struct Session {
    stream: TlsStream<TcpStream>,
    /// Bytes that were received after the last complete response.
    unread: Vec<u8>,
    info: Arc<NodeInfo>,
    timeout: Duration,
}

impl Session {
    /// Sends a request and waits for its response.
    pub(crate) async fn send(&mut self, request: &Request<'_>) -> anyhow::Result<Response> {
        self.exchange(request, "keep-alive").await
    }

    /// Writes raw bytes, and returns whether that succeeded. A failure is not an error, because a
    /// node that refuses a request early may stop reading it.
    pub(crate) async fn write(&mut self, bytes: &[u8]) -> bool {
        self.stream.write_all(bytes).await.is_ok() && self.stream.flush().await.is_ok()
    }

    /// Waits for the next response.
    pub(crate) async fn receive(&mut self) -> anyhow::Result<Response> {
        time::timeout(self.timeout, "a response", self.read_response()).await?
    }

    /// Whether the node closes the connection within `limit`. Any response is discarded.
    pub(crate) async fn closes_within(&mut self, limit: Duration) -> bool {
        let mut buffer = [0; 1024];
        let closed = async { while self.stream.read(&mut buffer).await.is_ok_and(|n| n > 0) {} };
        time::timeout(limit, "connection close", closed).await.is_ok()
    }

    /// Resets the connection and frees its unsent data. Otherwise the node's reset would free it,
    /// which on loopback is charged to the node's CPU time.
    pub(crate) fn reset(self) -> anyhow::Result<()> {
        Ok(self.stream.get_ref().0.set_zero_linger()?)
    }

    /// Hands an unused connection to an HTTP library.
    pub(crate) fn into_stream(self) -> TlsStream<TcpStream> {
        self.stream
    }

    async fn exchange(
        &mut self,
        request: &Request<'_>,
        connection: &str,
    ) -> anyhow::Result<Response> {
        let Request { method, target, token, headers, body } = *request;
        let headers = [headers, &[("connection", connection)]].concat();
        let bytes = self.info.api.with_token(token).encode(method, target, &headers, body);
        let _ = time::timeout(self.timeout, "a write", self.write(&bytes)).await;
        self.receive().await
    }

    async fn read_response(&mut self) -> anyhow::Result<Response> {
        let mut is_open = true;
        loop {
            let mut rest = self.unread.as_slice();
            match Response::read(&mut rest) {
                Ok(response) if is_framed(&response) || !is_open => {
                    self.unread = rest.to_vec();
                    return Ok(response);
                }
                Err(error) if error.kind() != ErrorKind::UnexpectedEof => return Err(error.into()),
                _ => ensure!(is_open, "the connection closed without a response"),
            }
            ensure!(self.unread.len() < RESPONSE_BYTES_MAX, "the response is too long");
            self.unread.reserve(16 << 10);
            // A reset counts as a close.
            is_open = self.stream.read_buf(&mut self.unread).await.is_ok_and(|n| n > 0);
        }
    }
}

/// Whether the response's head says where its body ends. Otherwise it ends with the connection.
fn is_framed(response: &Response) -> bool {
    let has = |name| response.header(name).is_some();
    response.status == 204 || has("content-length") || has("transfer-encoding")
}

/// Requests what a node adds for the SDK: error codes, and its Raft status.
pub(crate) const SDK_HEADER: (&str, &str) = ("x-conclave-client", "jepsen");
const TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_BYTES_MAX: usize = 64 << 20;
