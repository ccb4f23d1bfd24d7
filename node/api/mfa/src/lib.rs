//! A second factor between a login and its token: codes that are made of a key and the time.
//!
//! ```text
//! identity/mfa                       methods, and which logins need one
//! identity/mfa-keys/<entity id>      an entity's keys, the newest code that was used, and failures
//! ```
//!
//! A login that needs more than it brought is answered with what it needs, and an id that carries the
//! login itself, sealed: nothing is stored, and any node goes on with it. Whoever sends that id with a
//! code gets the token. A code's use is part of the entry that makes the token, and what was read is a
//! condition of it, so one code is good for one token, whoever leads.
//!
//! A rule holds in the namespaces below its own too, for the types of auth methods that it names. An entity's
//! keys stand in the entity's namespace, also those for a method from above.

// The order to read in.
mod demand;
mod pending;
mod validate;

mod enforcements;
mod keys;
mod methods;

// What the above stands on.
mod pass_codes;
mod record;
mod settings;

#[cfg(test)]
pub(crate) mod testing;

pub(crate) use demand::Demand;
pub(crate) use keys::{forget_keys, merge_keys};
pub use pass_codes::PassCodes;
pub(crate) use pending::ask_for_more;

use conclave_mount::Operation::{Delete, List, Read, Write};

use super::{reads, writes};
use crate::routes::Handler::Anybody;
use crate::routes::Kind::WritesRows;
use crate::routes::{CoreRoute, Tokenless};

pub(crate) const ROUTES: &[CoreRoute] = &[
    CoreRoute::new(
        "sys/mfa/validate",
        Write,
        WritesRows,
        Anybody(validate::validate),
        "Complete a login that requires MFA.",
    )
    .apart()
    .tokenless(Tokenless::Always)
    .takes(&[validate::VALIDATE]),
    reads("identity/mfa/method", List, methods::list, "List MFA methods."),
    reads("identity/mfa/method/:id", Read, methods::read, "Read an MFA method."),
    reads("identity/mfa/method/totp", List, methods::list, "List TOTP MFA methods."),
    writes("identity/mfa/method/totp", Write, methods::create, "Create a TOTP MFA method.")
        .takes(&[methods::METHOD]),
    writes(
        "identity/mfa/method/totp/generate",
        Write,
        keys::make_own,
        "Generate a TOTP secret for the caller's entity.",
    )
    .takes(&[keys::OWN]),
    writes(
        "identity/mfa/method/totp/admin-generate",
        Write,
        keys::make,
        "Generate a TOTP secret for an entity.",
    )
    .takes(&[keys::KEY]),
    writes(
        "identity/mfa/method/totp/admin-destroy",
        Write,
        keys::destroy,
        "Destroy an entity's TOTP secret.",
    )
    .takes(&[keys::KEY]),
    reads("identity/mfa/method/totp/:id", Read, methods::read, "Read a TOTP MFA method."),
    writes("identity/mfa/method/totp/:id", Write, methods::change, "Update a TOTP MFA method.")
        .takes(&[methods::METHOD]),
    writes("identity/mfa/method/totp/:id", Delete, methods::delete, "Delete a TOTP MFA method."),
    reads("identity/mfa/login-enforcement", List, enforcements::list, "List login enforcements."),
    reads(
        "identity/mfa/login-enforcement/:name",
        Read,
        enforcements::read,
        "Read a login enforcement.",
    ),
    writes(
        "identity/mfa/login-enforcement/:name",
        Write,
        enforcements::write,
        "Create or update a login enforcement, which selects the logins that require MFA.",
    )
    .takes(&[enforcements::ENFORCEMENT]),
    writes(
        "identity/mfa/login-enforcement/:name",
        Delete,
        enforcements::delete,
        "Delete a login enforcement.",
    ),
];
