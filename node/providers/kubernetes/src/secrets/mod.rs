//! The secrets engine: service account tokens with a lease.

mod config;
mod role;

mod credentials;
mod objects;

pub mod import;

use conclave_mount::effects::{CHANGES, DELETES, SHOWS, USES};
use conclave_mount::internal::{Claim, Coverage, NO_MANAGED_KEYS};
use conclave_mount::{RevocationInputs, Router, delete, get, list, post};

/// The secrets engine of type `kubernetes`.
pub fn engine() -> Router {
    Router::secrets("kubernetes")
        .covering(COVERAGE)
        .serving([
            get("check", "Check that the node runs in a Kubernetes pod.", config::check)
                .does(SHOWS),
            get("config", "Read the configuration.", config::read).does(SHOWS),
            post("config", "Configure the connection to the API server.", config::write)
                .does(CHANGES.secret(&["service_account_jwt"])),
            delete("config", "Delete the configuration.", config::delete).does(DELETES),
            list("roles/", "List the roles.", role::list).does(SHOWS),
            get("roles/:name", "Read a role.", role::read)
                .does(SHOWS.user_data(&["extra_annotations", "extra_labels"]))
                .lowercase(),
            post("roles/:name", "Create or update a role.", role::write)
                .does(CHANGES.user_data(&["extra_annotations", "extra_labels"]))
                .controls()
                .creates("roles/:name"),
            delete("roles/:name", "Delete a role.", role::delete).does(DELETES),
            post("creds/:name", "Issue a service account token.", credentials::issue)
                .does(USES.on("roles/:name").secret(&["service_account_token"]))
                .lowercase()
                .concurrent(),
        ])
        .job("abandoned/:id", objects::delete_abandoned)
        .on_revoke(objects::revoke)
        .with_credential(objects::describe)
        .with_revocation_inputs(|_, storage| {
            RevocationInputs::of(storage, "config", |connection: crate::api::Connection| {
                connection.host
            })
        })
        .repairable(&["config"])
}

const COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::NotApplicable("it rotates nothing, and the core reports its leases"),
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("each credential has a lease of its own"),
    pause: Claim::HOOK,
    password_check: Claim::Manual("test the credentials of plugins and clouds by hand"),
    managed_keys: NO_MANAGED_KEYS,
};
