//! The auth method: a login is a bind with the user's password.

pub(crate) mod config;
mod groups;
mod login;
mod lookup;
pub(crate) mod mappings;

use conclave_mount::{Router, delete, get, list, post};
use conclave_provider::{delete_row, list_rows, read_row, rotation};

use crate::root::Root;
use config::Config;
use mappings::{Group, User};

/// The `ldap` auth method.
pub fn auth() -> Router {
    let rotate_root = rotation::start::<Root<Config>>;
    Router::auth("ldap")
        .serving([
            get("config", "Read the configuration.", config::read),
            post("config", "Configure the directory and the tokens.", config::write),
            post("config/rotate-root", "Rotate the bind account's password.", rotate_root),
            list("groups/", "List the groups that have policies.", mappings::list_groups),
            get("groups/*name", "Read a group's policies.", read_row::<Group>).lowercase(),
            post("groups/*name", "Set a group's policies.", mappings::write_group),
            delete("groups/*name", "Delete a group's policies.", delete_row),
            list("users/", "List the users that have policies or extra groups.", list_rows),
            get("users/:name", "Read a user's policies and groups.", read_row::<User>).lowercase(),
            post("users/:name", "Set a user's policies and extra groups.", mappings::write_user),
            delete("users/:name", "Delete a user's policies and extra groups.", delete_row),
            post(LOGIN, "Log in with a password.", login::login).public().concurrent().lowercase(),
        ])
        .job(rotation::ROOT, rotation::run::<Root<Config>>)
        .with_undone_changes(rotation::undone)
        .with_lockout(LOGIN)
        .case_sensitive_if(|rows| Ok(config::stored(rows)?.is_some_and(|c| c.case_sensitive_names)))
        .with_token_fields(|_, rows| Ok(config::stored(rows)?.map(|config| config.token.0)))
        .on_renew_login(login::renew)
}

const LOGIN: &str = "login/:username";
