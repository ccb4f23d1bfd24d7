//! A secrets engine that manages accounts by calling the operator's HTTPS endpoint.
//!
//! Conclave chooses each name and password and commits its intent before it calls. After a crash it
//! can therefore revoke a credential, or repeat a rotation, whose outcome it never learned.

mod dynamic;
mod endpoint;
mod lost;
mod static_roles;

use conclave_mount::effects::{ALL, CHANGES, DELETES, Effects, READS, SHOWS, USES};
use conclave_mount::internal::{Claim, Coverage, NO_MANAGED_KEYS, SyncSource};
use conclave_mount::{Context, EngineError, Router, delete, get, list, post};
use conclave_provider::{Secret, confirmation, delete_row, list_rows, read_row, repair};

/// The secrets engine of type `webhook`.
pub fn engine() -> Router {
    Router::secrets("webhook")
        .covering(COVERAGE)
        .serving([
            get("config", "Read the endpoint's settings.", read_row::<endpoint::Config>)
                .does(SHOWS),
            post("config", "Configure the endpoint.", endpoint::configure)
                .does(CHANGES.secret(&["signing_secret"]))
                .creates("config"),
            list("roles/", "List the roles.", list_rows).does(SHOWS),
            get("roles/:name", "Read a role.", read_row::<dynamic::Role>)
                .does(SHOWS.user_data(&["parameters"])),
            post("roles/:name", "Create or update a role.", dynamic::write)
                .does(CHANGES.user_data(&["parameters"]))
                .controls()
                .creates("roles/:name"),
            delete("roles/:name", "Delete a role. Its leases stay.", delete_row).does(DELETES),
            get("creds/:name", "Create a leased credential.", dynamic::issue)
                .does(USES.on("roles/:name").secret(ALL))
                .writes()
                .concurrent(),
            list("static-roles/", "List the static roles.", list_rows).does(SHOWS),
            get("static-roles/:name", "Read a static role.", static_roles::read)
                .does(SHOWS.user_data(&["parameters"])),
            post("static-roles/:name", "Manage an existing account.", static_roles::write)
                .does(CHANGES.user_data(&["parameters"]).planned())
                .creates("static-roles/:name"),
            delete("static-roles/:name", "Stop managing an account.", static_roles::delete)
                .does(DELETES),
            get("static-creds/:name", "Read an account's credential.", static_roles::credential)
                .does(READS_STATIC),
            get(
                "static-creds/:name/previous",
                "Read the replaced credential of a static role that has two accounts.",
                static_roles::previous,
            )
            .does(READS_STATIC.on("static-creds/:name").previous()),
            post("rotate-role/:name", "Rotate an account's credential.", static_roles::rotate)
                .does(CHANGES.on("static-roles/:name").rotating().planned())
                .controls(),
        ])
        .job("accounts/:name", static_roles::run)
        .with_undone_changes(static_roles::undone)
        .repairs("accounts/:name", lost::account)
        .repairs("static-roles/:name", lost::static_role)
        .repairs(confirmation::ROWS, repair::ignore)
        .repairs(conclave_provider::internal::ALTERNATING_ROWS, repair::ignore)
        .on_renew(dynamic::renew)
        .on_revoke(dynamic::revoke)
        .with_credential(dynamic::describe)
        .with_revocation_inputs(endpoint::revocation_inputs)
        .repairable(&["config"])
}

/// Without a policy: 128 random bits, and each character class that password rules ask for.
fn make_password(cx: &mut Context<'_>, policy: &str) -> Result<Secret, EngineError> {
    if policy.is_empty() {
        return Ok(Secret(format!("a1-Z{}", hex::encode(cx.random::<16>()))));
    }
    Ok(Secret(cx.password(policy)?.to_string()))
}

const READS_STATIC: Effects =
    READS.using("static-roles/:name").secret(&["password"]).user_data(ALL);

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::HOOK,
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::Hook(SyncSource::STATIC_ROLES),
    pause: Claim::HOOK,
    password_check: Claim::Manual("test the endpoint's accounts by hand"),
    managed_keys: NO_MANAGED_KEYS,
};

#[cfg(test)]
mod tests {
    use conclave_provider::testing::assert_layouts;

    use super::*;

    #[test]
    fn stored_layouts_are_stable() {
        assert_layouts(&[
            endpoint::Config::LAYOUT,
            dynamic::Role::LAYOUT,
            static_roles::StaticRole::LAYOUT,
        ]);
    }
}
