//! The auth method: logins with a service account token.

mod config;
mod role;

mod login;

use conclave_mount::effects::{CHANGES, DELETES, LOGS_IN, SHOWS};
use conclave_mount::internal::{Claim, Coverage, NO_MANAGED_KEYS};
use conclave_mount::{Router, delete, get, list, post};

/// The auth method of type `kubernetes`.
pub fn auth() -> Router {
    Router::auth("kubernetes")
        .covering(COVERAGE)
        .serving([
            post("login", "Log in with a service account token.", login::login)
                .does(LOGS_IN.on("role/:role").secret(&["jwt"]))
                .public()
                .concurrent(),
            get("config", "Read the configuration.", config::read).does(SHOWS),
            post("config", "Configure the API server that reviews tokens.", config::write)
                .does(CHANGES.secret(&["token_reviewer_jwt"])),
            list("role/", "List the roles.", role::list).does(SHOWS),
            get("role/:name", "Read a role.", role::read)
                .does(SHOWS.user_data(&["alias_metadata"]))
                .lowercase(),
            post("role/:name", "Create or update a role.", role::write)
                .does(CHANGES.user_data(&["alias_metadata"]))
                .creates("role/:name"),
            delete("role/:name", "Delete a role.", role::delete).does(DELETES),
        ])
        .with_login_role(login::role_name)
        .with_token_fields(role::token_fields)
}

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::NotApplicable("nothing outside the cluster depends on its settings"),
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("an auth method returns no secret"),
    pause: Claim::NotApplicable("it changes no external system"),
    password_check: Claim::Manual("test the credentials of plugins and clouds by hand"),
    managed_keys: NO_MANAGED_KEYS,
};
