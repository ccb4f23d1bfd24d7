//! Certificates and revocations in bulk.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_mount::{Context, EngineError};
use conclave_x509::{Certificate, Serial};

use crate::catalog::{Authority, Catalog, DEFAULT, Issuer};
use crate::fields::TIME_MAX;
use crate::store::revocations::{self, Revocation, Shard};
use crate::store::{Stored, expiry};

/// Finds the issuers of certificates, and collects revocations so that each row is written once.
///
/// A certificate whose issuer was deleted belongs to the default issuer, whose CRL lists it.
pub struct Inventory {
    catalog: Arc<Catalog>,
    revocations: BTreeMap<Serial, Revocation>,
}

/// A certificate that is ready to be stored.
pub struct StoredCertificate {
    stored: Stored,
    is_revoked: bool,
}

/// The revocations that share a row.
pub struct RevocationRow {
    row: String,
    shard: Shard,
}

impl Inventory {
    /// Starts with the mount's issuers and no revocations.
    ///
    /// # Errors
    /// As a read.
    pub fn new(cx: &mut Context<'_>) -> Result<Self, EngineError> {
        Ok(Self { catalog: Catalog::load(cx)?, revocations: BTreeMap::new() })
    }

    /// Whether an issuer of the mount signed `certificate`.
    pub fn has_issuer_of(&self, certificate: &Certificate) -> bool {
        self.issuer_of(certificate).is_some()
    }

    /// Whether a revocation of this serial number was added.
    pub fn is_revoked(&self, serial: &Serial) -> bool {
        self.revocations.contains_key(serial)
    }

    /// Adds a revocation. One of the mount's own issuers is listed only by its parent.
    pub fn revoke(&mut self, certificate: &Certificate, revoked_ms: u64) {
        let issuers = &self.catalog.issuers;
        let own = issuers.iter().find(|issuer| issuer.own.certificate.der == certificate.der);
        if own.is_none_or(|own| !own.own.is_root && self.has_issuer_of(certificate)) {
            let authority = self.authority(self.issuer_of(certificate));
            self.add(&certificate.serial, authority, revoked_ms, certificate.not_after);
        }
    }

    /// Adds the revocation of a certificate that cannot be parsed. Tidy never deletes it.
    pub fn revoke_serial(&mut self, serial: &Serial, issuer_id: &str, revoked_ms: u64) {
        let authority = self.authority(self.catalog.issuer(issuer_id).ok().as_deref());
        self.add(serial, authority, revoked_ms, TIME_MAX);
    }

    /// Adds the revocations of the mount's revoked issuers.
    pub fn revoke_issuers(&mut self) {
        let catalog = self.catalog.clone();
        for issuer in catalog.issuers.iter().filter(|issuer| issuer.record.revoked_ms != 0) {
            self.revoke(&issuer.own.certificate, issuer.record.revoked_ms);
        }
    }

    /// Prepares a certificate, after its revocation if it has one. `account` is the ID of the ACME
    /// account that ordered it, or empty.
    pub fn certificate(&self, certificate: Certificate, account: &str) -> StoredCertificate {
        let authority = self.authority(self.issuer_of(&certificate));
        let is_revoked = self.is_revoked(&certificate.serial);
        let stored = Stored { account: account.into(), ..Stored::new(certificate, authority) };
        StoredCertificate { stored, is_revoked }
    }

    /// The rows of all revocations.
    pub fn into_rows(self) -> impl Iterator<Item = RevocationRow> {
        let mut shards = BTreeMap::<String, Shard>::new();
        for (serial, revocation) in self.revocations {
            shards.entry(revocations::row(&serial)).or_default().entries.push(revocation);
        }
        shards.into_iter().map(|(row, shard)| RevocationRow { row, shard })
    }

    /// Generation 0 puts the revocation on the next full CRL.
    fn add(&mut self, serial: &Serial, authority: Authority, revoked_ms: u64, not_after: u64) {
        let bytes = serial.as_bytes().to_vec();
        let entry = Revocation { serial: bytes, authority, revoked_ms, not_after, generation: 0 };
        self.revocations.entry(serial.clone()).or_insert(entry);
    }

    /// The certificates are trusted, so a matching name and key identifier save the signature check.
    fn issuer_of(&self, certificate: &Certificate) -> Option<&Issuer> {
        let key_id = certificate.authority_key_id();
        let issuers = || self.catalog.issuers.iter().map(Arc::as_ref);
        let is_named = |issuer: &&Issuer| {
            key_id.as_ref() == Some(&issuer.subject_key_id)
                && certificate.issuer.matches(&issuer.own.certificate.subject)
        };
        let is_signer =
            |issuer: &&Issuer| certificate.check_signature(&issuer.own.certificate) == Some(true);
        issuers().find(is_named).or_else(|| issuers().find(is_signer))
    }

    fn authority(&self, issuer: Option<&Issuer>) -> Authority {
        let default = || self.catalog.issuer(DEFAULT).map_or(0, |issuer| issuer.authority);
        issuer.map_or_else(default, |issuer| issuer.authority)
    }
}

impl StoredCertificate {
    /// Stores the certificate and its entry in the expiry index.
    ///
    /// # Errors
    /// As a write.
    pub fn store(&self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        self.stored.clone().save(cx)?;
        if self.is_revoked { expiry::mark_revoked(cx, &self.stored.certificate) } else { Ok(()) }
    }
}

impl RevocationRow {
    /// Stores the row. The mount must have served no CRL yet.
    ///
    /// # Errors
    /// The row has too many revocations.
    pub fn store(&self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        cx.store(&self.row, &self.shard)
    }
}
