//! The secrets engine: service account tokens with a lease.

mod config;
mod role;

mod credentials;
mod objects;

pub mod import;

use conclave_mount::{Router, delete, get, list, post};

/// The secrets engine of type `kubernetes`.
pub fn engine() -> Router {
    Router::secrets("kubernetes")
        .serving([
            get("check", "Check that the node runs in a Kubernetes pod.", config::check),
            get("config", "Read the configuration.", config::read),
            post("config", "Configure the connection to the API server.", config::write),
            delete("config", "Delete the configuration.", config::delete),
            list("roles/", "List the roles.", role::list),
            get("roles/:name", "Read a role.", role::read).lowercase(),
            post("roles/:name", "Create or update a role.", role::write)
                .controls()
                .creates("roles/:name"),
            delete("roles/:name", "Delete a role.", role::delete),
            post("creds/:name", "Issue a service account token.", credentials::issue)
                .lowercase()
                .concurrent(),
        ])
        .job("abandoned/:id", objects::delete_abandoned)
        .on_revoke(objects::revoke)
        .with_credential(objects::describe)
        .repairable(&["config"])
}
