//! Chooses the key exchange group of an API connection without a HelloRetryRequest.
//!
//! rustls disregards a client's key shares. It takes a post-quantum group if the client offers one,
//! then P-384, and only then the client's first choice. Most clients offer P-384 but send no share
//! for it, which costs a round trip and a slow key exchange.
//!
//! rustls does not expose the shares, but clients send one for the group that they list first. So
//! P-384 is enabled only for a client that lists it before X25519 and P-256.

use std::sync::Arc;

use rustls::server::ClientHello;
use rustls::{NamedGroup, ServerConfig};

use crate::{PublicTls, TlsError, TlsServerOptions};

/// The TLS configurations of an API listener, which differ only in their groups.
#[derive(Debug)]
pub struct ListenerTls {
    all_groups: Arc<ServerConfig>,
    without_p384: Arc<ServerConfig>,
}

impl ListenerTls {
    /// Serves the certificate of `tls`.
    ///
    /// # Errors
    /// As [`PublicTls::listener_config`].
    pub fn new(tls: &Arc<PublicTls>, options: &TlsServerOptions) -> Result<Self, TlsError> {
        let all_groups = tls.listener_config(options)?;
        let mut provider = Arc::unwrap_or_clone(all_groups.crypto_provider().clone());
        provider.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
        Ok(Self { all_groups, without_p384: tls.config_with(provider, options)? })
    }

    /// The configuration for the client that sent `hello`.
    #[must_use]
    pub fn config_for(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let first_curve = hello.named_groups().unwrap_or_default().iter().find(|group| {
            matches!(group, NamedGroup::X25519 | NamedGroup::secp256r1 | NamedGroup::secp384r1)
        });
        let needs_p384 = first_curve == Some(&NamedGroup::secp384r1);
        Arc::clone(if needs_p384 { &self.all_groups } else { &self.without_p384 })
    }
}

#[cfg(test)]
mod tests {
    use rustls::client::{KeyShareSelection, KeyShareSelector};
    use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
    use rustls::crypto::{CryptoProvider, SupportedKxGroup};
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, ServerName};
    use rustls::server::Acceptor;
    use rustls::version::{TLS12, TLS13};
    use rustls::{
        ClientConfig, ClientConnection, HandshakeKind, RootCertStore, SupportedProtocolVersion,
    };

    use super::*;

    #[derive(Debug)]
    struct FirstGroup;

    impl KeyShareSelector for FirstGroup {
        fn select_key_shares(
            &self,
            _hint: Option<usize>,
            _supported: &[&'static dyn SupportedKxGroup],
        ) -> KeyShareSelection {
            KeyShareSelection::new().with(0)
        }
    }

    /// Connects a client that offers `groups`, and sends a share for the first.
    fn negotiate(
        version: &'static SupportedProtocolVersion,
        groups: &[&'static dyn SupportedKxGroup],
    ) -> (NamedGroup, HandshakeKind) {
        let tls = PublicTls::make(&["localhost".to_owned()]).unwrap();
        let mut roots = RootCertStore::empty();
        let pem = tls.made_certificate_pem().unwrap().as_bytes();
        roots.add(CertificateDer::from_pem_slice(pem).unwrap()).unwrap();
        let provider = Arc::unwrap_or_clone(crate::provider());
        let provider = CryptoProvider { kx_groups: groups.to_vec(), ..provider };
        let mut config = ClientConfig::builder_with_provider(provider.into())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.kx_selector = &FirstGroup;
        let name = ServerName::try_from("localhost").unwrap();
        let mut client = ClientConnection::new(config.into(), name).unwrap();

        let (mut hello, mut acceptor) = (Vec::new(), Acceptor::default());
        client.write_tls(&mut hello).unwrap();
        acceptor.read_tls(&mut hello.as_slice()).unwrap();
        let accepted = acceptor.accept().unwrap().unwrap();
        let listener = ListenerTls::new(&tls, &TlsServerOptions::default()).unwrap();
        let config = listener.config_for(&accepted.client_hello());
        let mut server = accepted.into_connection(config).unwrap();
        while client.is_handshaking() || server.is_handshaking() {
            let (mut there, mut back) = (Vec::new(), Vec::new());
            server.write_tls(&mut back).unwrap();
            client.read_tls(&mut back.as_slice()).unwrap();
            client.process_new_packets().unwrap();
            if client.write_tls(&mut there).unwrap() > 0 {
                server.read_tls(&mut there.as_slice()).unwrap();
                server.process_new_packets().unwrap();
            }
        }
        (server.negotiated_key_exchange_group().unwrap().name(), server.handshake_kind().unwrap())
    }

    #[test]
    fn the_share_that_a_client_sent_is_used_without_a_retry() {
        for groups in [
            &[X25519, SECP256R1, SECP384R1][..],
            &[SECP256R1, SECP384R1, X25519],
            &[SECP384R1, X25519],
            &[SECP384R1],
        ] {
            for version in [&TLS13, &TLS12] {
                assert_eq!(negotiate(version, groups), (groups[0].name(), HandshakeKind::Full));
            }
        }
    }

    #[test]
    fn the_hybrid_group_is_used_even_if_that_takes_a_retry() {
        for (groups, kind) in [
            ([X25519MLKEM768, X25519, SECP384R1], HandshakeKind::Full),
            ([X25519, SECP384R1, X25519MLKEM768], HandshakeKind::FullWithHelloRetryRequest),
            ([SECP384R1, X25519, X25519MLKEM768], HandshakeKind::FullWithHelloRetryRequest),
        ] {
            assert_eq!(negotiate(&TLS13, &groups), (NamedGroup::X25519MLKEM768, kind));
        }
    }
}
