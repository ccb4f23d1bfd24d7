//! The database secrets engine: leased users and rotated passwords for PostgreSQL, MySQL, MariaDB,
//! Redis, Valkey and MongoDB, and for any other database through a plugin from the catalog.
//!
//! Storage is always ahead of the database. A username is stored in its lease before the user is
//! created, and a password is stored as pending before it is set. So a crash between any two steps
//! leaves no user without a lease and no password that nobody knows. The exception is a user that
//! an external plugin is creating, because the plugin chooses its name.
//!
//! The drivers parse what a database sends, so they run in child processes. See
//! [`enable_driver_processes`].
//!
//! Each driver is a default cargo feature: `postgresql`, `mysql`, `redis` and `mongodb`. Without its
//! driver a connection stays stored, and its revocations and rotations wait.

#![cfg_attr(
    not(all(feature = "mongodb", feature = "mysql", feature = "postgresql", feature = "redis")),
    allow(dead_code, reason = "each driver uses only a part of the shared code")
)]

mod connections;
mod credentials;
pub mod import;
mod lost;
mod password_check;
mod restore;
mod roles;
mod root_rotation;
mod static_roles;
mod trash;
mod undone;

mod account;
mod alternate;
mod built_in;
mod details;
mod driver;
mod driver_process;
mod external;
mod fields;
mod keys;
mod plugin;
mod pool;
mod records;
mod sessions;
mod sql;
mod warnings;

use conclave_mount::effects::{CHANGES, DELETES, Effects, READS, SHOWS, USES};
use conclave_mount::internal::{Claim, Coverage, Facts, NO_MANAGED_KEYS, SyncSource};
use conclave_mount::{Router, delete, get, list, post};
use conclave_provider::{confirmation, repair};

pub use driver_process::enable_driver_processes;
pub use plugin::BUILT_IN_PLUGINS;

/// The engine of type `database`.
pub fn engine() -> Router {
    routes()
        .job("rotate-root/:name", root_rotation::run)
        .job("rotate-role/:name", static_roles::run)
        .held_in_trial("rotate-root/:name")
        .with_password_check("config/:name", password_check::connection)
        .with_password_check("static-roles/:name", password_check::static_role)
        .with_undone_changes(undone::rotations)
        .repairs("config/:name", repair::lost::<records::Connection>)
        .job("repair/config/:name", repair::run::<records::Connection>)
        .repairs("repair/config/:name", repair::unfinished_repair::<records::Connection>)
        .repairs("config/:name", conclave_provider::restore::offer::<records::Connection>)
        .repairs("restore/config/:name", restore::connection)
        .repairs("static-roles/:name", repair::lost::<records::StaticRole>)
        .job("repair/static-roles/:name", repair::run::<records::StaticRole>)
        .repairs("repair/static-roles/:name", repair::unfinished_repair::<records::StaticRole>)
        .repairs("static-roles/:name", conclave_provider::restore::offer::<records::StaticRole>)
        .repairs("static-roles/:name", lost::both_users)
        .repairs("restore/static-roles/:name", restore::static_role)
        .repairs(confirmation::ROWS, repair::ignore)
        .repairs(conclave_provider::internal::ALTERNATING_ROWS, repair::ignore)
        .with_trash(&trash::Deleted)
        .on_renew(credentials::renew)
        .on_revoke(credentials::revoke)
        .with_credential(credentials::describe)
        .with_revocation_inputs(lost::revocation_inputs)
        .repairable(&["config/:name", "roles/:name"])
}

fn routes() -> Router {
    Router::secrets("database")
        .covering(COVERAGE)
        .with_facts(Facts {
            runs_database_plugins: true,
            ..Facts::of_root_rotation(&["skip_static_role_import_rotation"])
        })
        .serving([
            list("config/", "List connections.", connections::list).does(SHOWS),
            get("config/:name", "Read a connection, without its secrets.", connections::read)
                .does(SHOWS.user_data(&["connection_details"])),
            post("config/:name", "Create or update a connection.", connections::write)
                .does(CHANGES.secret(CONNECTION_SECRETS))
                .creates("config/:name"),
            delete("config/:name", "Delete a connection.", connections::delete).does(DELETES),
            post("config/:name/verify", "Test settings without saving them.", connections::verify)
                .does(USES.on("config/:name").secret(CONNECTION_SECRETS)),
            post("config/:name/ping", "Test a stored connection.", connections::ping)
                .does(USES.on("config/:name")),
            post("reset/:name", "Close and reopen a connection's sessions.", connections::reset)
                .does(CHANGES.on("config/:name")),
            post("reload/:plugin_name", "Reset every connection of a plugin.", connections::reload)
                .does(CHANGES),
            post("rotate-root/:name", "Rotate a connection's own password.", root_rotation::rotate)
                .does(CHANGES.on("config/:name").rotating())
                .controls(),
        ])
        .serving([
            list("roles/", "List dynamic roles.", roles::list).does(SHOWS),
            get("roles/:name", "Read a dynamic role.", roles::read)
                .does(SHOWS.user_data(&["credential_config"])),
            post("roles/:name", "Create or update a dynamic role.", roles::write)
                .does(CHANGES.secret(&["credential_config"]))
                .controls()
                .creates("roles/:name"),
            delete("roles/:name", "Delete a dynamic role.", roles::delete).does(DELETES),
            get("creds/:name", "Create a database user with a lease.", credentials::issue)
                .does(USES.on("roles/:name").secret(&[
                    "password",
                    "rsa_private_key",
                    "private_key",
                ]))
                .writes()
                .concurrent(),
        ])
        .serving([
            list("static-roles/", "List static roles.", static_roles::list).does(SHOWS),
            get("static-roles/:name", "Read a static role.", static_roles::read)
                .does(SHOWS.user_data(&["credential_config"])),
            post("static-roles/:name", "Create or update a static role.", static_roles::write)
                .does(CHANGES.secret(STATIC_ROLE_SECRETS).planned())
                .creates("static-roles/:name"),
            delete("static-roles/:name", "Delete a static role.", static_roles::delete)
                .does(DELETES),
            get("static-creds/:name", "Read a static role's password.", static_roles::credentials)
                .does(READS_STATIC),
            get(
                "static-creds/:name/previous",
                "Read the replaced password of a static role that has two users.",
                static_roles::previous,
            )
            .does(READS_STATIC.on("static-creds/:name").previous()),
            post("rotate-role/:name", "Rotate a static role's password.", static_roles::rotate)
                .does(CHANGES.on("static-roles/:name").rotating().planned())
                .controls(),
            post("repair-role/:name", "Rotate a password if a login fails.", static_roles::repair)
                .does(CHANGES.on("static-roles/:name"))
                .controls(),
        ])
}

const READS_STATIC: Effects =
    READS.using("static-roles/:name").secret(&["password", "rsa_private_key"]);

const STATIC_ROLE_SECRETS: &[&str] = &["password", "self_managed_password", "credential_config"];

const CONNECTION_SECRETS: &[&str] =
    &["password", "connection_url", "private_key", "tls_certificate_key"];

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::HOOK,
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::Hook(SyncSource::STATIC_ROLES),
    pause: Claim::HOOK,
    password_check: Claim::HOOK,
    managed_keys: NO_MANAGED_KEYS,
};
