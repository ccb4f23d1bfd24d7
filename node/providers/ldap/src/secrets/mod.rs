//! The secrets engine: static roles, dynamic roles and libraries of accounts to check out.

pub(crate) mod config;

pub(crate) mod account;
mod check_out;
pub(crate) mod library;
pub(crate) mod static_roles;

pub(crate) mod dynamic;
mod ldif;
mod lost;
mod restore;

pub mod import;

use conclave_mount::effects::{ALL, CHANGES, DELETES, READS, SHOWS, USES};
use conclave_mount::internal::{Claim, Coverage, Facts, NO_MANAGED_KEYS, SyncSource};
use conclave_mount::{Context, Credential, EngineError, Lease, Router, delete, get, list, post};
use conclave_provider::{confirmation, decode, delete_row, list_rows, read_row, repair, rotation};

use crate::root::{NEXT_PASSWORD, Root};
use config::Config;

/// The `ldap` secrets engine.
pub fn engine() -> Router {
    router("ldap")
}

/// The same engine under its older type name, `openldap`.
pub fn openldap() -> Router {
    router("openldap")
}

fn router(kind: &'static str) -> Router {
    routes(kind)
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
        .job("account/:id", account::run)
        .with_password_check("account/:id", account::check_password)
        .with_undone_changes(account::undone)
        .repairs("account/:id", lost::account)
        .repairs(confirmation::ROWS, repair::ignore)
        .job("repair/account/:id", repair::run::<account::Account>)
        .repairs("repair/account/:id", repair::unfinished_repair::<account::Account>)
        .repairs("static-role/*name", repair::write_again)
        .repairs("static-role/*name", restore::offer)
        .repairs("restore/static-role/*name", restore::static_role)
        .repairs("library/*name", repair::write_again)
        .with_revocation_inputs(lost::revocation_inputs)
        .on_renew(renew)
        .on_revoke(revoke)
        .with_credential(describe)
        .repairable(&["config"])
}

fn routes(kind: &'static str) -> Router {
    let rotate_root = rotation::start::<Root<Config>>;
    let named = [
        list("static-role/*name", "List the static roles below a path.", list_rows).does(SHOWS),
        get("static-role/*name", "Read a static role.", static_roles::read).does(SHOWS),
        post("static-role/*name", "Create or update a static role.", static_roles::write)
            .does(CHANGES)
            .creates("static-role/*name"),
        delete("static-role/*name", "Delete a static role.", static_roles::delete).does(DELETES),
        get("static-cred/*name", "Read a static role's password.", static_roles::credentials)
            .does(READS.using("static-role/*name").secret(&["password", "last_password"])),
        post("rotate-role/*name", "Rotate a static role's password.", static_roles::rotate)
            .does(CHANGES.on("static-role/*name").rotating())
            .controls(),
        post("repair-role/*name", "Rotate a password if a login fails.", static_roles::repair)
            .does(CHANGES.on("static-role/*name"))
            .controls(),
        list("role/*name", "List the dynamic roles below a path.", list_rows).does(SHOWS),
        get("role/*name", "Read a dynamic role.", read_row::<dynamic::Role>).does(SHOWS),
        post("role/*name", "Create or update a dynamic role.", dynamic::write)
            .does(CHANGES)
            .controls()
            .creates("role/*name"),
        delete("role/*name", "Delete a dynamic role.", delete_row).does(DELETES),
        get("creds/*name", "Create a leased account.", dynamic::issue)
            .does(USES.on("role/*name").secret(&["password"]))
            .writes()
            .concurrent(),
        post("library/manage/*name/check-in", "Check in anyone's accounts.", check_out::force)
            .does(CHANGES.on("library/*name"))
            .removes(),
        post("library/*name/check-in", "Check in the caller's accounts.", check_out::check_in)
            .does(CHANGES.on("library/*name"))
            .removes(),
        post("library/*name/check-out", "Check out an account.", check_out::check_out)
            .does(USES.on("library/*name").secret(&["password"])),
        get("library/*name/status", "Show which accounts are available.", check_out::status)
            .does(SHOWS.on("library/*name").user_data(ALL)),
        list("library/*name", "List the sets below a path.", list_rows).does(SHOWS),
        get("library/*name", "Read a set of accounts.", read_row::<library::Set>).does(SHOWS),
        post("library/*name", "Create or update a set.", library::write)
            .does(CHANGES)
            .creates("library/*name"),
        delete("library/*name", "Delete a set.", library::delete).does(DELETES),
    ];
    Router::secrets(kind)
        .covering(COVERAGE)
        .with_facts(Facts::of_root_rotation(&["skip_static_role_import_rotation"]))
        .serving([
            get("config", "Read the configuration.", config::read).does(SHOWS),
            post("config", "Configure the directory.", config::write)
                .does(CHANGES.secret(&["bindpass", "client_tls_key"]))
                .creates("config"),
            delete("config", "Delete the configuration.", config::delete).does(DELETES),
            post("rotate-root", "Rotate the bind account's password.", rotate_root)
                .does(CHANGES.on("config").rotating())
                .controls(),
            list("static-role/", "List the static roles.", list_rows).does(SHOWS),
            list("role/", "List the dynamic roles.", list_rows).does(SHOWS),
            list("library/", "List the sets of accounts.", list_rows).does(SHOWS),
        ])
        .serving(named.map(|endpoint| endpoint.lowercase()))
}

async fn renew(mut cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    match lease.path.strip_prefix("creds/") {
        Some(role) => dynamic::role(&mut cx, &role.to_lowercase()).map(drop),
        None => check_out::renew(cx, lease),
    }
}

async fn revoke(cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    match lease.path.starts_with("creds/") {
        true => dynamic::revoke(cx, lease).await,
        false => check_out::revoke(cx, lease).await,
    }
}

/// The DNs that the deletion changes, or the name of a checked-out account.
fn describe(lease: &Lease) -> Option<Credential> {
    if !lease.path.starts_with("creds/") {
        return Some(Credential::named(decode::<account::CheckOut>(&lease.private).ok()?.username));
    }
    let records = ldif::parse("deletion_ldif", &String::from_utf8_lossy(&lease.private)).ok()?;
    let mut dns: Vec<_> = records.into_iter().map(|record| record.dn).collect();
    dns.dedup();
    Some(Credential::named(dns.join("; ")))
}

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::HOOK,
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::Hook(SyncSource::StaticRoles {
        roles: "static-role/",
        credentials: "static-cred/",
    }),
    pause: Claim::HOOK,
    password_check: Claim::HOOK,
    managed_keys: NO_MANAGED_KEYS,
};
