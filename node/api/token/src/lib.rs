//! `auth/token/…`: making, showing, renewing and revoking tokens, one small file each.

mod accessors;
mod create;
mod lookup;
mod renew;
mod revoke;
mod roles;
mod tidy;
mod view;

pub(crate) use lookup::{find, find_accessor};
pub(crate) use view::granted;

use conclave_mount::Operation::{self, Delete, List, Read, Write};

use crate::routes::CoreRoute;
use crate::routes::Handler::{self, Now, Waits};
use crate::routes::Kind::{self, Reads, WritesRows};

const fn route(
    pattern: &'static str,
    operation: Operation,
    kind: Kind,
    handler: Handler,
    help: &'static str,
) -> CoreRoute {
    CoreRoute::new(pattern, operation, kind, handler, help)
}

pub(crate) const ROUTES: &[CoreRoute] = &[
    route(
        "auth/token/create",
        Write,
        WritesRows,
        Now(create::child),
        "Create a child of the caller's token.",
    )
    .apart()
    .takes(&[create::CREATE]),
    route(
        "auth/token/create-orphan",
        Write,
        WritesRows,
        Now(create::orphan),
        "Create an orphan token.",
    )
    .apart()
    .takes(&[create::CREATE]),
    route(
        "auth/token/create/:role",
        Write,
        WritesRows,
        Now(create::by_role),
        "Create a token from a role.",
    )
    .apart()
    .takes(&[create::CREATE]),
    route("auth/token/lookup", Write, Reads, Now(lookup::any), "Read a token.")
        .takes(&[lookup::TOKEN_OR_OWN]),
    route("auth/token/lookup", Read, Reads, Now(lookup::any), "Read a token."),
    route("auth/token/lookup-self", Read, Reads, Now(lookup::own), "Look up the caller's token."),
    route("auth/token/lookup-self", Write, Reads, Now(lookup::own), "Look up the caller's token."),
    route(
        "auth/token/lookup-accessor",
        Write,
        Reads,
        Now(lookup::by_accessor),
        "Look up a token by accessor. The token itself is not returned.",
    )
    .takes(&[lookup::ACCESSOR]),
    route("auth/token/renew", Write, WritesRows, Waits(renew::any), "Renew a token.")
        .takes(&[lookup::TOKEN, renew::RENEW]),
    route(
        "auth/token/renew-self",
        Write,
        WritesRows,
        Waits(renew::own),
        "Renew the caller's token.",
    )
    .takes(&[renew::RENEW]),
    route(
        "auth/token/renew-accessor",
        Write,
        WritesRows,
        Waits(renew::by_accessor),
        "Renew a token by accessor.",
    )
    .takes(&[lookup::ACCESSOR, renew::RENEW]),
    route(
        "auth/token/revoke",
        Write,
        WritesRows,
        Now(revoke::any),
        "Revoke a token and its children.",
    )
    .takes(&[lookup::TOKEN]),
    route(
        "auth/token/revoke-self",
        Write,
        WritesRows,
        Now(revoke::own),
        "Revoke the caller's token and its children.",
    ),
    route(
        "auth/token/revoke-accessor",
        Write,
        WritesRows,
        Now(revoke::by_accessor),
        "Revoke a token and its children by accessor.",
    )
    .takes(&[lookup::ACCESSOR]),
    route(
        "auth/token/revoke-orphan",
        Write,
        WritesRows,
        Now(revoke::alone),
        "Revoke a token and orphan its children.",
    )
    .takes(&[lookup::TOKEN])
    .sudo(),
    route("auth/token/roles", List, Reads, Now(roles::list), "List token roles."),
    route("auth/token/roles/:name", Read, Reads, Now(roles::read), "Read a token role."),
    route(
        "auth/token/roles/:name",
        Write,
        WritesRows,
        Now(roles::write),
        "Create or update a token role.",
    )
    .creates(roles::exists)
    .takes(&[roles::ROLE]),
    route("auth/token/roles/:name", Delete, WritesRows, Now(roles::delete), "Delete a token role."),
    route("auth/token/accessors", List, Reads, Now(accessors::list), "List token accessors.")
        .sudo(),
    route(
        "auth/token/tidy",
        Write,
        WritesRows,
        Now(tidy::tidy),
        "Start removing expired and revoked tokens from storage.",
    ),
];
