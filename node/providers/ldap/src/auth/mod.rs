//! The auth method: a login is a bind with the user's password.

pub(crate) mod config;
mod groups;
mod login;
mod lookup;
pub(crate) mod mappings;

use conclave_mount::effects::{CHANGES, DELETES, LOGS_IN, SHOWS};
use conclave_mount::internal::{Claim, Coverage, Facts, Logins, NO_MANAGED_KEYS};
use conclave_mount::{Router, delete, get, list, post};
use conclave_provider::{delete_row, list_rows, read_row, repair, rotation};

use crate::root::{NEXT_PASSWORD, Root};
use config::Config;
use mappings::{Group, User};

/// The `ldap` auth method.
pub fn auth() -> Router {
    let rotate_root = rotation::start::<Root<Config>>;
    Router::auth("ldap")
        .covering(COVERAGE)
        .with_facts(Facts {
            logins: Logins::Directory,
            ..Facts::of_root_rotation(&["rotation_url"])
        })
        .serving([
            get("config", "Read the configuration.", config::read)
                .does(SHOWS.user_data(&["alias_metadata"])),
            post("config", "Configure the directory and the tokens.", config::write).does(
                CHANGES.secret(&["bindpass", "client_tls_key"]).user_data(&["alias_metadata"]),
            ),
            post("config/rotate-root", "Rotate the bind account's password.", rotate_root)
                .does(CHANGES.on("config").rotating()),
            list("groups/", "List the groups that have policies.", mappings::list_groups)
                .does(SHOWS),
            get("groups/*name", "Read a group's policies.", read_row::<Group>)
                .does(SHOWS)
                .lowercase(),
            post("groups/*name", "Set a group's policies.", mappings::write_group).does(CHANGES),
            delete("groups/*name", "Delete a group's policies.", delete_row).does(DELETES),
            list("users/", "List the users that have policies or extra groups.", list_rows)
                .does(SHOWS),
            get("users/:name", "Read a user's policies and groups.", read_row::<User>)
                .does(SHOWS)
                .lowercase(),
            post("users/:name", "Set a user's policies and extra groups.", mappings::write_user)
                .does(CHANGES),
            delete("users/:name", "Delete a user's policies and extra groups.", delete_row)
                .does(DELETES),
            post(LOGIN, "Log in with a password.", login::login)
                .does(LOGS_IN.on("users/:username").secret(&["password"]))
                .public()
                .concurrent()
                .lowercase(),
        ])
        .job(rotation::ROOT, rotation::run::<Root<Config>>)
        .held_in_trial(rotation::ROOT)
        .with_password_check("config", Root::<Config>::check_password)
        .with_undone_changes(rotation::undone)
        .repairs("config", repair::lost::<Root<Config>>)
        .job("repair/config", repair::run::<Root<Config>>)
        .repairs("repair/config", repair::unfinished_repair::<Root<Config>>)
        .repairs("config", conclave_provider::restore::offer::<Root<Config>>)
        .repairs("restore/config", crate::restore::root::<Config>)
        .repairs(NEXT_PASSWORD, Root::<Config>::lost_next_password)
        .repairs(rotation::ROOT, repair::ignore)
        .with_lockout(LOGIN)
        .case_sensitive_if(|rows| Ok(config::stored(rows)?.is_some_and(|c| c.case_sensitive_names)))
        .with_token_fields(|_, rows| Ok(config::stored(rows)?.map(|config| config.token.0)))
        .on_renew_login(login::renew)
}

const LOGIN: &str = "login/:username";

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::HOOK,
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("an auth method returns no secret"),
    pause: Claim::HOOK,
    password_check: Claim::HOOK,
    managed_keys: NO_MANAGED_KEYS,
};
