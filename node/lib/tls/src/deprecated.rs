//! Deprecated names of this crate's public items.

use rustls::pki_types::CertificateDer;

use crate::NodeIdentity;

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
