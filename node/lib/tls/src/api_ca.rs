//! The CA of the API certificates. It is separate from the CA of the peers, because people add it
//! to their browsers: it may issue only TLS server certificates, and only for certain domains.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, NameConstraints, PKCS_ECDSA_P256_SHA256,
};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use zeroize::Zeroizing;

use crate::{CertificateInfo, TlsError, authority, canonical_domain, dev};

/// The CA and its key. Its stored form is the PEM certificate, then the PEM key in PKCS#8.
pub struct ApiCa {
    certificate: CertificateInfo,
    stored: Zeroizing<Vec<u8>>,
}

impl ApiCa {
    /// Generates a CA that may issue for any IP address, and for `hosts`, `domains` and their
    /// subdomains. Without `domains`, the parent domains of `hosts` and the domains of private
    /// networks leave room for further nodes.
    ///
    /// # Errors
    /// [`TlsError::Make`] if the key generator fails.
    pub fn make(hosts: &[String], domains: &[String]) -> Result<Self, TlsError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let params = ca_params(&key, permitted_domains(hosts, domains))?;
        Self::from_stored(with_key(&params.self_signed(&key)?.pem(), &key))
    }

    /// Restores the CA from [`Self::stored`].
    ///
    /// # Errors
    /// The certificate is invalid.
    pub fn from_stored(stored: Zeroizing<Vec<u8>>) -> Result<Self, TlsError> {
        Ok(Self { certificate: CertificateInfo::from_pem(&stored)?, stored })
    }

    /// The certificate and the key. **Store them only behind the barrier.**
    #[must_use]
    pub fn stored(&self) -> &Zeroizing<Vec<u8>> {
        &self.stored
    }

    /// The CA certificate.
    #[must_use]
    pub fn certificate(&self) -> &CertificateInfo {
        &self.certificate
    }

    /// The domains for which it may issue.
    pub(crate) fn domains(&self) -> &[String] {
        &self.certificate.domains
    }

    /// Issues a second certificate for the name and the key of `successor`, in PEM.
    pub(crate) fn cross_sign(&self, successor: &Self) -> Result<String, TlsError> {
        let key = successor.key()?;
        let mut params = ca_params(&key, successor.domains().iter().cloned())?;
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(&key, &self.issuer()?)?.pem())
    }

    /// Issues a certificate for a new key. Returns it, `cross_signed`, the CA certificate and that
    /// key, in PEM.
    pub(crate) fn issue(
        &self,
        names: &[String],
        validity_s: &RangeInclusive<u64>,
        cross_signed: &str,
    ) -> Result<Zeroizing<Vec<u8>>, TlsError> {
        let time = |unix_s: u64| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(unix_s);
        let mut params = dev::server_params(names)?;
        (params.not_before, params.not_after) =
            (time(*validity_s.start()), time(*validity_s.end()));
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let leaf = params.signed_by(&key, &self.issuer()?)?.pem();
        Ok(with_key(&(leaf + cross_signed + &self.certificate.pem), &key))
    }

    fn issuer(&self) -> Result<Issuer<'static, KeyPair>, TlsError> {
        Ok(Issuer::from_ca_cert_pem(&self.certificate.pem, self.key()?)?)
    }

    fn key(&self) -> Result<KeyPair, TlsError> {
        let key = PrivatePkcs8KeyDer::from_pem_slice(&self.stored).map(Zeroizing::new);
        let key = key.map_err(|_| TlsError::Make("the CA has no key".into()))?;
        authority::key_pair(key.secret_pkcs8_der())
    }
}

fn ca_params(
    key: &KeyPair,
    domains: impl IntoIterator<Item = String>,
) -> Result<CertificateParams, TlsError> {
    // Trust stores find a CA by its subject, so each has its own.
    let id = hex::encode(&key.public_key_raw()[1..5]);
    let mut params = authority::long_lived(&format!("Conclave API CA {id}"))?;
    // The one intermediate is its successor, during a replacement.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.name_constraints = Some(NameConstraints {
        permitted_subtrees: domains.into_iter().map(GeneralSubtree::DnsName).collect(),
        excluded_subtrees: Vec::new(),
    });
    Ok(params)
}

fn permitted_domains(hosts: &[String], domains: &[String]) -> BTreeSet<String> {
    let given = hosts.iter().chain(domains).map(String::as_str).chain(["localhost"]);
    let given = given.filter_map(canonical_domain);
    if !domains.is_empty() {
        return given.collect();
    }
    let widen = |host: String| match host.split_once('.') {
        Some((_, parent)) if parent.contains('.') => parent.to_owned(),
        _ => host,
    };
    given.map(widen).chain(PRIVATE_DOMAINS.map(str::to_owned)).collect()
}

fn with_key(certificates: &str, key: &KeyPair) -> Zeroizing<Vec<u8>> {
    let key = Zeroizing::new(key.serialize_pem());
    Zeroizing::new([certificates.as_bytes(), key.as_bytes()].concat())
}

const PRIVATE_DOMAINS: [&str; 4] = ["home.arpa", "internal", "lan", "local"];
