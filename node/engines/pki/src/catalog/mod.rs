//! A mount's issuers and keys.
//!
//! Everything but the private keys is one row, so names, defaults and chains are always consistent,
//! and issuing checks one revision to know that its parsed copy is current.

pub(crate) mod chain;
pub(crate) mod deleted;
mod issuer;
mod key;
mod path;
mod record;
pub(crate) mod repair;
mod urls;

use std::sync::Arc;

use conclave_mount::{Change, Context, Storage, UndoneChanges};
use conclave_x509::Certificate;
use prost::Message;

pub(crate) use issuer::{Authority, Ca, Issuer, Link, authority_of};
pub(crate) use key::{CaKey, bound_keys};
pub(crate) use path::unknown_critical_extensions;
pub(crate) use record::{
    CRL_SIGNING, CatalogRecord, ISSUING, IssuerRecord, IssuerSettings, IssuerUpdate, KeyRecord,
    OCSP_SIGNING, READ_ONLY,
};
pub(crate) use urls::{Cluster, ClusterUpdate, Urls, UrlsUpdate};

use crate::error::{Result, ensure, invalid};
use crate::{crl, gauges};
use record::{PrivateKeyRecord, key_row};

pub(crate) const ROW: &str = "catalog";
pub(crate) const DEFAULT: &str = "default";
const BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct Catalog {
    pub(crate) record: CatalogRecord,
    pub(crate) issuers: Vec<Arc<Issuer>>,
}

impl Catalog {
    pub(crate) fn load(cx: &mut Context<'_>) -> Result<Arc<Self>> {
        let parse = |record| Ok(Self { issuers: issuer::parse_all(&record)?, record });
        Ok(cx.cached(ROW, parse)?.unwrap_or_default())
    }

    /// A copy to change and [`save`](Self::save).
    pub(crate) fn edit(cx: &mut Context<'_>) -> Result<CatalogRecord> {
        Ok(cx.load(ROW)?.unwrap_or_default())
    }

    pub(crate) fn save(cx: &mut Context<'_>, record: &CatalogRecord) -> Result<()> {
        Self::check_size(record)?;
        record.check_names()?;
        cx.store(ROW, record)?;
        gauges::start(cx)?;
        if record.keys.iter().any(|key| key.is_managed) {
            crl::published::enable(cx)?;
        }
        crl::rotate(cx)
    }

    pub(crate) fn check_size(record: &CatalogRecord) -> Result<()> {
        let fits = record.encoded_len() <= BYTES_MAX;
        ensure!(fits, "the mount's issuers and keys would exceed 1 MiB; delete unused ones");
        Ok(())
    }

    /// Finds an issuer by ID or name. An empty reference means `default`.
    pub(crate) fn issuer(&self, reference: &str) -> Result<Arc<Issuer>> {
        let reference = resolve_default(reference, &self.record.default_issuer, "issuer")?;
        let found = self.issuers.iter().find(|issuer| {
            issuer.record.id == reference || issuer.record.settings.issuer_name == reference
        });
        found
            .cloned()
            .ok_or_else(|| invalid!("unable to find PKI issuer for reference: {reference}"))
    }

    /// Finds a key by ID or name. An empty reference means `default`.
    pub(crate) fn key(&self, reference: &str) -> Result<KeyRecord> {
        let reference = resolve_default(reference, &self.record.default_key, "key")?;
        let found =
            self.record.keys.iter().find(|key| key.id == reference || key.name == reference);
        found.cloned().ok_or_else(|| invalid!("unable to find PKI key for reference: {reference}"))
    }

    pub(crate) fn parent_of(&self, certificate: &Certificate) -> Option<&Arc<Issuer>> {
        // Rotated CAs share a subject, so the key identifier saves most signature checks.
        let key_id = certificate.authority_key_id();
        let (named, others): (Vec<_>, Vec<_>) =
            self.issuers.iter().partition(|issuer| key_id.as_ref() == Some(&issuer.subject_key_id));
        named.into_iter().chain(others).find(|one| certificate.is_signed_by(&one.own.certificate))
    }

    /// The issuer that signs CRLs or OCSP responses for an authority: the default one, if it can.
    pub(crate) fn signer_for(&self, authority: Authority, usage: &str) -> Option<Arc<Issuer>> {
        let able = self.issuers.iter().filter(|issuer| {
            issuer.authority == authority
                && !issuer.key_id.is_empty()
                && issuer.record.settings.allows(usage)
        });
        able.max_by_key(|issuer| issuer.record.id == self.record.default_issuer).cloned()
    }
}

/// Reports the CA keys that a backup lacks. After the restore, nothing can revoke the certificates
/// that they have signed.
pub(crate) fn undone(storage: &mut dyn Storage, undone: &mut UndoneChanges) -> Result<()> {
    let catalog: CatalogRecord = storage.load(ROW)?.unwrap_or_default();
    for key in &catalog.keys {
        let private = storage.load::<PrivateKeyRecord>(&key_row(&key.id))?;
        if private.is_some_and(|private| private.created_ms > undone.backup_wall_ms()) {
            undone.add(Change::KeyVersions, &key.path());
        }
    }
    Ok(())
}

fn resolve_default<'a>(reference: &'a str, default: &'a str, kind: &str) -> Result<&'a str> {
    let resolved = if matches!(reference, "" | DEFAULT) { default } else { reference };
    ensure!(!resolved.is_empty(), "no default {kind} currently configured");
    Ok(resolved)
}
