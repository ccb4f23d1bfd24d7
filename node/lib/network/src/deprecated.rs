//! Adapters for the names of earlier releases.

use std::sync::Arc;

use conclave_base::{EngineError, TlsOptions};
use rustls::{ClientConfig, SupportedProtocolVersion};

use crate::TlsClientOptions;

/// Builds a rustls client configuration.
#[deprecated = "use `TlsClientOptions::build`"]
pub fn tls_config(options: &TlsOptions) -> Result<Arc<ClientConfig>, EngineError> {
    TlsClientOptions::new(options).build()
}

/// Builds a rustls client configuration that offers only `versions`.
#[deprecated = "use `TlsClientOptions::build`"]
pub fn tls_config_with_versions(
    options: &TlsOptions,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<Arc<ClientConfig>, EngineError> {
    TlsClientOptions { tls: options, versions }.build()
}
