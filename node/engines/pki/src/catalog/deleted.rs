//! Deleted issuers and keys. Their record in the trash is the part of the catalog that was removed.
//! Private keys stay in their rows until it is erased.

use conclave_mount::Context;
use prost::Message;

use super::record::key_row;
use super::{Catalog, CatalogRecord, chain};
use crate::error::{Result, ensure};

pub(crate) const KIND: &str = "ca";

/// Saves `remaining` as the catalog, and moves what it lacks to the trash.
pub(crate) fn save(cx: &mut Context<'_>, remaining: &CatalogRecord) -> Result<()> {
    let (mut removed, request) = (Catalog::edit(cx)?, cx.request);
    removed.issuers.retain(|issuer| remaining.issuers.iter().all(|other| other.id != issuer.id));
    removed.keys.retain(|key| remaining.keys.iter().all(|other| other.id != key.id));
    let is_empty = removed.issuers.is_empty() && removed.keys.is_empty();
    if !is_empty
        && !cx.storage().keep_deleted(KIND, &request.path, removed.encode_to_vec().into())?
    {
        erase(cx, &removed)?;
    }
    Catalog::save(cx, remaining)
}

/// Adds them to the catalog again. A default that was set since stays.
pub(crate) fn restore(cx: &mut Context<'_>, removed: CatalogRecord) -> Result<()> {
    let mut catalog = Catalog::edit(cx)?;
    for key in removed.keys {
        let is_new = catalog.keys.iter().all(|other| other.public_key != key.public_key);
        ensure!(is_new, "key {} was imported again; delete the copy first", key.id);
        if catalog.default_key.is_empty() && key.id == removed.default_key {
            catalog.default_key.clone_from(&key.id);
        }
        catalog.keys.push(key);
    }
    let ids =
        Vec::from_iter(catalog.issuers.iter().chain(&removed.issuers).map(|one| one.id.clone()));
    for mut issuer in removed.issuers {
        let is_new = catalog.issuers.iter().all(|other| other.der != issuer.der);
        ensure!(is_new, "issuer {} was imported again; delete the copy first", issuer.id);
        if catalog.default_issuer.is_empty() && issuer.id == removed.default_issuer {
            catalog.default_issuer.clone_from(&issuer.id);
        }
        issuer.settings.manual_chain.retain(|link| ids.contains(link));
        issuer.origin = None;
        catalog.issuers.push(issuer);
    }
    chain::link_new_issuers(&mut catalog)?;
    Catalog::save(cx, &catalog)
}

pub(crate) fn erase(cx: &mut Context<'_>, removed: &CatalogRecord) -> Result<()> {
    removed.keys.iter().try_for_each(|key| cx.delete(&key_row(&key.id)))
}
