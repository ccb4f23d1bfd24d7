//! Outbound connections.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, ready};
use ipnet::IpNet;

use crate::EngineError;

/// The node's access to other servers. It enforces the *address rule*: the node's restrictions on
/// the IP addresses that engines may connect to. Each namespace has a *share*: a quota of
/// connections and response memory.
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

    /// Sends a request to the machine's own credential service, such as cloud instance metadata,
    /// without the address rule, a proxy or redirects. **The address must come from the node's
    /// environment, never from a mount or a caller.**
    fn metadata(
        &self,
        _request: http::Request<Bytes>,
    ) -> BoxFuture<'_, Result<http::Response<Bytes>, EngineError>> {
        ready(Err(offline())).boxed()
    }

    /// Fetches a URL that an unauthenticated caller chose, for ACME's http-01. A stricter address
    /// rule applies, also to each redirect: ports 80 and 443 only, and no loopback. Certificates
    /// are not verified.
    fn validation_get<'a>(
        &'a self,
        _url: &'a str,
        _options: &'a Validation,
    ) -> BoxFuture<'a, Result<http::Response<Bytes>, EngineError>> {
        ready(Err(offline())).boxed()
    }

    /// Returns the unverified certificate chain that port 443 of `host` presents for the protocol
    /// `alpn`, in DER. Addresses are restricted as in [`Network::validation_get`].
    fn validation_tls<'a>(
        &'a self,
        _host: &'a str,
        _server_name: &'a str,
        _alpn: &'a str,
        _options: &'a Validation,
    ) -> BoxFuture<'a, Result<Vec<Vec<u8>>, EngineError>> {
        ready(Err(offline())).boxed()
    }

    /// Returns the TXT records of `name`; none if the name does not exist.
    fn lookup_txt<'a>(
        &'a self,
        _name: &'a str,
        _resolver: Option<SocketAddr>,
    ) -> BoxFuture<'a, Result<Vec<String>, EngineError>> {
        ready(Err(offline())).boxed()
    }

    /// Waits until the namespace is below its connection quota, and reserves one connection. An
    /// engine that opens a socket itself keeps the reservation until it closes the socket.
    fn reserve(&self) -> BoxFuture<'_, Result<Box<dyn Reservation>, EngineError>> {
        ready(Ok(Box::new(Unlimited) as Box<dyn Reservation>)).boxed()
    }

    /// Counts a response that is cached beyond its request against the namespace's memory quota.
    ///
    /// # Errors
    /// As [`Reservation::add_bytes`].
    fn reserve_bytes(&self, _bytes: usize) -> Result<Box<dyn Reservation>, EngineError> {
        Ok(Box::new(Unlimited))
    }

    /// This network, limited by the quotas of the namespace at `path`, such as `sales/eu/`. The
    /// root namespace's path is empty. `None` if this network has no quotas.
    fn for_namespace(&self, _path: &str) -> Option<Arc<dyn Network>> {
        None
    }
}

/// A connection or memory that counts against a namespace's quota until this is dropped.
pub trait Reservation: Send + Sync {
    /// Reserves `bytes` more memory for responses.
    ///
    /// # Errors
    /// `Busy` if the namespace's quota is exhausted.
    fn add_bytes(&mut self, bytes: usize) -> Result<(), EngineError>;
}

struct Unlimited;

impl Reservation for Unlimited {
    fn add_bytes(&mut self, _: usize) -> Result<(), EngineError> {
        Ok(())
    }
}

/// A mount's settings for ACME validation. They can only narrow the addresses that the node allows.
#[derive(Debug, Clone, Default)]
pub struct Validation {
    /// Replaces the system's name servers.
    pub resolver: Option<SocketAddr>,
    /// If not empty, the only networks that may be dialled.
    pub permitted: Vec<IpNet>,
    /// Networks that are never dialled.
    pub excluded: Vec<IpNet>,
}

impl Validation {
    /// Whether the mount allows connections to `address`.
    pub fn permits(&self, address: IpAddr) -> bool {
        let is_in =
            |networks: &[IpNet]| networks.iter().any(|net| net.contains(&address.to_canonical()));
        (self.permitted.is_empty() || is_in(&self.permitted)) && !is_in(&self.excluded)
    }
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
