//! The dates, names and fingerprint of a certificate.

use std::net::IpAddr;

use ring::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::extensions::GeneralName;

use crate::{CertificateSource, TlsError, dev};

/// Describes a certificate. Nothing in it has been verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The SHA-256 of the DER encoding, in lower-case hex.
    pub fingerprint: String,
    /// The host names and IP addresses among its subject alternative names.
    pub names: Vec<String>,
    /// The start of its validity, in Unix seconds.
    pub not_before: u64,
    /// The end of its validity, in Unix seconds.
    pub not_after: u64,
    /// The certificate itself.
    pub pem: String,
    pub(crate) is_self_issued: bool,
    /// The permitted DNS subtrees of its name constraints.
    pub(crate) domains: Vec<String>,
}

impl CertificateInfo {
    /// Describes the first certificate in `pem`.
    ///
    /// # Errors
    /// There is none, or it is malformed.
    pub fn from_pem(pem: &[u8]) -> Result<Self, TlsError> {
        let info = CertificateDer::from_pem_slice(pem).ok().and_then(|der| Self::from_der(&der));
        info.ok_or_else(|| TlsError::Configuration("no valid PEM certificate was found".into()))
    }

    pub(crate) fn from_der(der: &[u8]) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let names = parsed.subject_alternative_name().ok().flatten();
        let names = names.iter().flat_map(|names| &names.value.general_names);
        let constraints = parsed.name_constraints().ok().flatten();
        let subtrees = constraints.iter().flat_map(|it| &it.value.permitted_subtrees).flatten();
        Some(Self {
            fingerprint: hex::encode(digest(&SHA256, der)),
            names: names.filter_map(host_of).collect(),
            not_before: parsed.validity().not_before.timestamp().try_into().unwrap_or(0),
            not_after: parsed.validity().not_after.timestamp().try_into().unwrap_or(0),
            pem: dev::certificate_pem(der),
            is_self_issued: parsed.subject().as_raw() == parsed.issuer().as_raw(),
            domains: subtrees.filter_map(|subtree| host_of(&subtree.base)).collect(),
        })
    }

    /// Whether this server certificate names `host`. A wildcard matches one label.
    #[must_use]
    pub fn covers(&self, host: &str) -> bool {
        let Some(host) = canonical_host(host) else { return false };
        let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        self.names.contains(&host) || wildcard.is_some_and(|name| self.names.contains(&name))
    }

    /// Whether this [`ApiCa`](crate::ApiCa) certificate may issue for `host`.
    #[must_use]
    pub fn permits(&self, host: &str) -> bool {
        let Some(host) = canonical_host(host) else { return false };
        let contains = |domain: &String| *domain == host || host.ends_with(&format!(".{domain}"));
        is_address(&host) || self.domains.is_empty() || self.domains.iter().any(contains)
    }

    /// Whether less than 30 days, and less than a quarter of the lifetime, remain at `now_s`. ACME
    /// clients renew when a third remains. A file may never be renewed, so its last day and a half
    /// always count.
    fn is_expiring(&self, source: CertificateSource, now_s: u64) -> bool {
        let lifetime_s = self.not_after.saturating_sub(self.not_before);
        let least_s = if source == CertificateSource::Files { DAY_S * 3 / 2 } else { 0 };
        self.not_after.saturating_sub(now_s) <= (lifetime_s / 4).clamp(least_s, 30 * DAY_S)
    }

    pub(crate) fn is_valid(&self, now_s: u64) -> bool {
        (self.not_before..=self.not_after).contains(&now_s)
    }

    /// Describes an invalid or expiring certificate, which the message calls `subject`.
    pub(crate) fn date_warning(
        &self,
        subject: &str,
        source: CertificateSource,
        now_s: u64,
    ) -> Option<String> {
        let time = |unix_s: u64| conclave_duration::rfc3339(unix_s.saturating_mul(1000));
        if now_s < self.not_before {
            return Some(format!("{subject} is not valid before {}", time(self.not_before)));
        }
        let when = match self.not_after.checked_sub(now_s).map(|left_s| left_s.div_ceil(DAY_S)) {
            _ if !self.is_expiring(source, now_s) => return None,
            None => "expired".to_owned(),
            Some(0 | 1) => "expires within a day,".to_owned(),
            Some(days) => format!("expires within {days} days,"),
        };
        Some(format!("{subject} {when} at {}", time(self.not_after)))
    }
}

/// An IP address or host name as certificates spell it. `None` if `text` is neither.
#[must_use]
pub fn canonical_host(text: &str) -> Option<String> {
    if let Ok(address) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Some(address.to_canonical().to_string());
    }
    rustls::pki_types::DnsName::try_from(text).ok()?;
    Some(text.trim_end_matches('.').to_ascii_lowercase())
}

/// Like [`canonical_host`], but `None` for an IP address.
#[must_use]
pub fn canonical_domain(text: &str) -> Option<String> {
    canonical_host(text).filter(|host| !is_address(host))
}

fn is_address(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok()
}

fn host_of(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            Some(address.ok()?.to_string())
        }
        _ => None,
    }
}

const DAY_S: u64 = 24 * 3600;
