//! The SSH secrets engine: OpenSSH certificates and one-time passwords.
//!
//! The CA's private key is never returned. Certificates are not stored, so every node signs them. A
//! one-time password is stored as a hash, and the log entry that verifies it also deletes it.

mod ca;
mod issuers;
mod managed;
mod repair;
mod roles;
mod trash;

pub mod import;
mod otp;
mod sign;

mod certificate;
mod fields;
mod keys;
mod options;

use conclave_mount::effects::{CHANGES, CredentialKind, DELETES, Effects, SHOWS, USES};
use conclave_mount::fields::DurationMs;
use conclave_mount::internal::{Claim, Coverage, Facts, LostMount, SettingsRow};
use conclave_mount::{Operation, Router, delete, get, list, post};

/// The secrets engine of type `ssh`.
pub fn engine() -> Router {
    Router::secrets("ssh")
        .covering(COVERAGE)
        .with_facts(facts())
        .serving([
            get("config/ca", "Read the CA's public key.", ca::read).does(SHOWS),
            post("config/ca", "Generate, import or bind the CA key.", ca::write)
                .does(CHANGES.secret(&["private_key"])),
            delete("config/ca", "Delete the CA key.", ca::delete).does(DELETES_CA),
            get("public_key", "Read the CA's public key as text.", ca::public_key)
                .does(SHOWS)
                .public(),
            list("roles/", "List the roles.", roles::list).does(SHOWS),
            get("roles/:role", "Read a role.", roles::read).does(SHOWS.user_data(ROLE_MAPS)),
            post("roles/:role", "Create or replace a role.", roles::write)
                .does(CHANGES.user_data(ROLE_MAPS))
                .controls(),
            delete("roles/:role", "Delete a role.", roles::delete).does(DELETES),
            post("sign/:role", "Sign a public key.", sign::sign).does(SIGNS).read_only(),
            post("issue/:role", "Generate a key pair and sign it.", sign::issue)
                .does(SIGNS.secret(&["private_key"]))
                .read_only(),
            post("creds/:role", "Generate a one-time password.", otp::generate)
                .does(USES.on("roles/:role").secret(&["key"]))
                .concurrent(),
            post("verify", "Verify and spend a one-time password.", otp::verify)
                .does(USES.secret(&["otp"]))
                .public()
                .concurrent(),
            post("lookup", "List the OTP roles that allow an address.", otp::lookup)
                .does(SHOWS)
                .read_only(),
            get("config/zeroaddress", "Read which roles allow any address.", otp::read_open_roles)
                .does(SHOWS),
            post("config/zeroaddress", "Set which roles allow any address.", otp::write_open_roles)
                .does(CHANGES),
            delete(
                "config/zeroaddress",
                "Restrict all roles to their CIDR blocks.",
                otp::delete_open_roles,
            )
            .does(DELETES),
            delete("tidy/dynamic-keys", "Remove keys of Vault's former dynamic mode.", roles::tidy)
                .does(DELETES),
        ])
        .serving([
            list("issuers/", "List the issuers.", issuers::list).does(SHOWS),
            post("issuers/import", "Generate or import a further CA key.", issuers::create)
                .does(CHANGES.secret(&["private_key"])),
            post("issuers/import/:issuer_name", "Add a CA key with this name.", issuers::create)
                .does(CHANGES.on("issuer/:issuer_name").secret(&["private_key"])),
            get("issuer/:issuer_ref", "Read an issuer.", issuers::read).does(SHOWS),
            post("issuer/:issuer_ref", "Rename an issuer.", issuers::rename).does(CHANGES),
            delete("issuer/:issuer_ref", "Delete an issuer and its stored key.", issuers::delete)
                .does(DELETES_CA),
            get("issuer/:issuer_ref/public_key", "Read a public key as text.", issuers::public_key)
                .does(SHOWS.on("issuer/:issuer_ref"))
                .public(),
            get("config/issuers", "Read the default issuer's ID.", issuers::read_config)
                .does(SHOWS),
            post("config/issuers", "Set the default issuer.", issuers::write_config).does(CHANGES),
        ])
        .repairs("repaired/:name", |_, lost| {
            lost.ignore();
            Ok(())
        })
        .repairs(ca::ROW, repair::issuer)
        .repairs("issuers/:id", repair::issuer)
        .with_undone_changes(issuers::undone)
        .with_trash(&trash::Deleted)
        .on_local_revoke(otp::revoke)
}

/// The entries of a comma-separated list.
fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

/// Rounds down like Vault, but not to 0, which would select a default.
fn whole_seconds(DurationMs(ms): DurationMs) -> u64 {
    (ms / 1000).max(ms.min(1))
}

#[cfg(test)]
mod tests;

const DELETES_CA: Effects =
    DELETES.removing_key("this deletes a CA, which then signs no more keys");
const SIGNS: Effects = USES
    .on("roles/:role")
    .issuing(CredentialKind::SshCertificate)
    .user_data(&["critical_options", "extensions"]);

const ROLE_MAPS: &[&str] = &["default_critical_options", "default_extensions"];

const SETTINGS_ROWS: &[SettingsRow] = &[SettingsRow::whole("roles/:name")];

fn facts() -> Facts {
    Facts { settings_rows: SETTINGS_ROWS, lost_mount: LOST_MOUNT, ..Facts::default() }
}

const LOST_MOUNT: LostMount = LostMount {
    routes: &[
        (Operation::Read, "public_key"),
        (Operation::Read, "config/ca"),
        (Operation::Read, "issuer/:ref"),
        (Operation::Read, "issuer/:ref/public_key"),
        (Operation::List, "issuers/"),
    ],
    keys: &[(ca::ROW, "config/ca"), ("issuers/:id", "issuer/:id")],
    revocations: None,
};

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::HOOK,
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("it returns no stored credential"),
    pause: Claim::NotApplicable("it changes no external system"),
    password_check: Claim::NotApplicable("it keeps no credential of an external system"),
    managed_keys: Claim::Hook(issuers::bound_keys),
};
