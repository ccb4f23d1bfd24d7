//! The TOTP secrets engine: generates codes like an authenticator app, and validates them like a site.
//!
//! A key is returned at most once, when it is generated. An accepted code is recorded in the same log
//! entry, so the cluster accepts it once.

mod codes;
pub mod import;
mod keys;

use conclave_mount::effects::{CHANGES, DELETES, SHOWS, USES};
use conclave_mount::internal::{Claim, Coverage, Facts, NO_MANAGED_KEYS};
use conclave_mount::{Router, delete, get, list, post};

/// The secrets engine of type `totp`.
pub fn engine() -> Router {
    let facts = Facts { keys_are_credentials: true, ..Facts::default() };
    Router::secrets("totp")
        .covering(COVERAGE)
        .with_facts(facts)
        .with_undone_changes(keys::undone)
        .serving([
            list("keys/", "List the keys.", keys::list).does(SHOWS),
            get("keys/:name", "Read a key's settings.", keys::read).does(SHOWS),
            post("keys/:name", "Generate or import a key.", keys::write)
                .does(CHANGES.secret(&["key", "url", "barcode"])),
            delete("keys/:name", "Delete a key.", keys::delete).does(
                DELETES.removing_key("this key's codes can no longer be generated or checked"),
            ),
            get("code/:name", "Generate the current code.", codes::generate)
                .does(USES.on("keys/:name").secret(&["code"])),
            post("code/:name", "Validate a code.", codes::validate)
                .does(USES.on("keys/:name").secret(&["code"])),
        ])
}

#[cfg(test)]
mod tests;

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::HOOK,
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("a key is never returned again"),
    pause: Claim::NotApplicable("it changes no external system"),
    password_check: Claim::NotApplicable("it keeps no credential of an external system"),
    managed_keys: NO_MANAGED_KEYS,
};
