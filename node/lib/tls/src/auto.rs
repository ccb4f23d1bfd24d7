//! An API certificate that the node issues and renews by itself.
//!
//! Only an unsealed node can read the cluster's [`ApiCa`]. It renews early and saves the result, so
//! that it can start sealed or without a quorum for most of a certificate's lifetime. A node with
//! neither the CA nor an unexpired certificate uses a temporary CA, whose key stays in memory.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use conclave_system::files;
use zeroize::Zeroizing;

use crate::served::Served;
use crate::{ApiCa, CertificateSource, PublicTls, TlsError, read_optional};

/// The settings of an [`AutoCertificate`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AutoTls {
    /// The indexes of the listeners that use the certificate.
    pub listeners: Vec<usize>,
    /// The [canonical](crate::canonical_host) names to certify, starting with the advertised one.
    pub names: Vec<String>,
    /// The name constraints of a new CA; see [`ApiCa::make`].
    pub domains: Vec<String>,
    /// The lifetime of a certificate.
    pub ttl: Duration,
}

impl Default for AutoTls {
    fn default() -> Self {
        Self { listeners: Vec::new(), names: Vec::new(), domains: Vec::new(), ttl: TTL_DEFAULT }
    }
}

/// The CAs that are in use together while one replaces the other. The default has none.
#[derive(Debug, Clone, Default)]
pub struct Overlap {
    /// Both CA certificates, in PEM.
    pub certificates: Vec<String>,
    /// The new CA's certificate from the old CA, in PEM, once the new one issues. It is part of the
    /// served chain.
    pub cross_signed: String,
}

/// The file with the CA certificate that currently verifies a node with `tls_auto`. While the CA is
/// being replaced, the other one follows it.
#[must_use]
pub fn api_ca_file(data_directory: &Path) -> PathBuf {
    data_directory.join("tls/api-ca.crt")
}

/// Keeps the certificate of a [`PublicTls`] valid.
pub struct AutoCertificate {
    settings: AutoTls,
    data_directory: PathBuf,
    /// Further hosts that a temporary CA permits.
    peers: Vec<String>,
    tls: Arc<PublicTls>,
    temporary_ca: Option<ApiCa>,
    /// A certificate from the cluster's CA, and its key, until they are saved.
    unsaved: Option<Zeroizing<Vec<u8>>>,
    /// `None` until the node has read the cluster's state.
    pub(crate) overlap: Option<Overlap>,
}

impl AutoCertificate {
    /// Starts with the saved certificate, or with a temporary one if that is missing or damaged.
    /// Call [`Self::refresh`] next.
    ///
    /// # Errors
    /// The saved file cannot be read, or no key can be generated.
    pub fn open(
        settings: AutoTls,
        data_directory: &Path,
        peers: Vec<String>,
        now_s: u64,
    ) -> Result<Self, TlsError> {
        let saved = read_optional(&data_directory.join(SAVED_FILE))?;
        let saved = saved.and_then(|pem| parse(&pem, CertificateSource::Auto).ok());
        let (served, temporary_ca) = if let Some(served) = saved {
            (served, None)
        } else {
            let ca = settings.make_ca(&peers)?;
            (parse(&settings.issue(&ca, "", now_s)?, CertificateSource::Temporary)?, Some(ca))
        };
        let (tls, data_directory) = (PublicTls::serving(served, None), data_directory.to_owned());
        Ok(Self {
            settings,
            data_directory,
            peers,
            tls,
            temporary_ca,
            unsaved: None,
            overlap: None,
        })
    }

    /// The certificate for the listeners.
    #[must_use]
    pub fn tls(&self) -> Arc<PublicTls> {
        self.tls.clone()
    }

    /// A CA for a cluster that has none, and whose members are `hosts`. It is the temporary one if
    /// possible, so that clients which already trust that keep working.
    ///
    /// # Errors
    /// [`TlsError::Make`] if the key generator fails.
    pub fn propose_ca(&self, hosts: &[String]) -> Result<ApiCa, TlsError> {
        match &self.temporary_ca {
            Some(ca) if hosts.iter().all(|host| ca.certificate().permits(host)) => {
                ApiCa::from_stored(ca.stored().clone())
            }
            _ => self.settings.make_ca(&[hosts, &self.peers].concat()),
        }
    }

    /// Renews the certificate if it is due. `ca` is the cluster's, if the node can read it.
    ///
    /// # Errors
    /// Signing or saving failed. A certificate that cannot be saved is served anyway, and the next
    /// call saves it.
    pub fn refresh(&mut self, ca: Option<&ApiCa>, now_s: u64) -> Result<(), TlsError> {
        match ca {
            Some(ca) => self.follow(ca, now_s)?,
            None => self.fall_back(now_s)?,
        }
        self.save()
    }

