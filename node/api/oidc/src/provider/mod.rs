//! The OpenID Connect provider: other applications let their users log in here.
//!
//! ```text
//! application ─▶ authorize (with a token of the user's) ─▶ code ─▶ token ─▶ ID token, access token
//!                                                                              userinfo ◀┘
//! ```
//!
//! A code and an access token carry what they stand for, sealed, so that whoever logs in leaves no row
//! until the code is redeemed. Then one row remembers it as spent until it would have ended: of any
//! number of attempts in the whole cluster, one succeeds. An access token is no token of this API: it
//! opens `userinfo` and nothing else.

mod clients;
mod providers;

mod authorize;
mod exchange;
mod userinfo;

mod assignments;
mod scopes;

// What the above stands on.
mod fault;
mod grant;
mod pkce;
mod redirect;

pub(super) use clients::ClientRecord;
pub(crate) use grant::{SpentCodes, is_spent, spend, sweep as sweep_codes};

use conclave_mount::Operation::{Delete, List, Read, Write};

use super::route;
use super::store::exists;
use crate::routes::CoreRoute;
use crate::routes::Handler::{Anybody, AnybodyNow, Now, Waits};
use crate::routes::Kind::{Reads, WritesRows};
use crate::routes::Tokenless::Always;

macro_rules! at {
    ($rest:literal) => {
        concat!("identity/oidc/", $rest)
    };
}

pub(crate) const PROVIDER_ROUTES: &[CoreRoute] = &[
    route(at!("provider"), List, Reads, Now(providers::list), "List OIDC providers."),
    route(at!("provider/:name"), Read, Reads, Now(providers::read), "Read a provider."),
    route(
        at!("provider/:name"),
        Write,
        WritesRows,
        Now(providers::write),
        "Create or update a provider.",
    )
    .creates(exists::<providers::ProviderRecord>)
    .takes(&[providers::PROVIDER]),
    route(at!("provider/:name"), Delete, WritesRows, Now(providers::delete), "Delete a provider."),
    route(at!("client"), List, Reads, Now(clients::list), "List clients, without their secrets."),
    route(
        at!("client/:name"),
        Read,
        Reads,
        Now(clients::read),
        "Read a client, including its secret.",
    ),
    route(
        at!("client/:name"),
        Write,
        WritesRows,
        Waits(clients::write),
        "Create or update a client.",
    )
    .creates(exists::<clients::ClientRecord>)
    .takes(&[clients::CLIENT]),
    route(at!("client/:name"), Delete, WritesRows, Now(clients::delete), "Delete a client."),
    route(at!("scope"), List, Reads, Now(scopes::list), "List scopes."),
    route(at!("scope/:name"), Read, Reads, Now(scopes::read), "Read a scope."),
    route(at!("scope/:name"), Write, WritesRows, Now(scopes::write), "Create or update a scope.")
        .creates(exists::<scopes::ScopeRecord>)
        .takes(&[scopes::SCOPE]),
    route(at!("scope/:name"), Delete, WritesRows, Now(scopes::delete), "Delete a scope."),
    route(at!("assignment"), List, Reads, Now(assignments::list), "List assignments."),
    route(at!("assignment/:name"), Read, Reads, Now(assignments::read), "Read an assignment."),
    route(
        at!("assignment/:name"),
        Write,
        WritesRows,
        Now(assignments::write),
        "Create or update an assignment.",
    )
    .creates(exists::<assignments::AssignmentRecord>)
    .takes(&[assignments::ASSIGNMENT]),
    route(
        at!("assignment/:name"),
        Delete,
        WritesRows,
        Now(assignments::delete),
        "Delete an assignment.",
    ),
    route(
        at!("provider/:name/.well-known/openid-configuration"),
        Read,
        Reads,
        AnybodyNow(providers::discovery),
        "Read a provider's OpenID discovery document.",
    )
    .tokenless(Always),
    route(
        at!("provider/:name/.well-known/keys"),
        Read,
        Reads,
        AnybodyNow(providers::keys),
        "Read the public keys that verify a provider's tokens.",
    )
    .tokenless(Always),
    route(
        at!("provider/:name/authorize"),
        Read,
        Reads,
        Now(authorize::authorize),
        "Issue an authorization code for the caller's entity.",
    ),
    route(
        at!("provider/:name/authorize"),
        Write,
        Reads,
        Now(authorize::authorize),
        "Issue an authorization code for the caller's entity.",
    )
    .takes(&[authorize::AUTHORIZE]),
    route(
        at!("provider/:name/token"),
        Write,
        WritesRows,
        Anybody(exchange::exchange),
        "Exchange an authorization code for tokens.",
    )
    .tokenless(Always)
    .takes(&[exchange::EXCHANGE]),
    route(
        at!("provider/:name/userinfo"),
        Read,
        Reads,
        AnybodyNow(userinfo::userinfo),
        "Read the claims of an access token's subject.",
    )
    .tokenless(Always),
    route(
        at!("provider/:name/userinfo"),
        Write,
        Reads,
        AnybodyNow(userinfo::userinfo),
        "Read the claims of an access token's subject.",
    )
    .tokenless(Always),
];
