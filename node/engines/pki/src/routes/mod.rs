//! The HTTP API, except ACME. Each file starts with its routes.

pub(crate) mod issue;
pub(crate) mod roles;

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

use crate::catalog::{Ca, ISSUING};
use crate::error::Result;

/// The CA that the path names, or else `fallback`.
pub(crate) fn issuing_ca(cx: &mut Context<'_>, fallback: &str) -> Result<Ca> {
    let reference = cx.param("issuer_ref");
    Ca::load(cx, if reference.is_empty() { fallback } else { reference }, ISSUING)
}
