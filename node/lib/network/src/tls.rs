//! TLS client settings from a mount's configuration.

use std::sync::Arc;

use conclave_base::{EngineError, TlsOptions};
use conclave_egress::{ClientTls, Error, Identity, Trust, Verification};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;

/// The settings from which a rustls client configuration is built.
#[non_exhaustive]
pub struct TlsClientOptions<'a> {
    /// The mount's settings. `ca_pem` replaces the system's roots. `server_name` replaces the dialled
    /// host as the name that the certificate must carry, also for drivers that cannot send another
    /// name in the handshake.
    pub tls: &'a TlsOptions,
    /// The protocol versions to offer.
    pub versions: &'a [&'static rustls::SupportedProtocolVersion],
}

impl<'a> TlsClientOptions<'a> {
    /// Creates options that offer TLS 1.2 and 1.3.
    pub fn new(tls: &'a TlsOptions) -> Self {
        Self { tls, versions: rustls::DEFAULT_VERSIONS }
    }

    /// Builds the configuration, without ALPN.
    ///
    /// # Errors
    /// `InvalidRequest` if a certificate, the key or the server name is unusable. `Internal` if
    /// `versions` is empty.
    pub fn build(self) -> Result<Arc<ClientConfig>, EngineError> {
        let Self { tls: options, versions } = self;
        let unusable =
            |what, error| EngineError::invalid(format!("the {what} is unusable: {error}"));
        let mut tls = ClientTls::default();
        tls.verification = match (options.skip_verify, options.skip_host_name) {
            (true, _) => Verification::Off,
            (false, true) => Verification::Chain,
            (false, false) => Verification::Full,
        };
        if !options.server_name.is_empty() {
            tls.server_name = Some(server_name(&options.server_name)?);
        }
        if !options.ca_pem.is_empty() {
            let trust = Trust::from_pem(options.ca_pem.as_bytes());
            tls.trust = trust.map_err(|error| unusable("CA certificate", error))?;
        }
        let (chain, key) = (&options.client_certificate_pem, &options.client_key_pem);
        if !chain.is_empty() || !key.is_empty() {
            let identity = Identity::from_pem(chain.as_bytes(), key.as_bytes());
            tls.identity = Some(identity.map_err(|error| match error {
                Error::NoCertificate => unusable("client certificate", error),
                _ => unusable("client key", error),
            })?);
        }
        let config = tls.into_config(versions);
        config.map(Arc::new).map_err(|error| EngineError::internal(error.to_string()))
    }
}

/// For a handshake that only reads the peer's certificate and sends no data.
pub(crate) fn inspecting_config(alpn: &str) -> Result<Arc<ClientConfig>, EngineError> {
    let options = TlsOptions { skip_verify: true, ..TlsOptions::default() };
    let mut config = Arc::unwrap_or_clone(TlsClientOptions::new(&options).build()?);
    config.alpn_protocols = vec![alpn.into()];
    Ok(Arc::new(config))
}

pub(crate) fn server_name(name: &str) -> Result<ServerName<'static>, EngineError> {
    ServerName::try_from(crate::rule::unbracketed(name).to_owned()).map_err(|_| {
        EngineError::invalid("the TLS server name is not a host name or an IP address")
    })
}
