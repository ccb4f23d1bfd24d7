//! The secrets engine's routes.

pub(crate) mod config;
pub(crate) mod roles;

mod credentials;
mod sessions;
pub(crate) mod static_roles;
mod users;

use conclave_mount::{Router, delete, get, list, post};
use conclave_provider::rotation::{ROOT, run, start, undone};
use conclave_provider::{delete_row, list_rows, read_row};

use crate::keys::RootKey;
use config::Config;
use static_roles::StaticKey;

/// The secrets engine of type `aws`.
pub fn engine() -> Router {
    let issuing = ["creds/:name", "sts/:name"].into_iter().flat_map(|path| {
        let help = "Generate credentials from a role.";
        [get(path, help, credentials::issue).writes(), post(path, help, credentials::issue)]
    });
    Router::secrets("aws")
        .serving(issuing.map(|endpoint| endpoint.concurrent()))
        .serving([
            get("config/root", "Read the configuration.", read_row::<Config>),
            post("config/root", "Configure access to AWS.", config::write).creates("config/root"),
            post("config/rotate-root", "Rotate the mount's access key.", start::<RootKey<Config>>)
                .controls(),
            get("config/lease", "Read the TTLs of IAM users.", config::read_lease),
            post("config/lease", "Set the TTLs of IAM users.", config::write_lease),
            list("roles/", "List the roles.", list_rows),
            get("roles/:name", "Read a role.", roles::read),
            post("roles/:name", "Create or update a role.", roles::write).controls(),
            delete("roles/:name", "Delete a role.", delete_row),
            list("static-roles/", "List the static roles.", list_rows),
            get("static-roles/:name", "Read a static role.", static_roles::read),
            post("static-roles/:name", "Manage an IAM user's access key.", static_roles::write),
            delete(
                "static-roles/:name",
                "Delete a static role and its keys.",
                static_roles::delete,
            ),
            get("static-creds/:name", "Read a static role's key.", static_roles::credentials),
        ])
        .job(ROOT, run::<RootKey<Config>>)
        .with_undone_changes(undone)
        .job("rotation/static/:name", run::<StaticKey>)
        .job("delete-keys/:user/:ids", static_roles::delete_keys)
        .job("delete-user/:name", users::delete_abandoned)
        .on_revoke(users::revoke)
        .with_credential(users::describe)
        .repairable(&["config/root"])
}
