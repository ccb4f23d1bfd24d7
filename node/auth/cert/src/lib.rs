//! The TLS certificate auth method.
//!
//! The listener proves only that the client holds a certificate's key. This crate decides whether a role
//! trusts that certificate. Roles and CRLs are read in the login's own transaction, so a revocation
//! applies on every node once it is acknowledged.

mod config;
mod crls;
pub mod import;
mod roles;

mod login;

mod budget;
mod chain;
mod constraints;
mod ocsp;
mod revocations;

use conclave_mount::effects::{CHANGES, CredentialKind, DELETES, LOGS_IN, SHOWS};
use conclave_mount::internal::{Claim, Coverage, NO_MANAGED_KEYS};
use conclave_mount::{Context, EngineError, Router, delete, get, list, post};

/// The most roles or CRLs that a login reads.
const NAMES_MAX: usize = 10_000;

/// The auth method of type `cert`.
pub fn auth() -> Router {
    Router::auth("cert")
        .covering(COVERAGE)
        .serving([
            post("login", "Log in with the TLS client certificate.", login::login)
                .does(LOGS_IN.on("certs/:cert_name").accepting(CredentialKind::Certificate))
                .public()
                .concurrent(),
            get("config", "Read the configuration.", config::read).does(SHOWS),
            post("config", "Update the configuration.", config::write).does(CHANGES),
            list("certs/", "List the roles.", roles::list).does(SHOWS),
            get("certs/:name", "Read a role.", roles::read)
                .does(SHOWS.user_data(&["alias_metadata"]))
                .lowercase(),
            post("certs/:name", "Create or update a role.", roles::write)
                .does(CHANGES.user_data(&["alias_metadata"])),
            delete("certs/:name", "Delete a role.", roles::delete).does(DELETES),
            list("crls/", "List the CRLs.", crls::list).does(SHOWS),
            get("crls/:name", "Read a CRL's serial numbers.", crls::read).does(SHOWS).lowercase(),
            post("crls/:name", "Store CRLs, or follow them at a URL.", crls::write).does(CHANGES),
            delete("crls/:name", "Delete a CRL.", crls::delete).does(DELETES),
        ])
        .local_job("crls/:name", crls::refresh)
        .repairs("crls/:name", crls::repair)
        .on_renew_login(login::renew)
        .with_login_role(login::role_name)
        .with_token_fields(roles::token_fields)
}

fn names(cx: &mut Context<'_>, directory: &str) -> Result<Vec<String>, EngineError> {
    let page = cx.storage().list(directory, None, NAMES_MAX)?;
    if page.more {
        return Err(EngineError::invalid(format!(
            "the mount has more than {NAMES_MAX} {directory}"
        )));
    }
    Ok(page.names)
}

/// Reports an X.509 error as a fault in `field`.
fn invalid(field: &str) -> impl Fn(conclave_x509::Error) -> EngineError {
    move |error| EngineError::invalid(format!("invalid {field}: {error}"))
}

/// Replaces `field` if the request has a value for it.
fn update<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}

#[cfg(test)]
mod tests;

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::NotApplicable("its roles and CRLs are checked only by the cluster"),
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("an auth method returns no secret"),
    pause: Claim::NotApplicable("it changes no external system"),
    password_check: Claim::NotApplicable("it keeps no credential of an external system"),
    managed_keys: NO_MANAGED_KEYS,
};
