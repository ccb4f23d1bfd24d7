//! Mutual TLS with one process. Each side trusts only the other's self-signed certificate.

use std::sync::Arc;

use rcgen::{CertifiedKey, KeyPair};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The name in both certificates.
pub(crate) const NAME: &str = "localhost";

/// The node's key and certificate for one process.
pub(crate) struct Identity(CertifiedKey<KeyPair>);

/// The plugin's certificate is a CA, which path validation would refuse as an end entity.
#[derive(Debug)]
struct Pinned {
    certificate: Vec<u8>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Identity {
    pub(crate) fn make() -> Result<Self, rcgen::Error> {
        rcgen::generate_simple_self_signed([NAME.to_owned()]).map(Self)
    }

    pub(crate) fn certificate_pem(&self) -> String {
        self.0.cert.pem()
    }

    /// Both directions of TLS with the owner of `certificate`.
    pub(crate) fn trust(&self, certificate: Vec<u8>) -> Result<(TlsConnector, TlsAcceptor), Error> {
        let provider = Arc::new(crypto::aws_lc_rs::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let pinned = Arc::new(Pinned { certificate, algorithms });
        let chain = vec![self.0.cert.der().clone()];
        let key = PrivateKeyDer::Pkcs8(self.0.signing_key.serialize_der().into());
        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(pinned.clone())
            .with_client_auth_cert(chain.clone(), key.clone_key())?;
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(pinned)
            .with_single_cert(chain, key)?;
        client.alpn_protocols = vec![b"h2".into()];
        server.alpn_protocols = vec![b"h2".into()];
        Ok((Arc::new(client).into(), Arc::new(server).into()))
    }
}

impl Pinned {
    fn check(&self, presented: &[u8]) -> Result<(), Error> {
        let is_pinned = presented == self.certificate;
        is_pinned.then_some(()).ok_or(CertificateError::UnknownIssuer.into())
    }
}

impl ServerCertVerifier for Pinned {
    fn verify_server_cert(
        &self,
        presented: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.check(presented).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Pinned {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        presented: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.check(presented).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_side_accepts_only_the_pinned_certificate() {
        let [client, server, other] = [(); 3].map(|()| Identity::make().unwrap());
        for (client_trusts, server_trusts, works) in
            [(&server, &client, true), (&other, &client, false), (&server, &other, false)]
        {
            let (connector, _) = client.trust(client_trusts.0.cert.der().to_vec()).unwrap();
            let (_, acceptor) = server.trust(server_trusts.0.cert.der().to_vec()).unwrap();
            let (near, far) = tokio::io::duplex(1 << 16);
            let connecting = connector.connect(NAME.try_into().unwrap(), near);
            assert_eq!(tokio::try_join!(connecting, acceptor.accept(far)).is_ok(), works);
        }
    }
}
