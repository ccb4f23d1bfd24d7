//! The auth methods that can be imported.

mod approle;
#[cfg(feature = "aws")]
mod aws;
#[cfg(feature = "azure")]
mod azure;
mod cert;
#[cfg(feature = "gcp")]
mod gcp;
mod github;
mod jwt;
mod kubernetes;
mod ldap;
mod token_fields;
mod userpass;

#[cfg(test)]
mod login_tests;

use crate::Kind;

/// The importer for an auth mount's `type` in Vault.
pub(crate) fn kind(name: &str) -> Option<Kind> {
    Some(match name {
        "approle" => approle::KIND,
        #[cfg(feature = "aws")]
        "aws" => aws::KIND,
        #[cfg(feature = "azure")]
        "azure" => azure::KIND,
        "cert" => cert::KIND,
        #[cfg(feature = "gcp")]
        "gcp" => gcp::KIND,
        "github" => github::KIND,
        "jwt" | "oidc" => jwt::KIND,
        "kubernetes" => kubernetes::KIND,
        "ldap" => ldap::KIND,
        "userpass" => userpass::KIND,
        _ => return None,
    })
}
