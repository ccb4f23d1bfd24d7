//! The asynchronous HTTPS client for measured requests. Set-up uses the test kit's blocking [`Api`].

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, ensure};
use bytes::Bytes;
use conclave_testkit::{Api, tls_config};
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::crypto::{CryptoProvider, SupportedKxGroup};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::load::Worker;
use crate::runtime;

/// Opens connections to one node.
#[derive(Clone)]
pub(crate) struct HttpClient {
    /// The blocking client of the same node, with the same token.
    pub(crate) api: Api,
    connector: TlsConnector,
    address: SocketAddr,
}

/// A persistent HTTP/1.1 connection.
pub(crate) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    driver: JoinHandle<hyper::Result<()>>,
    host: String,
    token: String,
}

/// A worker that repeats one request.
pub(crate) struct Repeat {
    pub(crate) connection: Connection,
    pub(crate) method: &'static str,
    pub(crate) path: &'static str,
    pub(crate) body: Bytes,
}

impl HttpClient {
    /// A client with the address, CA and token of `api`.
    pub(crate) fn new(api: &Api) -> anyhow::Result<Self> {
        let config = tls_config(api.ca_file().context("the node does not use TLS")?)?;
        let connector = TlsConnector::from(Arc::new(config));
        Ok(Self { api: api.clone(), connector, address: api.authority().parse()? })
    }

    /// A client that resumes no TLS session, like a new process. It offers `groups` in this order.
    pub(crate) fn with_full_handshakes(
        &self,
        groups: &[&'static dyn SupportedKxGroup],
    ) -> anyhow::Result<Self> {
        let mut roots = RootCertStore::empty();
        let ca_file = self.api.ca_file().context("the node does not use TLS")?;
        for certificate in CertificateDer::pem_file_iter(ca_file)? {
            roots.add(certificate?)?;
        }
        let provider = CryptoProvider { kx_groups: groups.to_vec(), ..default_provider() };
        let builder = ClientConfig::builder_with_provider(provider.into());
        let builder = builder.with_safe_default_protocol_versions()?;
        let mut config = builder.with_root_certificates(roots).with_no_client_auth();
        config.resumption = Resumption::disabled();
        Ok(Self { connector: Arc::new(config).into(), ..self.clone() })
    }

    pub(crate) fn with_token(&self, token: &str) -> Self {
        Self { api: self.api.with_token(token), ..self.clone() }
    }

    /// Sends a GET on a new connection, and returns the body. Fails unless the status is 200.
    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<Bytes> {
        self.connect().await?.ok("GET", path, Bytes::new()).await
    }

    /// Sends one small durable write to the token's cubbyhole, on a new connection.
    pub(crate) async fn write(&self) -> anyhow::Result<()> {
        let body = Bytes::from_static(br#"{"a":"b"}"#);
        let (status, _) = self.connect().await?.send("PUT", "cubbyhole/after", body).await?;
        ensure!(status == 204, "{status}");
        Ok(())
    }

    /// Creates `count` workers, each with its own connection.
    pub(crate) async fn workers<W>(
        &self,
        count: usize,
        worker: impl Fn(Connection) -> W,
    ) -> anyhow::Result<Vec<W>> {
        let mut workers = Vec::new();
        for _ in 0..count {
            workers.push(worker(self.connect().await?));
        }
        Ok(workers)
    }

    pub(crate) async fn connect(&self) -> anyhow::Result<Connection> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::from(self.address.ip());
        let stream = TokioIo::new(self.connector.connect(name, stream).await?);
        let (sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
        let driver = runtime::spawn(connection);
        let (host, token) = (self.address.to_string(), self.api.token().to_owned());
        Ok(Connection { sender, driver, host, token })
    }
}

impl Connection {
    /// Changes the token of later requests.
    pub(crate) fn set_token(&mut self, token: &str) {
        token.clone_into(&mut self.token);
    }

    /// Returns the response's body. Fails unless the status is 200.
    pub(crate) async fn ok(
        &mut self,
        method: &str,
        path: &str,
        body: Bytes,
    ) -> anyhow::Result<Bytes> {
        let (status, body) = self.send(method, path, body).await?;
        ensure!(status == 200, "{path}: {status} {body:?}");
        Ok(body)
    }

    /// Returns the response's status and body.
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
        let response = self.sender.send_request(request).await?;
        let status = response.status().as_u16();
        Ok((status, response.into_body().collect().await?.to_bytes()))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Worker for Repeat {
    async fn execute(&mut self, _: usize) -> anyhow::Result<()> {
        self.connection.ok(self.method, self.path, self.body.clone()).await.map(drop)
    }
}
