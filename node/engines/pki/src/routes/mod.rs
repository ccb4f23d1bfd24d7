//! The HTTP API, except ACME. Each file starts with its routes.

pub(crate) mod issue;
pub(crate) mod roles;

mod ca_constraints;
mod ca_fields;
pub(crate) mod generate;
pub(crate) mod import;
pub(crate) mod issuers;
pub(crate) mod keys;
pub(crate) mod sign_ca;

mod conditional;
pub(crate) mod fetch;
pub(crate) mod ocsp;
pub(crate) mod revoke;
pub(crate) mod sign_crl;

pub(crate) mod config;
pub(crate) mod inventory;
pub(crate) mod tidy;

use conclave_mount::Context;

use crate::catalog::{Ca, Catalog, DEFAULT, ISSUING};
use crate::error::Result;
use crate::fields::{given, no_effect};

/// The CA that the path names, or else `fallback`.
pub(crate) fn issuing_ca(cx: &mut Context<'_>, fallback: &str) -> Result<Ca> {
    let reference = cx.param("issuer_ref");
    Ca::load(cx, if reference.is_empty() { fallback } else { reference }, ISSUING)
}

/// Warns if the request's `issuer_ref` names another issuer than the one that signs.
fn unused_issuer(cx: &mut Context<'_>, sent: &Option<String>, ca: &Ca) -> Result<Vec<String>> {
    let Some(reference) = given(sent).filter(|one| *one != DEFAULT) else { return Ok(Vec::new()) };
    let named = Catalog::load(cx)?.issuer(reference);
    let is_used = named.is_ok_and(|named| named.record.id == ca.issuer.record.id);
    Ok(no_effect([("issuer_ref", !is_used)], "the path or the role chooses the issuer"))
}
