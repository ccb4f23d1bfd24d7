//! The secrets engine's routes.

pub(crate) mod config;
pub(crate) mod roles;

mod credentials;
mod sessions;
pub(crate) mod static_roles;
mod users;

use conclave_mount::effects::{CHANGES, CredentialKind, DELETES, Effects, READS, SHOWS, USES};
use conclave_mount::internal::{Claim, Coverage, Facts, NO_MANAGED_KEYS, SyncSource};
use conclave_mount::{RevocationInputs, Router, delete, get, list, post};
use conclave_provider::rotation::{ROOT, run, start, undone};
use conclave_provider::{confirmation, delete_row, list_rows, read_row, repair};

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
        .covering(COVERAGE)
        .with_facts(Facts::of_root_rotation(&["access_key"]))
        .serving(issuing.map(|endpoint| endpoint.does(ISSUES).concurrent()))
        .serving([
            get("config/root", "Read the configuration.", read_row::<Config>).does(SHOWS),
            post("config/root", "Configure access to AWS.", config::write)
                .does(CHANGES.secret(&["secret_key"]))
                .creates("config/root"),
            post("config/rotate-root", "Rotate the mount's access key.", start::<RootKey<Config>>)
                .does(CHANGES.on("config/root").rotating())
                .controls(),
            get("config/lease", "Read the TTLs of IAM users.", config::read_lease).does(SHOWS),
            post("config/lease", "Set the TTLs of IAM users.", config::write_lease).does(CHANGES),
            list("roles/", "List the roles.", list_rows).does(SHOWS),
            get("roles/:name", "Read a role.", roles::read)
                .does(SHOWS.user_data(&["iam_tags", "session_tags"])),
            post("roles/:name", "Create or update a role.", roles::write)
                .does(CHANGES.user_data(&["iam_tags", "session_tags"]))
                .controls(),
            delete("roles/:name", "Delete a role.", delete_row).does(DELETES),
            list("static-roles/", "List the static roles.", list_rows).does(SHOWS),
            get("static-roles/:name", "Read a static role.", static_roles::read).does(SHOWS),
            post("static-roles/:name", "Manage an IAM user's access key.", static_roles::write)
                .does(CHANGES),
            delete(
                "static-roles/:name",
                "Delete a static role and its keys.",
                static_roles::delete,
            )
            .does(DELETES),
            get("static-creds/:name", "Read a static role's key.", static_roles::credentials)
                .does(READS.using("static-roles/:name").secret(&["secret_key"])),
            post("repair-role/:name", "Rotate a key if AWS refuses it.", static_roles::repair)
                .does(CHANGES.on("static-roles/:name"))
                .controls(),
        ])
        .job(ROOT, run::<RootKey<Config>>)
        .held_in_trial(ROOT)
        .with_undone_changes(undone)
        .repairs("config/root", repair::lost::<RootKey<Config>>)
        .job("repair/config/root", repair::run::<RootKey<Config>>)
        .repairs("repair/config/root", repair::unfinished_repair::<RootKey<Config>>)
        .repairs("config/root", conclave_provider::restore::offer::<RootKey<Config>>)
        .repairs("restore/config/root", crate::restore::root::<Config>)
        .repairs("rotation/*job", repair::lost_rotation)
        .repairs("static-roles/:name", repair::lost::<StaticKey>)
        .job("repair/static-roles/:name", repair::run::<StaticKey>)
        .repairs("repair/static-roles/:name", repair::unfinished_repair::<StaticKey>)
        .repairs("static-roles/:name", repair::write_again)
        .repairs("static-roles/:name", conclave_provider::restore::offer::<StaticKey>)
        .repairs("restore/static-roles/:name", crate::restore::static_role)
        .repairs("static-users/:name", repair::ignore)
        .repairs(confirmation::ROWS, repair::ignore)
        .with_revocation_inputs(|_, storage| {
            RevocationInputs::of(storage, "config/root", |config: Config| {
                config.access.iam_endpoint
            })
        })
        .job("rotation/static/:name", run::<StaticKey>)
        .job("delete-keys/:user/:ids", static_roles::delete_keys)
        .job("delete-user/:name", users::delete_abandoned)
        .on_revoke(users::revoke)
        .with_credential(users::describe)
        .repairable(&["config/root"])
}

/// Either path can issue an STS session, which outlives the revocation of its lease.
const ISSUES: Effects = USES.on("roles/:name").issuing(CredentialKind::External).secret(&[
    "secret_key",
    "session_token",
    "security_token",
    "mfa_code",
]);

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::HOOK,
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::Hook(SyncSource::STATIC_ROLES),
    pause: Claim::HOOK,
    password_check: Claim::Manual("test the credentials of plugins and clouds by hand"),
    managed_keys: NO_MANAGED_KEYS,
};
