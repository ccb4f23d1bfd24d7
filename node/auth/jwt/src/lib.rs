//! The JWT and OIDC auth method: logins with a token that an identity provider signed.
//!
//! A role reads claims only after a configured key has verified the token's signature. The state of a
//! browser login is a replicated row, so its callback may reach any node, and it is accepted once.
//! Tokens, authorization codes and the client secret never appear in an error or a response.

mod config;
pub mod import;
mod role;

mod login;
mod oidc;

mod claims;
mod fetch;
mod groups;
mod key_source;
mod provider;
mod remote_keys;

use conclave_mount::effects::{CHANGES, DELETES, LOGS_IN, ROUTINE, SHOWS};
use conclave_mount::internal::{Claim, Coverage, Facts, Logins, NO_MANAGED_KEYS};
use conclave_mount::{Router, delete, get, list, post};

pub use remote_keys::RemoteKeys;

pub use conclave_mount::DeprecatedTokenFields;

/// Tokens and the keys that verify them, from `conclave-jose`.
pub mod jose {
    pub use conclave_jose::{Token, VerifyingKey as Key};
}

/// The auth method of type `jwt`.
pub fn jwt() -> Router {
    router("jwt", Logins::AccountsIfOidcClient)
}

/// The same auth method under its other type name, `oidc`.
pub fn oidc() -> Router {
    router("oidc", Logins::Accounts)
}

fn router(kind: &'static str, logins: Logins) -> Router {
    Router::auth(kind)
        .covering(COVERAGE)
        .with_facts(Facts::of_logins(logins))
        .serving([
            post("login", "Log in with a JWT.", login::login)
                .does(LOGS_IN.on("role/:role").secret(&["jwt", "distributed_claim_access_token"]))
                .public()
                .concurrent(),
            get("config", "Read the configuration.", config::read)
                .does(SHOWS.user_data(&["provider_config"])),
            post("config", "Configure the keys or the provider that verify tokens.", config::write)
                .does(CHANGES.secret(&["oidc_client_secret", "provider_config"])),
            list("role/", "List the roles.", role::list).does(SHOWS),
            get("role/:name", "Read a role.", role::read)
                .does(SHOWS.user_data(ROLE_MAPS))
                .lowercase(),
            post("role/:name", "Create or update a role.", role::write)
                .does(CHANGES.user_data(ROLE_MAPS))
                .creates("role/:name"),
            delete("role/:name", "Delete a role.", role::delete).does(DELETES),
            post("oidc/auth_url", "Start a browser login.", oidc::auth_url)
                .does(ROUTINE.secret(&["client_nonce", "auth_url"]))
                .public()
                .concurrent(),
            get("oidc/callback", "Complete a browser login.", oidc::callback)
                .does(LOGS_IN.on("role/:role").secret(CALLBACK_SECRETS))
                .writes()
                .public()
                .concurrent(),
            post("oidc/callback", "Receive a provider's form post.", oidc::form_post)
                .does(ROUTINE.secret(CALLBACK_SECRETS))
                .public()
                .concurrent(),
        ])
        .local_job("state/:slot", oidc::expire)
        .repairs("state/*row", |_, lost| {
            lost.ignore();
            Ok(())
        })
        .with_login_role(login::role_name)
        .with_token_fields(role::token_fields)
}

#[cfg(test)]
mod tests;

const ROLE_MAPS: &[&str] = &["alias_metadata", "bound_claims", "claim_mappings"];
const CALLBACK_SECRETS: &[&str] = &["code", "id_token", "state", "client_nonce"];

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::NotApplicable("nothing outside the cluster depends on its settings"),
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("an auth method returns no secret"),
    pause: Claim::NotApplicable("it changes no external system"),
    password_check: Claim::NotApplicable("it never rotates its client secret"),
    managed_keys: NO_MANAGED_KEYS,
};
