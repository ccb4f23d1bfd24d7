//! `sys/projects`: projects, their environments and their members.
//!
//! ```text
//! secret/shop/dev                              an environment
//! sys/policies/acl/project.shop.dev.read       a role; a project exists while it has one
//! identity/group/name/project.shop.dev.read    the people with that role
//! auth/approle/role/project.shop.ci            an application
//! ```
//!
//! Every change and every read of a secret is a request of the caller. Only names are read directly:
//! those of a project's roles for its members, and those of its people and applications for its
//! admins. Rules that let them list these would reveal every other project too.

// Handlers.
mod grants;
mod keys;
mod lifecycle;
mod promote;
mod views;

mod applications;
mod members;
mod policies;
mod project;

use conclave_kernel::endpoint::{Endpoint, delete, get, list, post};
use conclave_kernel::{Error, ErrorCode};
use conclave_mount::effects::{ROUTINE, SHOWS};
use serde_json::Value;

pub(crate) fn routes() -> Vec<Endpoint> {
    let project = "sys/projects/:project";
    let routes = [
        list("sys/projects", "List the caller's projects.", views::list).does(SHOWS),
        get(project, "Read a project's environments and members.", views::show).does(SHOWS),
        post(project, "Create a project, or add environments.", lifecycle::create).does(ROUTINE),
        delete(project, "Delete a project. Its secrets stay.", lifecycle::delete).does(ROUTINE),
        post("sys/projects/:project/grant", "Grant a role.", grants::grant)
            .does(ROUTINE.secret(&["role_id", "secret_id"])),
        post("sys/projects/:project/revoke", "Revoke roles.", grants::revoke)
            .does(ROUTINE)
            .removes(),
        get("sys/projects/:project/keys", "List the keys of each environment.", keys::table)
            .does(SHOWS),
        post("sys/projects/:project/promote", "Copy keys to another environment.", promote::serve)
            .does(ROUTINE),
    ];
    routes.map(Endpoint::composite).into()
}

/// Maps a 404 to `None`.
fn found<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.code == ErrorCode::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn denied(reason: &str) -> Error {
    Error::new(ErrorCode::PermissionDenied, format!("permission denied: {reason}"))
}
