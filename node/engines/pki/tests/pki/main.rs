//! The PKI engine on an in-memory mount. `ops/e2e/tests/e2e/pki` tests it with real clients.

mod acme;
mod acme_client;
mod budgets;
mod format;
mod import;
mod issuers;
mod managed_keys;
mod names;
mod revocation;
mod roles;
mod support;
mod warnings;
