//! Takes over leases and abandoned objects from another server, without contacting Kubernetes.

use std::time::Duration;

use conclave_mount::{Context, EngineError};
use prost::Message;

use super::objects::{LeaseRecord, Object, accounts_path, rbac_path};
use crate::api::is_name;

/// The objects that the other server created for one token. They share their name.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Objects {
    /// Their name.
    pub name: String,
    /// The namespace of those that have one.
    pub namespace: String,
    /// Whether there is a service account.
    pub has_account: bool,
    /// Where the role is, if there is one.
    pub role: Option<Scope>,
    /// Where the role binding is, if there is one.
    pub binding: Option<Scope>,
}

/// Where a role or role binding applies.
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scope {
    /// A `Role` or `RoleBinding`.
    Namespace,
    /// A `ClusterRole` or `ClusterRoleBinding`.
    Cluster,
}

/// The private data of a lease, whose revocation deletes the objects by name.
///
/// # Errors
/// A name is invalid.
pub fn lease(objects: &Objects) -> Result<Vec<u8>, EngineError> {
    Ok(objects.record()?.encode_to_vec())
}

/// Schedules the deletion of objects whose creation failed or was interrupted.
///
/// # Errors
/// A name is invalid.
pub fn delete_abandoned(cx: &mut Context<'_>, objects: &Objects) -> Result<(), EngineError> {
    let job = format!("abandoned/{}", hex::encode(cx.request.unique));
    cx.store(&job, &objects.record()?)?;
    cx.schedule(&job, Duration::ZERO)
}

impl Objects {
    fn record(&self) -> Result<LeaseRecord, EngineError> {
        let rbac = |resource: &str, scope: Option<Scope>| {
            scope.map(|scope| rbac_path(resource, &self.namespace, scope == Scope::Cluster))
        };
        let collections = [
            self.has_account.then(|| accounts_path(&self.namespace)),
            rbac("roles", self.role),
            rbac("rolebindings", self.binding),
        ];
        let object = |collection| Object { collection, uid: String::new() };
        let objects: Vec<_> = collections.into_iter().flatten().map(object).collect();
        if objects.is_empty() || (is_name(&self.name) && is_name(&self.namespace)) {
            return Ok(LeaseRecord { name: self.name.clone(), owner: String::new(), objects });
        }
        Err(EngineError::invalid("the name or namespace is not a valid Kubernetes name"))
    }
}
