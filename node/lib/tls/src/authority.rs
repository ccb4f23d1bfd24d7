//! The cluster CA. Its key is stored behind the barrier, and every node has its certificate.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData as _, SanType,
};
use rustls::pki_types::{
    CertificateDer, CertificateSigningRequestDer, PrivatePkcs8KeyDer, UnixTime,
};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use zeroize::Zeroizing;

use crate::{SpkiPin, TlsError};

/// The CA and its key, in memory only while the node is unsealed.
pub struct ClusterCa {
    certificate: CertificateDer<'static>,
    key: Zeroizing<Vec<u8>>,
}

impl ClusterCa {
    /// Generates the CA of a new cluster.
    ///
    /// # Errors
    /// [`TlsError::Make`] if the random source or the key generator fails.
    pub fn make(cluster_id: &[u8]) -> Result<Self, TlsError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let mut params = long_lived(&format!("conclave {}", hex::encode(cluster_id)))?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
        let certificate = params.self_signed(&key)?.der().clone();
        Ok(Self { certificate, key: Zeroizing::new(key.serialize_der()) })
    }

    /// Restores the CA from [`ClusterCa::certificate_der`] and [`ClusterCa::key_der`].
    ///
    /// # Errors
    /// The key or certificate is invalid.
    pub fn from_parts(certificate: &[u8], key: Zeroizing<Vec<u8>>) -> Result<Self, TlsError> {
        let certificate = CertificateDer::from(certificate.to_vec());
        let pair = key_pair(&key)?;
        let pin = SpkiPin::of_certificate(&certificate)?;
        if pin != SpkiPin::of_spki(&pair.subject_public_key_info()) {
            return Err(TlsError::Mismatch("the authority's".to_owned()));
        }
        Ok(Self { certificate, key })
    }

    /// The certificate, in DER.
    #[must_use]
    pub fn certificate_der(&self) -> &[u8] {
        &self.certificate
    }

    /// The private key, in PKCS#8 DER. It must be stored only behind the barrier.
    #[must_use]
    pub fn key_der(&self) -> &Zeroizing<Vec<u8>> {
        &self.key
    }

    /// Issues a certificate for `node_id`. Only the key of the PKCS#10 request is used, after its
    /// signature is verified; the names in it are ignored.
    ///
    /// # Errors
    /// [`TlsError::Request`] if the request is malformed or its signature wrong.
    pub fn sign(
        &self,
        csr: &[u8],
        node_id: u64,
        node_name: &str,
        cluster_id: &[u8],
    ) -> Result<Vec<u8>, TlsError> {
        let mut request = read_request(csr)?;
        request.params = long_lived(node_name)?;
        request.params.subject_alt_names = vec![node_san(node_id, cluster_id)?];
        request.params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        request.params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let issuer = Issuer::from_ca_cert_der(&self.certificate, key_pair(&self.key)?)?;
        Ok(request.signed_by(&issuer)?.der().to_vec())
    }
}

/// Verifies a PKCS#10 request and returns the pin of its key.
///
/// # Errors
/// [`TlsError::Request`] if the request is malformed or its signature wrong.
pub fn request_pin(csr: &[u8]) -> Result<SpkiPin, TlsError> {
    Ok(SpkiPin::of_spki(&read_request(csr)?.public_key.subject_public_key_info()))
}

fn read_request(csr: &[u8]) -> Result<CertificateSigningRequestParams, TlsError> {
    if csr.len() > CSR_BYTES_MAX {
        return Err(TlsError::Request(format!("it has more than {CSR_BYTES_MAX} bytes")));
    }
    CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(csr))
        .map_err(|error| TlsError::Request(error.to_string()))
}

/// The CA certificate, which identifies nodes that the cluster has ever admitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaCertificate(CertificateDer<'static>);

impl CaCertificate {
    /// Parses a DER certificate.
    ///
    /// # Errors
    /// The certificate is invalid.
    pub fn from_der(der: &[u8]) -> Result<Self, TlsError> {
        let certificate = CertificateDer::from(der.to_vec());
        anchor_from_trusted_cert(&certificate)
            .map_err(|error| TlsError::Certificate(error.to_string()))?;
        Ok(Self(certificate))
    }

    /// The certificate, in DER.
    #[must_use]
    pub fn as_der(&self) -> &[u8] {
        &self.0
    }

    /// Verifies `certificate` and returns its node ID. The current time is ignored.
    ///
    /// # Errors
    /// [`TlsError::Foreign`] if another CA issued it or it names no node.
    pub fn node_id_of(&self, certificate: &CertificateDer<'_>) -> Result<u64, TlsError> {
        Ok(self.node_of(certificate)?.0)
    }

    /// Like [`Self::node_id_of`], but also returns the cluster ID in hex, because two clusters can
    /// share a CA after a restore.
    pub(crate) fn node_of(
        &self,
        certificate: &CertificateDer<'_>,
    ) -> Result<(u64, String), TlsError> {
        let foreign = |error: webpki::Error| TlsError::Foreign(error.to_string());
        let parsed = EndEntityCert::try_from(certificate).map_err(foreign)?;
        let anchor = anchor_from_trusted_cert(&self.0).map_err(foreign)?;
        parsed
            .verify_for_usage(
                super::provider().signature_verification_algorithms.all,
                &[anchor],
                &[],
                UnixTime::since_unix_epoch(CHECK_TIME),
                KeyUsage::client_auth(),
                None,
                None,
            )
            .map_err(foreign)?;
        parsed
            .valid_dns_names()
            .find_map(parse_node_san)
            .ok_or_else(|| TlsError::Foreign("it names no node".to_owned()))
    }
}

/// `node-<id>.<cluster id in hex>.conclave.internal`. It contains no operator-chosen name, which
/// could impersonate another node.
fn node_san(node_id: u64, cluster_id: &[u8]) -> Result<SanType, TlsError> {
    let name = format!("node-{node_id}.{}{SAN_SUFFIX}", hex::encode(cluster_id));
    Ok(SanType::DnsName(name.try_into()?))
}

fn parse_node_san(name: &str) -> Option<(u64, String)> {
    let (first, cluster) = name.strip_suffix(SAN_SUFFIX)?.split_once('.')?;
    Some((first.strip_prefix("node-")?.parse().ok()?, cluster.to_owned()))
}

/// Parameters for a certificate that is effectively always valid.
pub(crate) fn long_lived(common_name: &str) -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = rcgen::date_time_ymd(2020, 1, 1);
    params.not_after = rcgen::date_time_ymd(2120, 1, 1);
    Ok(params)
}

pub(crate) fn key_pair(pkcs8: &[u8]) -> Result<KeyPair, TlsError> {
    KeyPair::try_from(&PrivatePkcs8KeyDer::from(pkcs8))
        .map_err(|_| TlsError::Mismatch("a private key cannot be read".to_owned()))
}

const SAN_SUFFIX: &str = ".conclave.internal";
/// The fixed time at which certificates are verified: 2026-01-01, within the validity that
/// [`long_lived`] sets.
const CHECK_TIME: Duration = Duration::from_secs(1_767_225_600);
const CSR_BYTES_MAX: usize = 4096;
