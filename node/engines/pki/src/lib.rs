//! The PKI secrets engine: a certificate authority with CRLs, OCSP and an ACME server.
//!
//! | Rows | Content | Module |
//! |---|---|---|
//! | `catalog`, `keys/` | Issuers, URLs, and private or managed keys | `catalog` |
//! | `roles/` | Roles | `role` |
//! | `certs/`, `expiry/`, `revoked/` | Certificates and revocations | `store` |
//! | `crl`, `published/` | CRL settings, and the CRLs of managed keys | `crl` |
//! | `tidy/` | The schedule and the last run | `tidy` |
//! | `acme/` | Accounts, orders and spent nonces | `acme` |
//!
//! Nodes hold nothing but caches, so any node can take any request. Times are Unix seconds of the
//! wall clock, unless a name ends in `_ms`.

pub mod import;
mod routes;

mod catalog;
mod issuance;
mod role;
mod store;

mod acme;
mod crl;
mod gauges;
mod repair;
mod tidy;
mod trash;

mod error;
mod fields;
mod settings;
mod syntax;

use conclave_mount::internal::{Claim, Coverage, Facts, LostMount, SettingsRow};
use conclave_mount::{Operation, Router};

/// The `pki` engine.
pub fn engine() -> Router {
    Router::secrets("pki")
        .covering(COVERAGE)
        .with_facts(Facts {
            lists_certificates: true,
            settings_rows: SETTINGS_ROWS,
            lost_mount: LOST_MOUNT,
            ..Facts::default()
        })
        .serving(routes::issue::routes())
        .serving(routes::ocsp::routes())
        .serving(routes::revoke::routes())
        .serving(routes::fetch::routes())
        .serving(routes::inventory::routes())
        .serving(routes::roles::routes())
        .serving(routes::generate::routes())
        .serving(routes::sign_ca::routes())
        .serving(routes::sign_crl::routes())
        .serving(routes::import::routes())
        .serving(routes::issuers::routes())
        .serving(routes::keys::routes())
        .serving(routes::config::routes())
        .serving(routes::tidy::routes())
        .serving(acme::routes())
        .repairs("repaired/:name", |_, lost| {
            lost.ignore();
            Ok(())
        })
        .repairs(catalog::ROW, catalog::repair::catalog)
        .repairs("keys/:id", |_, lost| {
            lost.ignore();
            Ok(())
        })
        .with_trash(&trash::Deleted)
        .on_local_revoke(routes::revoke::lease)
        .with_credential(|lease| Some(routes::revoke::serial_of(lease)))
        .with_undone_changes(catalog::undone)
        .with_undone_changes(store::revocations::undone)
        .repairs("*row", repair::row)
        .local_job(crl::JOB, crl::job)
        .local_job(crl::published::JOB, crl::published::job)
        .local_job(gauges::JOB, gauges::job)
        .local_job(tidy::STEP_JOB, tidy::step)
        .local_job(tidy::AUTO_JOB, tidy::start_scheduled)
        .local_job(acme::nonce::JOB, acme::nonce::forget)
        .local_job(acme::validation::JOB, acme::validation::job)
}

/// The catalog has certificates and public keys. Private keys have rows of their own.
const SETTINGS_ROWS: &[SettingsRow] =
    &[SettingsRow::whole(catalog::ROW), SettingsRow::whole("roles/:name")];

const LOST_MOUNT: LostMount = LostMount {
    routes: &[
        (Operation::Read, "ca"),
        (Operation::Read, "ca/pem"),
        (Operation::Read, "ca_chain"),
        (Operation::Read, "cert/*rest"),
        (Operation::Read, "crl"),
        (Operation::Read, "crl/*rest"),
        (Operation::Read, "issuer/:ref"),
        (Operation::Read, "issuer/:ref/json"),
        (Operation::Read, "issuer/:ref/der"),
        (Operation::Read, "issuer/:ref/pem"),
        (Operation::Read, "issuer/:ref/crl"),
        (Operation::Read, "issuer/:ref/crl/*rest"),
        (Operation::Read, "ocsp/*request"),
        (Operation::List, "issuers/"),
        (Operation::List, "certs/"),
        (Operation::List, "certs/revoked/"),
        (Operation::Write, "ocsp"),
        (Operation::Write, "revoke"),
        (Operation::Write, "revoke-with-key"),
    ],
    keys: &[("keys/:id", "key/:id")],
    revocations: Some(store::revocations::DIRECTORY),
};

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::HOOK,
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("a private key is returned only once"),
    pause: Claim::NotApplicable("it changes no external system"),
    password_check: Claim::NotApplicable("it keeps no credential of an external system"),
    managed_keys: Claim::Hook(catalog::bound_keys),
};
