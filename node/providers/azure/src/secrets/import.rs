//! Takes over roles, leases and abandoned objects from another server, without contacting Azure.
//!
//! Imported objects are known by their IDs, because their display names need not be unique.

use std::time::Duration;

use conclave_mount::{Context, EngineError};
use conclave_provider::{Setting, require};

use super::grant::Grant;
use super::roles::Role;

/// An application that the other server created, and what belongs to it.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Application {
    /// Its object ID.
    pub object_id: String,
    /// The object ID of its service principal, if known.
    pub principal_id: String,
    /// The resource IDs of its role assignments, in the order of its role's `azure_roles`.
    pub assignments: Vec<String>,
    /// The object IDs of its groups.
    pub groups: Vec<String>,
    /// Whether it is purged when it is deleted.
    pub permanently_delete: bool,
}

/// Stores a role at the request's path, with the settings in its body, in which every Azure role
/// and group has its ID. `persistent` is the application of a role with `persist_app`.
///
/// # Errors
/// The settings are invalid.
pub fn role(cx: &mut Context<'_>, persistent: Option<&Application>) -> Result<(), EngineError> {
    let mut role = Role::default();
    role.update(cx.request.parse()?)?;
    role.check()?;
    require!(
        role.has_persistent_application() == persistent.is_some(),
        "'persist_app' does not match the role's application"
    );
    if let Some(application) = persistent {
        let grant = Grant::of_application(cx, application, &role.azure_roles.0)?;
        role.persistent = grant.row();
        cx.store(&grant.row(), &grant)?;
    }
    cx.store(&cx.request.path, &role)
}

/// The private data of a lease on an application.
///
/// # Errors
/// An assignment's ID is malformed.
pub fn application_lease(
    cx: &mut Context<'_>,
    application: &Application,
) -> Result<Vec<u8>, EngineError> {
    let grant = Grant::of_application(cx, application, &[])?;
    lease(cx, &grant)
}

/// The private data of a lease on one password of an existing application.
///
/// # Errors
/// As a write.
pub fn password_lease(
    cx: &mut Context<'_>,
    application_id: &str,
    key_id: &str,
) -> Result<Vec<u8>, EngineError> {
    let grant = Grant::of_password(cx, application_id, key_id);
    lease(cx, &grant)
}

/// Schedules the deletion of an application or of role assignments whose creation failed or was
/// interrupted.
///
/// # Errors
/// An assignment's ID is malformed.
pub fn delete_abandoned(
    cx: &mut Context<'_>,
    application: &Application,
) -> Result<(), EngineError> {
    let mut grant = Grant::of_application(cx, application, &[])?;
    grant.is_revoked = true;
    cx.schedule(&grant.row(), Duration::ZERO)?;
    cx.store(&grant.row(), &grant)
}

fn lease(cx: &mut Context<'_>, grant: &Grant) -> Result<Vec<u8>, EngineError> {
    cx.store(&grant.row(), grant)?;
    Ok(grant.lease_data().into_bytes())
}
