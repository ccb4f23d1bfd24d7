//! The handlers of `auth/token/`.

mod accessors;
mod create;
mod lookup;
mod renew;
mod revoke;
mod roles;
mod tidy;
mod view;

use conclave_kernel::endpoint::{Endpoint, delete, get, list, post};

pub use lookup::{find, find_accessor};

/// The routes of `auth/token/`.
pub fn routes() -> Vec<Endpoint> {
    vec![
        post("auth/token/create", "Create a child of the caller's token.", create::child)
            .logs_in()
            .concurrent()
            .body::<create::Body>(),
        post("auth/token/create-orphan", "Create an orphan token.", create::orphan)
            .logs_in()
            .concurrent()
            .body::<create::Body>(),
        post("auth/token/create/:role", "Create a token from a role.", create::by_role)
            .logs_in()
            .concurrent()
            .body::<create::Body>(),
        post("auth/token/lookup", "Read a token.", lookup::any)
            .read_only()
            .body::<lookup::LookupBody>(),
        get("auth/token/lookup", "Read a token.", lookup::any).body::<lookup::LookupBody>(),
        get("auth/token/lookup-self", "Look up the caller's token.", lookup::own),
        get(
            "auth/token/status-self",
            "Check the caller's token without using it.",
            lookup::own_status,
        )
        .public(),
        post("auth/token/lookup-self", "Look up the caller's token.", lookup::own).read_only(),
        post(
            "auth/token/lookup-accessor",
            "Look up a token by accessor. The token itself is not returned.",
            lookup::by_accessor,
        )
        .read_only(),
        post("auth/token/renew", "Renew a token.", renew::any)
            .logs_in()
            .bodies::<lookup::TokenBody, renew::Body>(),
        post("auth/token/renew-self", "Renew the caller's token.", renew::own)
            .logs_in()
            .body::<renew::Body>(),
        post("auth/token/renew-accessor", "Renew a token by accessor.", renew::by_accessor)
            .logs_in()
            .bodies::<lookup::AccessorBody, renew::Body>(),
        post("auth/token/revoke", "Revoke a token and its children.", revoke::any).removes(),
        post("auth/token/revoke-self", "Revoke the caller's token and its children.", revoke::own)
            .removes(),
        post(
            "auth/token/revoke-accessor",
            "Revoke a token and its children by accessor.",
            revoke::by_accessor,
        )
        .removes(),
        post("auth/token/revoke-orphan", "Revoke a token and orphan its children.", revoke::orphan)
            .removes()
            .sudo(),
        list("auth/token/roles", "List token roles.", roles::list),
        get("auth/token/roles/:name", "Read a token role.", roles::read),
        post("auth/token/roles/:name", "Create or update a token role.", roles::write)
            .controls()
            .creates(roles::exists)
            .stores_settings(),
        delete("auth/token/roles/:name", "Delete a token role.", roles::delete),
        list("auth/token/accessors", "List token accessors.", accessors::list).sudo(),
        post(
            "auth/token/tidy",
            "Start removing expired and revoked tokens from storage.",
            tidy::tidy,
        )
        .removes(),
    ]
}
