//! The TLS configuration of a client, and its checks of the server.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::SingleCertAndKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, SignatureScheme,
    SupportedProtocolVersion,
};

use crate::certificate::{check_key_size, has_signed, parse};
use crate::{Error, Identity, Trust, chain, names};

/// A client's TLS settings. The default verifies the server fully, against the system's roots.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ClientTls {
    /// The certificates that vouch for the server.
    pub trust: Trust,
    /// Which checks the server's certificate must pass.
    pub verification: Verification,
    /// The name to verify instead of the one that the connection is opened with.
    pub server_name: Option<ServerName<'static>>,
    /// The client's own certificate.
    pub identity: Option<Identity>,
}

/// Which checks a server's certificate must pass. The server always proves that it has the key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verification {
    /// It is trusted, and valid for the server's name.
    #[default]
    Full,
    /// It is trusted, for any name.
    Chain,
    /// None. **An attacker on the network can then read and change the traffic.**
    Off,
}

impl ClientTls {
    /// Builds a rustls configuration for these protocol versions, without ALPN.
    ///
    /// # Errors
    /// [`Error::NoVersion`] if `versions` is empty.
    pub fn into_config(
        self,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<ClientConfig, Error> {
        let Self { trust, verification, server_name, identity } = self;
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let verifier = Verifier { trust, verification, server_name, algorithms };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(|_| Error::NoVersion)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        Ok(match identity {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.0))),
            None => builder.with_no_client_auth(),
        })
    }
}

#[derive(Debug)]
struct Verifier {
    trust: Trust,
    verification: Verification,
    server_name: Option<ServerName<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let name = match self.verification {
            Verification::Full => Some(self.server_name.as_ref().unwrap_or(server_name)),
            Verification::Chain => None,
            Verification::Off => return Ok(ServerCertVerified::assertion()),
        };
        let verified = chain::verify(parse(end_entity)?, intermediates, &self.trust, now)?;
        if let Some(name) = name {
            names::verify_host(verified.leaf(), name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let certificate = parse(certificate)?;
        // In TLS 1.2, a scheme does not specify the curve.
        let schemes = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| algorithms.iter());
        if algorithms.any(|one| has_signed(&certificate, *one, message, signed.signature())) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        check_key_size(&certificate)?;
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let certificate = parse(certificate)?;
        check_key_size(&certificate)?;
        let key = certificate.public_key().into();
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
