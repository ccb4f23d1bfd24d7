//! The ACME server (RFC 8555), with tls-alpn-01 (RFC 8737) and IP addresses (RFC 8738).
//!
//! All state is in rows, so each request of an order may reach another node. A problem document is
//! an ordinary response whose writes are committed, so handlers check first and write last.

mod config;
mod directory;
mod jws;
pub(crate) mod nonce;
mod problem;
mod request;

mod account;
mod authorization;
mod binding;
mod certificate;
mod order;
mod records;
pub(crate) mod validation;

mod admin;
pub(crate) mod import;
pub(crate) mod repair;
pub(crate) mod tidy;

use conclave_mount::effects::{CHANGES, CredentialKind, DELETES, SHOWS, USES};
use conclave_mount::{Endpoint, delete, get, list, post};

use request::{signed, unsigned};

/// The routes of the directory below `$prefix`.
macro_rules! directory {
    ($prefix:literal, $signs:expr) => {
        directory!($prefix, $signs,
            "new-account", "Create or find an ACME account.", account::create;
            "account/:kid", "Read, change or deactivate an ACME account.", account::update;
            "key-change", "Replace an ACME account's key.", account::change_key;
            "new-order", "Create an ACME order.", order::create;
            "orders", "List an ACME account's orders.", order::list;
            "order/:order_id", "Read an ACME order.", order::read;
            "order/:order_id/cert", "Download an ACME order's certificate.", certificate::download;
            "authorization/:auth_id", "Read or deactivate an authorization.", authorization::update;
            "challenge/:auth_id/:challenge_type", "Start a challenge.", authorization::challenge;
        )
    };
    ($prefix:literal, $signs:expr, $($path:literal, $help:literal, $handler:path;)*) => {[
        get(concat!($prefix, "directory"), "Read the ACME directory.", unsigned(directory::read))
            .does(SHOWS)
            .head()
            .public(),
        get(concat!($prefix, "new-nonce"), "Get an ACME nonce.", unsigned(nonce::respond))
            .does(SHOWS)
            .head()
            .public(),
        post(concat!($prefix, "new-eab"), "Create an account binding key.", binding::create)
            .does(CHANGES.secret(&["key"])),
        $(post(concat!($prefix, $path), $help, signed($handler))
            .does(CHANGES)
            .public()
            .concurrent(),)*
        post(
            concat!($prefix, "order/:order_id/finalize"),
            "Submit an ACME order's CSR.",
            certificate::finalize,
        )
        .does($signs.issuing(CredentialKind::Certificate))
        .public()
        .concurrent(),
        post(
            concat!($prefix, "revoke-cert"),
            "Revoke a certificate through ACME.",
            signed(certificate::revoke),
        )
        .does(DELETES)
        .removes()
        .public()
        .concurrent(),
    ]};
}

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    let directories = [
        directory!("acme/", USES),
        directory!("roles/:role/acme/", USES.on("roles/:role")),
        directory!("issuer/:issuer_ref/acme/", USES.on("issuer/:issuer_ref")),
        directory!("issuer/:issuer_ref/roles/:role/acme/", USES.on("roles/:role")),
    ];
    directories.into_iter().flatten().chain([
        get("config/acme", "Read the ACME settings.", config::read).does(SHOWS),
        post("config/acme", "Change the ACME settings.", config::write).does(CHANGES),
        list("eab/", "List unused account binding keys.", binding::list).does(SHOWS),
        delete("eab/:key_id", "Delete an unused account binding key.", binding::delete)
            .does(DELETES),
        list("acme/mgmt/account/keyid/", "List ACME accounts.", admin::list).does(SHOWS),
        get("acme/mgmt/account/keyid/:keyid", "Read an ACME account and its orders.", admin::read)
            .does(SHOWS),
        post("acme/mgmt/account/keyid/:keyid", "Revoke or restore an ACME account.", admin::write)
            .does(CHANGES)
            .controls(),
    ])
}
