//! Vault's door.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;

use crate::runtime;

/// A cluster behind Vault's door, ours or another.
pub(crate) struct Door {
    /// The leader first.
    pub(crate) nodes: Vec<Http>,
    /// Their processes, in the same order.
    pub(crate) pids: Vec<u32>,
}

impl Door {
    /// The same with who leads by now first. Clusters share a disk here, and the load of one may cost another its
    /// leader between its turns.
    pub(crate) async fn as_led_now(&self) -> anyhow::Result<Self> {
        let mut door = Self { nodes: self.nodes.clone(), pids: self.pids.clone() };
        for _ in &self.nodes {
            if door.nodes[0].leads().await? {
                return Ok(door);
            }
            door.nodes.rotate_left(1);
            door.pids.rotate_left(1);
        }
        anyhow::bail!("no leader")
    }

    /// An error where another node leads by now: what was measured was not the leader.
    pub(crate) async fn check_leader(&self) -> anyhow::Result<()> {
        anyhow::ensure!(self.nodes[0].leads().await?, "the leader changed while it was measured");
        Ok(())
    }
}

/// Sends requests to one node.
#[derive(Clone)]
pub(crate) struct Http {
    connector: TlsConnector,
    address: SocketAddr,
    token: String,
}

/// A connection that is kept, for one request after the other.
pub(crate) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    driver: JoinHandle<hyper::Result<()>>,
    host: String,
    token: String,
}

impl Http {
    pub(crate) fn new(ca_file: &Path, api_addr: &str, token: &str) -> anyhow::Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(ca_file)?)?;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let address = api_addr.strip_prefix("https://").context("api_addr")?.parse()?;
        Ok(Self { connector: TlsConnector::from(Arc::new(config)), address, token: token.into() })
    }

    /// The same node for somebody else.
    pub(crate) fn with_token(&self, token: &str) -> Self {
        Self { token: token.to_owned(), ..self.clone() }
    }

    /// Status and body of the answer, over a connection of its own.
    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<(u16, Bytes)> {
        self.connect().await?.send("GET", path, Bytes::new()).await
    }

    /// Status and body of the answer, over a connection of its own.
    pub(crate) async fn put(
        &self,
        path: &str,
        body: &serde_json::Value,
    ) -> anyhow::Result<(u16, Bytes)> {
        self.connect().await?.send("PUT", path, body.to_string().into()).await
    }

    async fn leads(&self) -> anyhow::Result<bool> {
        Ok(self.get("sys/health").await?.0 == 200)
    }

    /// One small durable write, to the token's own cubbyhole.
    pub(crate) async fn write(&self) -> anyhow::Result<()> {
        let (status, _) = self.put("cubbyhole/after", &serde_json::json!({"a": "b"})).await?;
        anyhow::ensure!(status == 204, "{status}");
        Ok(())
    }

    /// So many clients, each with a connection of its own.
    pub(crate) async fn clients<W>(
        &self,
        count: usize,
        client: impl Fn(Connection) -> W,
    ) -> anyhow::Result<Vec<W>> {
        let mut clients = Vec::new();
        for _ in 0..count {
            clients.push(client(self.connect().await?));
        }
        Ok(clients)
    }

    pub(crate) async fn connect(&self) -> anyhow::Result<Connection> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::from(self.address.ip());
        let stream = TokioIo::new(self.connector.connect(name, stream).await?);
        let (sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        let driver = runtime::task(connection);
        Ok(Connection { sender, driver, host: self.address.to_string(), token: self.token.clone() })
    }
}

impl Connection {
    /// Status and body of the answer.
    pub(crate) async fn send(
        &mut self,
        method: &str,
        path: &str,
        body: Bytes,
    ) -> anyhow::Result<(u16, Bytes)> {
        self.sender.ready().await?;
        let request = Request::builder()
            .method(method)
            .uri(format!("/v1/{path}"))
            .header("host", &self.host)
            .header("x-vault-token", &self.token)
            .body(Full::new(body))?;
        let answer = self.sender.send_request(request).await?;
        let status = answer.status().as_u16();
        Ok((status, answer.into_body().collect().await?.to_bytes()))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}
