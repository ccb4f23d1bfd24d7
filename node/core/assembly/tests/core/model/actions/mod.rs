//! Everything that can happen in a case.
//!
//! An action makes its choices with `world.dice`, and predicts nothing: it returns `None` if it has
//! nothing to act on or the cluster refuses.

pub(super) mod credentials;
mod guards;
pub(super) mod operations;
mod people;
pub(super) mod secrets;
pub(super) mod trash;

use super::properties::{leak, partial_undo, undo, who_can};
use super::world::World;

pub(super) struct Action {
    pub(super) name: &'static str,
    /// The share of cases that use it. Keep it low for an action that prevents all-clears.
    pub(super) percent: u64,
    /// Its relative frequency in those cases.
    pub(super) weight: usize,
    pub(super) run: Run,
}

type Run = fn(&mut World) -> Option<()>;

const fn action(name: &'static str, percent: u64, weight: usize, run: Run) -> Action {
    Action { name, percent, weight, run }
}

pub(super) const ALL: &[Action] = &[
    action("issue an unrelated token", 100, 4, credentials::issue_token),
    action("create a token", 80, 8, credentials::create_token),
    action("revoke a token", 40, 2, credentials::revoke_token),
    action("create a secret ID", 60, 5, credentials::create_secret_id),
    action("read a role ID", 25, 3, credentials::read_role_id),
    action("set a password", 15, 2, credentials::set_password),
    action("issue a certificate", 40, 4, credentials::issue_certificate),
    action("create a lease", 50, 4, credentials::create_lease),
    action("log in", 90, 9, credentials::log_in),
    action("unwrap", 80, 7, credentials::unwrap),
    action("rewrap", 40, 3, credentials::rewrap),
    action("read a secret", 90, 8, secrets::read),
    action("share a password", 30, 3, secrets::share),
    action("write a secret", 50, 3, secrets::write),
    action("edit a secret but keep a password", 50, 4, secrets::edit),
    action("copy a password by hand", 50, 4, secrets::copy_by_hand),
    action("copy or move a secret", 50, 5, secrets::copy_or_move),
    action("invite a person", 20, 3, people::invite),
    action("accept an invitation", 25, 3, people::accept),
    action("remove a person", 30, 2, people::remove),
    action("change a group", 40, 2, guards::change_group),
    action("change a condition", 25, 2, guards::change_condition),
    action("change a role", 40, 2, guards::change_role),
    action("disable or enable an entity", 25, 2, guards::toggle_entity),
    action("enforce MFA", 35, 3, guards::enforce_mfa),
    action("revoke a certificate by CRL", 35, 2, guards::publish_crl),
    action("delete an object", 50, 4, trash::delete_object),
    action("delete a container", 35, 2, trash::delete_container),
    action("restore", 60, 4, trash::restore),
    action("purge", 30, 2, trash::purge),
    action("remount", 35, 3, operations::remount),
    action("lock or unlock the namespace", 20, 2, operations::toggle_lock),
    action("pause or resume", 15, 2, operations::toggle_pause),
    action("stop or start the database", 15, 2, operations::toggle_database),
    action("turn the history off or on", 15, 3, operations::toggle_history),
    action("evict history by size", 12, 1, operations::evict_by_size),
    action("evict history by age", 15, 1, operations::evict_by_age),
    action("wait", 40, 2, operations::wait),
    action("restart", 40, 2, operations::restart),
    action("crash", 12, 1, operations::crash),
    action("check who can read", 50, 2, who_can::check_readers),
    action("check who can escalate", 40, 3, who_can::check_escalation),
    action("delete and restore", 50, 2, undo::check),
    action("lift a restriction, delete and restore", 40, 4, partial_undo::check),
    action("check who can lift another's restriction", 35, 3, who_can::check_lifting),
    REVOKE,
    REOPEN,
];

/// The last steps of every case.
pub(super) const ENDING: &[Action] = &[REVOKE, REVOKE, REVOKE, REOPEN, REVOKE];

const REVOKE: Action = action("revoke a leak", 50, 2, leak::revoke);
const REOPEN: Action = action("unlock, resume and restore everything", 20, 1, operations::reopen);
