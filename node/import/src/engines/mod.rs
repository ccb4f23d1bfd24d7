//! The secrets engines that can be imported.

#[cfg(feature = "aws")]
mod aws;
#[cfg(feature = "azure")]
pub(crate) mod azure;
#[cfg(feature = "database")]
mod database;
#[cfg(feature = "gcp")]
mod gcp;
mod kubernetes;
mod kv;
pub(crate) mod ldap;
mod managed_keys;
mod pki;
mod ssh;
mod totp;
mod transit;

use crate::Kind;

/// The importer for a mount's `type` in Vault.
pub(crate) fn kind(name: &str) -> Option<Kind> {
    Some(match name {
        #[cfg(feature = "aws")]
        "aws" => aws::KIND,
        #[cfg(feature = "azure")]
        "azure" => azure::KIND,
        #[cfg(feature = "database")]
        "database" => database::KIND,
        #[cfg(feature = "gcp")]
        "gcp" => gcp::KIND,
        "kubernetes" => kubernetes::KIND,
        "kv" | "generic" => kv::KIND,
        "ldap" | "openldap" => ldap::KIND,
        "pki" => pki::KIND,
        "ssh" => ssh::KIND,
        "totp" => totp::KIND,
        "transit" => transit::KIND,
        _ => return None,
    })
}
