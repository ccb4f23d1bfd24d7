//! Outbound connections.

use std::net::SocketAddr;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, ready};

use crate::EngineError;

/// The node's access to other servers. It applies the node's outbound address rule.
pub trait Network: Send + Sync + 'static {
    /// Resolves `host` to the addresses that an engine may connect to. Connect to these, not to the
    /// name, which may resolve differently a second time.
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<Vec<SocketAddr>, EngineError>>;

    /// Sends an HTTP request, with limits on time and response size.
    fn http<'a>(
        &'a self,
        request: http::Request<Bytes>,
        tls: &'a TlsOptions,
    ) -> BoxFuture<'a, Result<http::Response<Bytes>, EngineError>>;
}

/// TLS settings of an outbound connection. An empty string leaves a setting unset.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TlsOptions {
    /// The certificate authorities to trust instead of the system's.
    pub ca_pem: String,
    /// A client certificate chain.
    pub client_certificate_pem: String,
    /// The client certificate's private key.
    pub client_key_pem: String,
    /// The name to verify instead of the host's.
    pub server_name: String,
    /// Verifies the certificate chain but not the name in it.
    pub skip_host_name: bool,
    /// Accepts any server certificate.
    pub skip_verify: bool,
}

/// A [`Network`] that refuses every connection.
pub struct Offline;

impl Network for Offline {
    fn resolve<'a>(
        &'a self,
        _: &'a str,
        _: u16,
    ) -> BoxFuture<'a, Result<Vec<SocketAddr>, EngineError>> {
        ready(Err(offline())).boxed()
    }

    fn http<'a>(
        &'a self,
        _: http::Request<Bytes>,
        _: &'a TlsOptions,
    ) -> BoxFuture<'a, Result<http::Response<Bytes>, EngineError>> {
        ready(Err(offline())).boxed()
    }
}

fn offline() -> EngineError {
    EngineError::invalid("this node makes no outbound connections")
}
