//! The HTTPS server that the Kubernetes API server calls.

#![expect(clippy::disallowed_methods, reason = "the webhook is never simulated")]

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::{AgentDefaults, review};

/// Serves `POST /mutate` and `GET /health/ready`.
#[non_exhaustive]
pub struct Server {
    /// The certificate chain. It is read for each connection, so renewal needs no restart.
    pub cert_file: PathBuf,
    /// The certificate's private key.
    pub key_file: PathBuf,
    /// The settings of injected agents.
    pub defaults: AgentDefaults,
}

impl Server {
    /// Creates a server. It reads no file before [`Self::serve`].
    pub fn new(cert_file: PathBuf, key_file: PathBuf, defaults: AgentDefaults) -> Self {
        Self { cert_file, key_file, defaults }
    }

    /// Serves until the future is dropped.
    ///
    /// # Errors
    /// A file is unusable at the start, a default annotation is invalid, or the listener fails.
    pub async fn serve(self, listener: TcpListener) -> io::Result<()> {
        for warning in review::check(&self.defaults).map_err(io::Error::other)? {
            eprintln!("warning: {warning}");
        }
        let mut tls = self.load_tls()?;
        self.defaults.ca_file.as_deref().map(read_pem).transpose()?;
        let (webhook, large_bodies) = (Arc::new(self), Arc::new(Semaphore::new(LARGE_BODIES_MAX)));
        let mut connections = JoinSet::new();
        loop {
            if connections.len() >= CONNECTIONS_MAX {
                connections.join_next().await;
            }
            let (stream, _) = listener.accept().await?;
            match webhook.load_tls() {
                Ok(current) => tls = current,
                Err(error) => eprintln!("keeping the previous certificate: {error}"),
            }
            let connection =
                webhook.clone().serve_connection(tls.clone(), stream, large_bodies.clone());
            connections.spawn(tokio::time::timeout(CONNECTION_TIME_MAX, connection));
        }
    }

    fn load_tls(&self) -> io::Result<TlsAcceptor> {
        let chain: Result<_, _> =
            CertificateDer::pem_slice_iter(read_pem(&self.cert_file)?.as_bytes()).collect();
        let chain = chain.map_err(|error| unusable(&self.cert_file, error))?;
        let key = PrivateKeyDer::from_pem_slice(read_pem(&self.key_file)?.as_bytes())
            .map_err(|_| unusable(&self.key_file, "it holds no PEM private key"))?;
        ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map(|config| Arc::new(config).into())
            .map_err(|error| unusable(&self.cert_file, error))
    }

    /// Serves one request, so that a single time limit bounds the whole connection.
    async fn serve_connection(
        self: Arc<Self>,
        tls: TlsAcceptor,
        stream: TcpStream,
        large_bodies: Arc<Semaphore>,
    ) {
        let Ok(stream) = tls.accept(stream).await else { return };
        let service = service_fn(|request| async {
            let (status, body) = self.respond(request, &large_bodies).await;
            let mut response = Response::new(body.to_string());
            *response.status_mut() = status;
            response
                .headers_mut()
                .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            Ok::<_, Infallible>(response)
        });
        let connection = http1::Builder::new()
            .keep_alive(false)
            .max_buf_size(SMALL_BODY_BYTES)
            .serve_connection(TokioIo::new(stream), service);
        // The API server reports a broken connection to the pod's creator.
        let _ = connection.await;
    }

    async fn respond(
        &self,
        request: Request<Incoming>,
        large_bodies: &Semaphore,
    ) -> (StatusCode, Value) {
        match (request.method(), request.uri().path()) {
            (&Method::GET, "/health/ready") => (StatusCode::OK, json!({})),
            (&Method::POST, "/mutate") => {
                let announced = request.body().size_hint().upper();
                let _permit = match announced.is_some_and(|bytes| bytes <= SMALL_BODY_BYTES as u64)
                {
                    true => None,
                    false => large_bodies.acquire().await.ok(),
                };
                let body = Limited::new(request.into_body(), BODY_BYTES_MAX).collect().await.ok();
                let body = body.and_then(|body| review::parse(&body.to_bytes()));
                match body.and_then(|body| review::respond(&body, &self.defaults)) {
                    Some(response) => (StatusCode::OK, response),
                    None => {
                        let message = "the body must be an AdmissionReview of at most 4 MiB and 50,000 values";
                        (StatusCode::BAD_REQUEST, json!({ "message": message }))
                    }
                }
            }
            _ => (StatusCode::NOT_FOUND, json!({ "message": "use POST /mutate" })),
        }
    }
}

pub(crate) fn read_pem(file: &Path) -> io::Result<String> {
    let text = std::fs::read_to_string(file).map_err(|error| unusable(file, error))?;
    Ok(text.replace('\u{feff}', ""))
}

fn unusable(file: &Path, cause: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("cannot use {}: {cause}", file.display()))
}

const CONNECTIONS_MAX: usize = 512;
/// The longest that Kubernetes waits for a webhook.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(30);
/// Kubernetes accepts objects of up to 3 MiB.
const BODY_BYTES_MAX: usize = 4 << 20;
/// Only a few bodies above this size are read at once. The others wait.
const SMALL_BODY_BYTES: usize = 64 << 10;
const LARGE_BODIES_MAX: usize = 8;
