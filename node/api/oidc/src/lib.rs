//! `identity/oidc/…`: who somebody is, told to others.
//!
//! **Identity tokens** say who holds a token of this API: signed by a named key, as a role says, verified
//! by anybody who reads the key set. The **provider** lets applications log people in with them.
//!
//! ```text
//! config                      the issuer
//! keys/<name>                 a named key: what is published of its pairs
//! private-keys/<id>           the private half of a pair, as long as it may sign
//! key-users/<key>/<kind>/…    who signs with a key
//! roles/<name>                what tokens of a role are like
//! providers, clients, scopes, assignments: /<name>
//! client-ids/<id>             the name of a client
//! ```
//!
//! Time is stamped time, and the leader rotates keys. No token is written down anywhere.

pub(crate) mod provider;

mod config;
mod introspect;
mod keys;
mod roles;
mod token;
mod well_known;
mod workload;

// What the above stands on.
mod algorithm;
mod claims;
mod jws;
mod key;
mod key_pair;
mod key_users;
mod store;
mod upkeep;

#[cfg(test)]
mod tests;

pub(crate) use provider::{PROVIDER_ROUTES, SpentCodes, is_spent, spend, sweep_codes};
pub(crate) use upkeep::{KeyUpkeep, step as upkeep};
pub(crate) use workload::workload_token;

use conclave_mount::Operation::{self, Delete, List, Read, Write};

use crate::routes::CoreRoute;
use crate::routes::Handler::{self, AnybodyNow, Now, Waits};
use crate::routes::Kind::{self, Reads, WritesRows};
use crate::routes::Tokenless::Always;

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
        "identity/oidc/config",
        Read,
        Reads,
        Now(config::read),
        "Read the identity token configuration.",
    ),
    route(
        "identity/oidc/config",
        Write,
        WritesRows,
        Now(config::write),
        "Update the identity token configuration.",
    )
    .takes(&[config::CONFIG]),
    route("identity/oidc/key", List, Reads, Now(keys::list), "List signing keys."),
    route("identity/oidc/key/:name", Read, Reads, Now(keys::read), "Read a key's settings."),
    route(
        "identity/oidc/key/:name",
        Write,
        WritesRows,
        Waits(keys::write),
        "Create or update a key.",
    )
    .creates(store::exists::<key::KeyRecord>)
    .takes(&[keys::KEY]),
    route("identity/oidc/key/:name", Delete, WritesRows, Now(keys::delete), "Delete a key."),
    route(
        "identity/oidc/key/:name/rotate",
        Write,
        WritesRows,
        Waits(keys::rotate),
        "Rotate a signing key.",
    )
    .takes(&[keys::ROTATE]),
    route("identity/oidc/role", List, Reads, Now(roles::list), "List roles."),
    route("identity/oidc/role/:name", Read, Reads, Now(roles::read), "Read a role."),
    route(
        "identity/oidc/role/:name",
        Write,
        WritesRows,
        Waits(roles::write),
        "Create or update a role.",
    )
    .creates(store::exists::<roles::RoleRecord>)
    .takes(&[roles::ROLE]),
    route("identity/oidc/role/:name", Delete, WritesRows, Now(roles::delete), "Delete a role."),
    route(
        "identity/oidc/token/:name",
        Read,
        Reads,
        Now(token::generate),
        "Generate an identity token for the caller from a role.",
    ),
    route(
        "identity/oidc/introspect",
        Write,
        Reads,
        Now(introspect::introspect),
        "Verify an identity token.",
    )
    .takes(&[introspect::INTROSPECT]),
    route(
        "identity/oidc/.well-known/openid-configuration",
        Read,
        Reads,
        AnybodyNow(well_known::discovery),
        "Read the OpenID discovery document.",
    )
    .tokenless(Always),
    route(
        "identity/oidc/.well-known/keys",
        Read,
        Reads,
        AnybodyNow(well_known::keys),
        "Read the public keys that verify identity tokens.",
    )
    .tokenless(Always),
    route(
        "identity/oidc/plugins/.well-known/openid-configuration",
        Read,
        Reads,
        AnybodyNow(workload::discovery),
        "Read the discovery document of workload identity tokens.",
    )
    .tokenless(Always),
    route(
        "identity/oidc/plugins/.well-known/keys",
        Read,
        Reads,
        AnybodyNow(workload::keys),
        "Read the public keys that verify workload identity tokens.",
    )
    .tokenless(Always),
];