    fn follow(&mut self, ca: &ApiCa, now_s: u64) -> Result<(), TlsError> {
        let (names, served) = (&self.settings.names, self.tls.served());
        let is_forbidden = |name: &String| !ca.certificate().permits(name);
        self.tls.set_obstacle(names.iter().any(is_forbidden).then_some(FORBIDDEN_NAME));
        let is_temporary = served.source == CertificateSource::Temporary;
        // A backup from another domain must not take away the certificate that clients rely on.
        let is_irreplaceable = served.leaf().is_valid(now_s)
            && names.first().is_some_and(|host| is_forbidden(host) && served.leaf().covers(host));
        let cross_signed = self.overlap.as_ref().map_or("", |it| &it.cross_signed);
        let is_due = self.settings.is_due(&served, ca, now_s)
            || (served.chain.len() > 2) == cross_signed.is_empty();
        if is_temporary || (!is_irreplaceable && is_due) {
            let pem = self.settings.issue(ca, cross_signed, now_s)?;
            self.tls.install(parse(&pem, CertificateSource::Auto)?);
            (self.unsaved, self.temporary_ca) = (Some(pem), None);
            let (names, ca_fingerprint) = (self.tls.leaf().names, &ca.certificate().fingerprint);
            tracing::info!(?names, %ca_fingerprint, "issued a TLS certificate");
        }
        Ok(())
    }

    fn fall_back(&mut self, now_s: u64) -> Result<(), TlsError> {
        let served = self.tls.served();
        if self.temporary_ca.is_none() && now_s > served.leaf().not_after {
            self.temporary_ca = Some(self.settings.make_ca(&self.peers)?);
        }
        if let Some(ca) = &self.temporary_ca
            && self.settings.is_due(&served, ca, now_s)
        {
            let pem = self.settings.issue(ca, "", now_s)?;
            self.tls.install(parse(&pem, CertificateSource::Temporary)?);
        }
        Ok(())
    }

    fn save(&mut self) -> Result<(), TlsError> {
        if let Some(pem) = &self.unsaved {
            let path = self.data_directory.join(SAVED_FILE);
            files::replace(&path, pem).map_err(TlsError::of_file(&path))?;
            self.unsaved = None;
        }
        let (path, bundle) = (api_ca_file(&self.data_directory), self.bundle());
        // A node that starts sealed keeps the second CA that it saved before.
        let is_current = |saved: Vec<u8>| match self.overlap {
            Some(_) => saved == bundle.as_bytes(),
            None => saved.starts_with(bundle.as_bytes()),
        };
        if bundle.is_empty() || std::fs::read(&path).is_ok_and(is_current) {
            return Ok(());
        }
        files::replace(&path, bundle.as_bytes()).map_err(TlsError::of_file(&path))
    }

    /// The CA of the served certificate, followed by the others of the overlap.
    pub(crate) fn bundle(&self) -> String {
        let own = self.tls.ca().map(|ca| ca.pem).unwrap_or_default();
        let all = self.overlap.iter().flat_map(|it| &it.certificates);
        let others = String::from_iter(all.filter(|pem| **pem != own).map(String::as_str));
        own + &others
    }
}

impl AutoTls {
    fn make_ca(&self, peers: &[String]) -> Result<ApiCa, TlsError> {
        ApiCa::make(&[&self.names, peers].concat(), &self.domains)
    }

    fn issue(
        &self,
        ca: &ApiCa,
        cross_signed: &str,
        now_s: u64,
    ) -> Result<Zeroizing<Vec<u8>>, TlsError> {
        let ttl_s = self.ttl.as_secs();
        let start_s = now_s.saturating_sub(CLOCK_SKEW_S.min(ttl_s));
        ca.issue(&self.names_under(ca), &(start_s..=now_s + ttl_s), cross_signed)
    }

    /// More than `ttl` remains after the clock was set back, or `ttl` was shortened.
    fn is_due(&self, served: &Served, ca: &ApiCa, now_s: u64) -> bool {
        let (leaf, ttl_s) = (served.leaf(), self.ttl.as_secs());
        let fresh_s = ttl_s - ttl_s / RENEWALS_PER_TTL..=ttl_s;
        !fresh_s.contains(&leaf.not_after.saturating_sub(now_s))
            || served.ca() != Some(ca.certificate())
            || leaf.names != self.names_under(ca)
    }

    /// One name outside the constraints would make the whole certificate invalid.
    fn names_under(&self, ca: &ApiCa) -> Vec<String> {
        self.names.iter().filter(|name| ca.certificate().permits(name)).cloned().collect()
    }
}

fn parse(pem: &[u8], source: CertificateSource) -> Result<Served, TlsError> {
    Served::parse(pem, pem, source).map_err(|what| TlsError::Make(what.to_owned()))
}

/// The certificate, the CA certificate and the certificate's key.
const SAVED_FILE: &str = "tls/api.pem";
const TTL_DEFAULT: Duration = Duration::from_secs(365 * 24 * 3600);
const RENEWALS_PER_TTL: u64 = 12;
/// How far a client's clock may be behind.
const CLOCK_SKEW_S: u64 = 24 * 3600;
const FORBIDDEN_NAME: &str = "the cluster's CA may not issue a TLS certificate for a name in this \
    node's `api_addr` or `tls_auto_names`; use an IP address, or replace the CA with \
    `sys/rotate/tls-ca`";
