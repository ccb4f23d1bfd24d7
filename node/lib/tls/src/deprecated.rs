//! Deprecated names of this crate's public items.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;

use crate::{NodeIdentity, PublicTls, TlsError, TlsPolicy, TlsServerOptions, TlsVersion};

#[doc(hidden)]
impl NodeIdentity {
    #[deprecated = "use `node_id`"]
    #[must_use]
    pub fn signed_for(&self) -> Option<u64> {
        self.node_id()
    }

    #[deprecated = "use `peer_node_id`"]
    #[must_use]
    pub fn fellow(&self, certificate: &CertificateDer<'_>) -> Option<u64> {
        self.peer_node_id(certificate)
    }
}

#[doc(hidden)]
impl PublicTls {
    #[deprecated = "use `listener_config`"]
    pub fn server_config(self: &Arc<Self>, min: TlsVersion) -> Result<Arc<ServerConfig>, TlsError> {
        self.listener_config(&TlsServerOptions { version_min: min, policy: TlsPolicy::default() })
    }

    #[deprecated = "use `listener_config`"]
    pub fn server_config_with(
        self: &Arc<Self>,
        min: TlsVersion,
        policy: &TlsPolicy,
    ) -> Result<Arc<ServerConfig>, TlsError> {
        self.listener_config(&TlsServerOptions { version_min: min, policy: policy.clone() })
    }
}
