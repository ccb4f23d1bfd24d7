//! Stores another system's CA in an empty mount, with its identifiers and times.
//!
//! Keys and issuers come first, then [`finish_catalog`], then the [`Inventory`]. Everything that is
//! not here can be written through the API.

mod inventory;

use conclave_mount::{Context, EngineError};
use conclave_x509::{Certificate, PrivateKey};

pub use crate::acme::import::{AcmeAccount, acme_binding, acme_config};
pub use inventory::{Inventory, RevocationRow, StoredCertificate};

use crate::catalog::{CaKey, Catalog, ISSUING, IssuerSettings, IssuerUpdate, chain};
use crate::crl;
use crate::error::Cause;

/// Adds a key. Returns its ID, which differs from `id` if the mount already has the key.
///
/// # Errors
/// The name is invalid or taken, or the catalog is full.
pub fn key(
    cx: &mut Context<'_>,
    id: &str,
    name: &str,
    key: &PrivateKey,
) -> Result<String, EngineError> {
    let mut catalog = Catalog::edit(cx)?;
    let copy = PrivateKey::from_der(&key.pkcs8().internal()?).internal()?;
    let record = catalog.add_key_as(cx, id, &CaKey::Software(copy.into()), name)?;
    Catalog::save(cx, &catalog).map(|()| record.id)
}

/// Adds an issuer, with the settings in the body of the context's request. `revoked_ms` is 0 unless
/// it is revoked. Returns its ID, which differs from `id` if the mount already has the certificate.
///
/// # Errors
/// The name is invalid or taken, or the catalog is full.
pub fn issuer(
    cx: &mut Context<'_>,
    id: &str,
    certificate: &Certificate,
    revoked_ms: u64,
) -> Result<String, EngineError> {
    let mut catalog = Catalog::edit(cx)?;
    if let Some(existing) = catalog.issuers.iter().find(|issuer| issuer.der == certificate.der) {
        return Ok(existing.id.clone());
    }
    let mut settings = cx.request.parse::<IssuerUpdate>()?.apply(IssuerSettings::initial());
    settings.usage.retain(|usage| usage != ISSUING || revoked_ms == 0);
    catalog.add_issuer(id, certificate, settings);
    if let Some(added) = catalog.issuers.last_mut() {
        added.revoked_ms = revoked_ms;
    }
    Catalog::save(cx, &catalog).map(|()| id.into())
}

/// Sets the defaults. One whose ID is not in the mount stays unset, so that no other CA signs in
/// its place.
///
/// # Errors
/// As a write.
pub fn defaults(
    cx: &mut Context<'_>,
    issuer_id: &str,
    key_id: &str,
    follow_latest_issuer: bool,
) -> Result<(), EngineError> {
    let mut catalog = Catalog::edit(cx)?;
    let issuer = catalog.issuers.iter().map(|issuer| &issuer.id).find(|id| *id == issuer_id);
    catalog.default_issuer = issuer.cloned().unwrap_or_default();
    let key = catalog.keys.iter().map(|key| &key.id).find(|id| *id == key_id);
    catalog.default_key = key.cloned().unwrap_or_default();
    catalog.default_follows_latest_issuer = follow_latest_issuer;
    Catalog::save(cx, &catalog)
}

/// Builds the chains, after the last issuer was added.
///
/// # Errors
/// A chain is too long, or too many issuers are alike.
pub fn finish_catalog(cx: &mut Context<'_>) -> Result<(), EngineError> {
    let mut catalog = Catalog::edit(cx)?;
    chain::link_new_issuers(&mut catalog)?;
    Catalog::save(cx, &catalog)
}

/// Makes the numbers of all later CRLs greater than `number`.
///
/// # Errors
/// As a write.
pub fn skip_crl_numbers(cx: &mut Context<'_>, number: u64) -> Result<(), EngineError> {
    let mut state = crl::State::load(cx)?;
    state.generation = state.generation.max(number / crl::NUMBERS_PER_GENERATION);
    state.save(cx)
}
