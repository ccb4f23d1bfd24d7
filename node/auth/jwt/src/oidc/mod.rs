//! Browser logins: the authorization code flow with PKCE, and the implicit flow (OpenID Connect Core).
//!
//! `auth_url` stores a state and returns the provider's URL. The provider redirects the browser to the
//! client, which passes the state and the code to `callback`.

mod auth_url;
mod callback;
mod exchange;
mod id_token;
mod redirect;
mod state;

pub(crate) use auth_url::auth_url;
pub(crate) use callback::{callback, form_post};
#[cfg(test)]
pub(crate) use state::StateRecord;
pub(crate) use state::{Redeemed, expire};

use conclave_mount::EngineError;

/// Vault's clients recognise a failed login by this prefix.
fn login_failed(cause: &str) -> EngineError {
    EngineError::invalid(format!("Vault login failed. {cause}."))
}
