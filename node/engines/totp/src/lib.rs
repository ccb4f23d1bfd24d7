//! The TOTP secrets engine: generates codes like an authenticator app, and validates them like a site.
//!
//! A key is returned at most once, when it is generated. An accepted code is recorded in the same log
//! entry, so the cluster accepts it once.

mod codes;
pub mod import;
mod keys;

use conclave_mount::{Router, delete, get, list, post};

/// The secrets engine of type `totp`.
pub fn engine() -> Router {
    Router::secrets("totp").serving([
        list("keys/", "List the keys.", keys::list),
        get("keys/:name", "Read a key's settings.", keys::read),
        post("keys/:name", "Generate or import a key.", keys::write),
        delete("keys/:name", "Delete a key.", keys::delete),
        get("code/:name", "Generate the current code.", codes::generate),
        post("code/:name", "Validate a code.", codes::validate),
    ])
}

#[cfg(test)]
mod tests;
