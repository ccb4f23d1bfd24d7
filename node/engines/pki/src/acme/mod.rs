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
pub(crate) mod tidy;

use conclave_mount::{Endpoint, delete, get, list, post};

use request::{signed, unsigned};

/// The routes of the directory below `$prefix`.
macro_rules! directory {
    ($prefix:literal) => {
        directory!($prefix,
            "new-account", "Create or find an ACME account.", account::create;
            "account/:kid", "Read, change or deactivate an ACME account.", account::update;
            "key-change", "Replace an ACME account's key.", account::change_key;
            "new-order", "Create an ACME order.", order::create;
            "orders", "List an ACME account's orders.", order::list;
            "order/:order_id", "Read an ACME order.", order::read;
            "order/:order_id/finalize", "Submit an ACME order's CSR.", certificate::finalize;
            "order/:order_id/cert", "Download an ACME order's certificate.", certificate::download;
            "authorization/:auth_id", "Read or deactivate an authorization.", authorization::update;
            "challenge/:auth_id/:challenge_type", "Start a challenge.", authorization::challenge;
        )
    };
    ($prefix:literal, $($path:literal, $help:literal, $handler:path;)*) => {[
        get(concat!($prefix, "directory"), "Read the ACME directory.", unsigned(directory::read))
            .head()
            .public(),
        get(concat!($prefix, "new-nonce"), "Get an ACME nonce.", unsigned(nonce::respond))
            .head()
            .public(),
        post(concat!($prefix, "new-eab"), "Create an account binding key.", binding::create),
        $(post(concat!($prefix, $path), $help, signed($handler)).public().concurrent(),)*
        post(
            concat!($prefix, "revoke-cert"),
            "Revoke a certificate through ACME.",
            signed(certificate::revoke),
        )
        .removes()
        .public()
        .concurrent(),
    ]};
}

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    let directories = [
        directory!("acme/"),
        directory!("roles/:role/acme/"),
        directory!("issuer/:issuer_ref/acme/"),
        directory!("issuer/:issuer_ref/roles/:role/acme/"),
    ];
    directories.into_iter().flatten().chain([
        get("config/acme", "Read the ACME settings.", config::read),
        post("config/acme", "Change the ACME settings.", config::write),
        list("eab/", "List unused account binding keys.", binding::list),
        delete("eab/:key_id", "Delete an unused account binding key.", binding::delete),
        list("acme/mgmt/account/keyid/", "List ACME accounts.", admin::list),
        get("acme/mgmt/account/keyid/:keyid", "Read an ACME account and its orders.", admin::read),
        post("acme/mgmt/account/keyid/:keyid", "Revoke or restore an ACME account.", admin::write)
            .controls(),
    ])
}
