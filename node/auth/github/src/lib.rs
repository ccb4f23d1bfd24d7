//! The GitHub auth method: members of one organization log in with an access token.

mod api;
pub mod import;
mod login;
mod settings;

use conclave_mount::effects::{CHANGES, DELETES, LOGS_IN, SHOWS};
use conclave_mount::internal::{Claim, Coverage, Facts, Logins, NO_MANAGED_KEYS};
use conclave_mount::{Router, delete, get, list, post};
use conclave_provider::{decode, delete_row, list_rows, read_row};

use settings::{Config, read_mapping, write_config, write_mapping};

/// The auth method of type `github`.
pub fn auth() -> Router {
    let mappings = |[bare, folder, item]: [&'static str; 3]| {
        [
            get(bare, "List the mappings.", list_rows).does(SHOWS),
            list(folder, "List the mappings.", list_rows).does(SHOWS),
            get(item, "Read a mapping.", read_mapping).does(SHOWS).lowercase(),
            post(item, "Map a name to policies.", write_mapping).does(CHANGES).creates(item),
            delete(item, "Delete a mapping.", delete_row).does(DELETES),
        ]
    };
    Router::auth("github")
        .covering(COVERAGE)
        .with_facts(Facts::of_logins(Logins::Accounts))
        .serving([
            post("login", "Log in with a GitHub token.", login::login)
                .does(LOGS_IN.on("map/users/:username").secret(&["token"]))
                .public()
                .concurrent(),
            get("config", "Read the configuration.", read_row::<Config>)
                .does(SHOWS.user_data(&["alias_metadata"])),
            post("config", "Configure the organization.", write_config)
                .does(CHANGES.user_data(&["alias_metadata"])),
        ])
        .serving(mappings(["map/teams", "map/teams/", "map/teams/:name"]))
        .serving(mappings(["map/users", "map/users/", "map/users/:name"]))
        .on_renew_login(login::renew)
        .with_token_fields(|_, rows| {
            rows.get("config")?.map(|row| Ok(decode::<Config>(&row.value)?.token.0)).transpose()
        })
}

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::NotApplicable("nothing outside the cluster depends on its settings"),
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("an auth method returns no secret"),
    pause: Claim::NotApplicable("it changes no external system"),
    password_check: Claim::NotApplicable("it keeps no credential of an external system"),
    managed_keys: NO_MANAGED_KEYS,
};
