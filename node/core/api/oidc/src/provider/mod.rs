//! The OpenID Connect provider, with the authorization code flow.
//!
//! Codes and access tokens carry their own encrypted state. Redeeming a code stores one row until
//! the code expires, so only one attempt in the cluster succeeds. An access token is valid only for
//! `userinfo`.

mod assignments;
mod authorize;
mod clients;
mod exchange;
mod grant;
mod oauth_error;
mod pkce;
mod providers;
mod redirect;
mod scopes;
mod userinfo;

use conclave_kernel::endpoint::{Endpoint, delete, get, list, post};

use crate::store::exists;

pub(crate) use clients::{ClientRecord, set_credentials};
pub(crate) use providers::set_issuer;

macro_rules! at {
    ($rest:literal) => {
        concat!("identity/oidc/", $rest)
    };
}

/// The routes of the provider and its configuration.
pub fn routes() -> Vec<Endpoint> {
    [configuration_routes(), protocol_routes()].into_iter().flatten().collect()
}

fn configuration_routes() -> Vec<Endpoint> {
    vec![
        list(at!("provider"), "List OIDC providers.", providers::list)
            .body::<providers::ListQuery>(),
        get(at!("provider/:name"), "Read a provider.", providers::read),
        post(at!("provider/:name"), "Create or update a provider.", providers::write)
            .controls()
            .stores_settings()
            .creates(exists::<providers::ProviderRecord>),
        delete(at!("provider/:name"), "Delete a provider.", providers::delete),
        list(at!("client"), "List clients, without their secrets.", clients::list),
        get(at!("client/:name"), "Read a client, including its secret.", clients::read),
        post(at!("client/:name"), "Create or update a client.", clients::write)
            .controls()
            .stores_settings()
            .creates(exists::<clients::ClientRecord>)
            .body::<clients::Body>(),
        delete(at!("client/:name"), "Delete a client.", clients::delete),
        list(at!("scope"), "List scopes.", scopes::list),
        get(at!("scope/:name"), "Read a scope.", scopes::read),
        post(at!("scope/:name"), "Create or update a scope.", scopes::write)
            .stores_settings()
            .creates(exists::<scopes::ScopeRecord>)
            .body::<scopes::Body>(),
        delete(at!("scope/:name"), "Delete a scope.", scopes::delete),
        list(at!("assignment"), "List assignments.", assignments::list),
        get(at!("assignment/:name"), "Read an assignment.", assignments::read),
        post(at!("assignment/:name"), "Create or update an assignment.", assignments::write)
            .controls()
            .stores_settings()
            .creates(exists::<assignments::AssignmentRecord>)
            .body::<assignments::Body>(),
        delete(at!("assignment/:name"), "Delete an assignment.", assignments::delete),
    ]
}

fn protocol_routes() -> Vec<Endpoint> {
    vec![
        get(
            at!("provider/:name/.well-known/openid-configuration"),
            "Read a provider's OpenID discovery document.",
            providers::discovery,
        )
        .public(),
        get(
            at!("provider/:name/.well-known/keys"),
            "Read the public keys that verify a provider's tokens.",
            providers::keys,
        )
        .public(),
        get(
            at!("provider/:name/authorize"),
            "Issue an authorization code for the caller's entity.",
            authorize::authorize,
        )
        .body::<authorize::AuthorizeRequest>(),
        post(
            at!("provider/:name/authorize"),
            "Issue an authorization code for the caller's entity.",
            authorize::authorize,
        )
        .read_only()
        .body::<authorize::AuthorizeRequest>(),
        post(
            at!("provider/:name/token"),
            "Exchange an authorization code for tokens.",
            exchange::exchange,
        )
        .public(),
        get(
            at!("provider/:name/userinfo"),
            "Read the claims of an access token's subject.",
            userinfo::userinfo,
        )
        .public(),
        post(
            at!("provider/:name/userinfo"),
            "Read the claims of an access token's subject.",
            userinfo::userinfo,
        )
        .read_only()
        .public(),
    ]
}
