//! The auth method: logins with a service account token.

mod config;
mod role;

mod login;

use conclave_mount::{Router, delete, get, list, post};

/// The auth method of type `kubernetes`.
pub fn auth() -> Router {
    Router::auth("kubernetes")
        .serving([
            post("login", "Log in with a service account token.", login::login)
                .public()
                .concurrent(),
            get("config", "Read the configuration.", config::read),
            post("config", "Configure the API server that reviews tokens.", config::write),
            list("role/", "List the roles.", role::list),
            get("role/:name", "Read a role.", role::read).lowercase(),
            post("role/:name", "Create or update a role.", role::write).creates("role/:name"),
            delete("role/:name", "Delete a role.", role::delete),
        ])
        .with_login_role(login::role_name)
        .with_token_fields(role::token_fields)
}
