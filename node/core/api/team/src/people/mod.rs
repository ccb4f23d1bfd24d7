//! People: an entity, its logins and its groups, managed as one.
//!
//! Changes to another person are steps with the caller's token. Only `invitation` and `account`
//! write directly, and only the password and second factor of someone who has proved the current
//! password.

// Handlers.
mod account;
mod invitation;
mod invite;
mod remove;
mod roles;
mod show;

// Building blocks.
mod access;
mod change;
mod comparison;
mod directory;
mod exposure;
mod password;
mod person;
mod remaining;
mod revocation;
mod steps;

use conclave_kernel::endpoint::{Endpoint, get, list, post};
use conclave_mount::effects::{CHANGES, ROUTINE, SHOWS};

pub(crate) use roles::{assign, holders};

pub(crate) fn routes() -> Vec<Endpoint> {
    let people = [
        list("sys/people", "List people with their logins and roles.", show::list).does(SHOWS),
        get("sys/people/:name", "Read a person's logins, roles and paths.", show::read).does(SHOWS),
        post("sys/people/:name/invite", "Invite a person.", invite::invite)
            .does(ROUTINE.secret(&["token"]))
            .composite(),
        post("sys/people/:name/roles", "Add or remove a person's roles.", roles::write)
            .does(ROUTINE)
            .controls()
            .composite(),
        post("sys/people/:name/remove", "End all of a person's access.", remove::remove)
            .does(ROUTINE)
            .removes()
            .composite(),
        post("sys/people/:name/unblock", "Let a removed person sign in again.", remove::unblock)
            .does(ROUTINE)
            .composite(),
        post("sys/invitation/lookup", "Read an invitation without using it.", invitation::lookup)
            .does(SHOWS.secret(&["token", "totp"]))
            .read_only()
            .public(),
        post("sys/invitation/accept", "Accept an invitation.", invitation::accept)
            .does(CHANGES.secret(&["token", "password", "totp_secret", "totp_code"]))
            .concurrent()
            .public(),
        get("sys/account", "Read the caller's name, roles and paths.", account::read)
            .uncounted()
            .does(SHOWS)
            .composite(),
        post("sys/account/second-factor/generate", "Generate a TOTP secret.", account::generate)
            .does(SHOWS.secret(&["secret", "url", "barcode"]))
            .read_only()
            .composite(),
    ];
    // Like composite routes, these need no grant. Unlike them, they commit their own transaction.
    let own = [
        post("sys/account/password", "Change the caller's password.", account::change_password)
            .does(CHANGES.secret(&["current_password", "password"])),
        post(
            "sys/account/second-factor/enable",
            "Set the caller's second factor.",
            account::enable,
        )
        .does(CHANGES.secret(&[
            "current_password",
            "current_code",
            "totp_secret",
            "totp_code",
        ])),
        post("sys/account/second-factor/disable", "Delete the second factor.", account::disable)
            .does(CHANGES.secret(&["current_password", "current_code"])),
    ];
    people.into_iter().chain(own.map(|route| route.composite().writes().controls())).collect()
}
