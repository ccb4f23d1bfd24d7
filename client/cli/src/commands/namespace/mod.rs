//! `conclave namespace`: manages the children of the current namespace.

mod create;
mod delete;
mod list;
mod lock;
mod lookup;
mod patch;
mod unlock;

use clap::Subcommand;
use conclave_sdk::{ErrorCode, Operation};

use super::{Context, Failure, path};
use crate::output::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum Namespace {
    /// List child namespaces
    List(list::List),
    /// List child namespaces recursively
    Scan(list::List),
    /// Create a namespace
    Create(create::Create),
    /// Show a namespace
    Lookup(lookup::Lookup),
    /// Update a namespace's custom metadata
    Patch(patch::Patch),
    /// Delete a namespace and all its data
    Delete(delete::Delete),
    /// Lock a namespace and its descendants against all requests
    Lock(lock::Lock),
    /// Unlock a namespace
    Unlock(unlock::Unlock),
}

impl Namespace {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::List(list) => list.run(Operation::List, context).await,
            Self::Scan(list) => list.run(Operation::Scan, context).await,
            Self::Create(create) => create.run(context).await,
            Self::Lookup(lookup) => lookup.run(context).await,
            Self::Patch(patch) => patch.run(context).await,
            Self::Delete(delete) => delete.run(context).await,
            Self::Lock(lock) => lock.run(context).await,
            Self::Unlock(unlock) => unlock.run(context).await,
        }
    }
}

/// The API path of a namespace.
fn place(name: &str) -> Result<String, Failure> {
    Ok(format!("{TABLE}/{}", path::clean(name)?))
}

/// The API path that locks or unlocks a namespace, by default the current one.
fn lock_place(verb: &str, name: Option<&str>) -> Result<String, Failure> {
    let place = format!("{TABLE}/api-lock/{verb}");
    match name {
        Some(name) => Ok(format!("{place}/{}", path::clean(name)?)),
        None => Ok(place),
    }
}

/// Replaces a 404 with the message that scripts search for.
fn not_found(failure: Failure) -> Failure {
    match failure.code() {
        Some(ErrorCode::NotFound) => Failure::Server("Namespace not found".to_owned()),
        _ => failure,
    }
}

const TABLE: &str = "sys/namespaces";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_of_the_namespace_that_is_named_or_of_the_one_that_is_asked() {
        let place = |name| lock_place("lock", name).ok();
        assert_eq!(place(None).as_deref(), Some("sys/namespaces/api-lock/lock"));
        assert_eq!(place(Some("a/b/")).as_deref(), Some("sys/namespaces/api-lock/lock/a/b"));
        assert_eq!(place(Some("/")), None);
    }
}
